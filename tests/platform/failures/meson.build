# Fails each allocation and system call in turn, and truncates, drops or delays each reply.
# hiredis is linked statically so that --wrap also intercepts its calls.
wrapped = [
  'malloc', 'calloc', 'realloc', 'strdup', 'asprintf', '__asprintf_chk', 'free',
  'socket', 'eventfd', 'timerfd_create', 'poll', 'open64',
  'connect', 'getsockopt', 'setsockopt', 'getpeername', 'recv', 'send', 'read', 'write',
  'syscall', 'pthread_create', 'getaddrinfo',
]
wrap_args = []
foreach name : wrapped
  wrap_args += '-Wl,--wrap=' + name
endforeach

failures_lib = static_library('failures',
  'parallel.c', 'faults.c', 'faults_calls.c', 'faults_memory.c', 'sweep.c', 'scenarios.c', 'checks.c',
  include_directories: [inc_tests, inc_public],
  dependencies: [cmocka_dep, hiredis_dep, openssl_dep, threads_dep])

failures_deps = [
  cmocka_dep,
  dependency('hiredis', static: true),
  openssl_dep,
  threads_dep,
]

foreach name : ['memory', 'calls', 'replies']
  test('failures-' + name,
    executable('test_' + name, 'test_' + name + '.c',
      include_directories: [inc_tests, inc_public],
      link_with: [failures_lib, fixture_lib, test_server_lib, libpawl_static],
      link_args: wrap_args,
      dependencies: failures_deps),
    suite: ['failures', 'slow'],
    protocol: 'exitcode',
    env: test_env,
    timeout: 1200) # a sweep has thousands of points, and detects a hang at each of them itself
endforeach
