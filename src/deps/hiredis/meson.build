# Uses the installation that pkg-config selects.
hiredis_pc = dependency('hiredis', version: '>= 0.14', method: 'pkg-config')
hiredis_libdir = hiredis_pc.get_variable('libdir')

# Depending on the version, includedir is either the folder "hiredis" or its parent.
includedir = hiredis_pc.get_variable('includedir', default_value: '')
include_dirs = [includedir, fs.parent(includedir)] + relative_include_dirs

# On Debian 12, libdir is wrong: it lacks the subfolder of the architecture. Ask the compiler, but
# without LIBRARY_PATH, which could lead to another installation.
if not (fs.exists(hiredis_libdir / 'libhiredis.a') or fs.exists(hiredis_libdir / 'libhiredis.so'))
  hiredis_libdir = fs.parent(run_command(cc.cmd_array(), '-print-file-name=libhiredis.so',
    env: {'LIBRARY_PATH': ''}, check: true).stdout().strip())
  include_dirs = relative_include_dirs
endif

header = ''
foreach dir : include_dirs
  if fs.is_file(hiredis_libdir / dir / 'hiredis/hiredis.h')
    header = hiredis_libdir / dir / 'hiredis/hiredis.h'
    break
  endif
endforeach
if header == ''
  error('The hiredis in', hiredis_libdir, 'has no headers. Select another with PKG_CONFIG_PATH.')
endif
configure_file(input: '../header.h.in', output: 'hiredis.h', configuration: {'HEADER': header})

hiredis_is_static = fs.is_file(hiredis_libdir / 'libhiredis.a')
if not hiredis_is_static
  warning(hiredis_libdir, 'has no libhiredis.a, so libpawl will need its shared hiredis.',
    'A program that links both libpawl and hiredis must use that version.')
endif
# The loader does not search a folder such as conda's by itself.
hiredis_rpath = hiredis_is_static or hiredis_libdir.startswith('/usr/lib') ? '' : hiredis_libdir
hiredis_dep = declare_dependency(
  include_directories: inc_deps,
  dependencies: [
    hiredis_pc.partial_dependency(compile_args: true),
    cc.find_library('hiredis', dirs: hiredis_libdir, static: hiredis_is_static),
  ])
