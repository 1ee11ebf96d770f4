# hiredis and the ZooKeeper client. libpawl links them statically and hides their symbols, so that a
# program can use other versions of them.
#
# A machine can have several versions, for example from Debian, conda and /usr/local. The compiler
# and the linker search different folders, and the headers of one version with the library of
# another crash at run time. So each subfolder selects one installation, and links its library by
# the full path. It also generates a header that includes that installation's header by the full
# path, and that the compiler finds before any other.
inc_deps = include_directories('.')

# Where the headers are, relative to a library folder such as lib or lib/x86_64-linux-gnu.
relative_include_dirs = ['../include', '../../include']

subdir('hiredis')
subdir('zookeeper')
