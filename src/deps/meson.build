# The stores' client libraries. libpawl links hiredis and the ZooKeeper client statically and hides
# their symbols, so that a program can use other versions of them.
#
# A machine can have several versions, for example from Debian, conda and /usr/local. The compiler
# and the linker search different folders, and the headers of one version with the library of
# another crash at run time. So their subfolders select one installation, and link its library by
# the full path. Each also generates a header that includes that installation's header by the full
# path, and that the compiler finds before any other.
inc_deps = include_directories('.')

# Where the headers are, relative to a library folder such as lib or lib/x86_64-linux-gnu.
relative_include_dirs = ['../include', '../../include']

subdir('hiredis')

# The headers and libraries of each optional store whose client is installed.
clients = {}
subdir('etcd')
subdir('zookeeper')
libpq_dep = dependency('libpq', version: '>= 13', required: get_option('postgresql'))
if libpq_dep.found()
  clients += {'postgresql': {'headers': ['libpq-fe.h'], 'libraries': [libpq_dep]}}
endif

# For each client, a C expression with the newest functions and constants that pawl needs of it.
probes = {
  'etcd': 'nghttp2_session_set_local_window_size(0, NGHTTP2_FLAG_NONE, 0, 0)',
  'postgresql': 'PQsslInUse(0)',
  'zookeeper': 'zoo_set_servers_resolution_delay(0, 0) + ZOO_CONTAINER + ZOO_NO_LOG_CLIENTENV',
}
# Meson caches a result by the program's text, and would not notice that a client has changed.
now = run_command(python, '-c', 'import time; print(time.time())', check: true).stdout().strip()

# The optional stores to build: those whose client passes a trial compile and link.
optional_stores = []
foreach store, needs : {
  'etcd': 'nghttp2, and protobuf-c 1.3 or later with its compiler',
  'postgresql': 'libpq 13 or later',
  'zookeeper': 'libzookeeper_st.a 3.7 or later',
}
  if get_option(store).disabled()
    continue
  endif
  is_usable = store in clients
  # The bundled clients have fixed versions, and only ./dev dist knows how to link them.
  if is_usable and not get_option('bundled_openssl')
    probe = f'/* @now@ */\n'
    foreach header : clients[store]['headers']
      probe += f'#include "@header@"\n'
    endforeach
    probe += 'int main(void) { return ' + probes[store] + '; }'
    foreach output, args : {'program': [], 'shared library': ['-shared', '-fPIC']}
      is_usable = is_usable and cc.links(probe,
        name: f'@store@ client in a @output@',
        args: args + ['-Werror=implicit-function-declaration'],
        dependencies: clients[store]['libraries'] + [openssl_dep, threads_dep])
    endforeach
  endif
  problem = store in clients ? 'too old or does not link' : 'missing or too old'
  reason = f'its client is @problem@ (needs @needs@). To check again, delete the build folder.'
  if is_usable
    optional_stores += store
  elif get_option(store).enabled()
    error(f'cannot build the @store@ store: @reason@')
  else
    message(f'building without the @store@ store: @reason@') # ./dev shows this line
  endif
endforeach

with_etcd = 'etcd' in optional_stores
if 'postgresql' not in optional_stores
  libpq_dep = dependency('', required: false)
endif
if 'zookeeper' not in optional_stores
  zookeeper_dep = dependency('', required: false)
endif
