# Tests that need no server: test_NAME.c for each name, linked with the library's archive, so they
# reach internals.
unit_tests = [
  'backoff',
  'loop_runner',
  'clock',
  'fence_sql',
  'fork',
  'freeze',
  'glob',
  'stats',
  'timers',
  'lease_fsm',
  'lease_fsm_change',
  'lease_fsm_end',
  'lease_fsm_random',
  'lease_fsm_risk',
  'multi_key_fsm',
  'options',
  'overload',
  'list',
  'loop',
  'owner_text',
  'postgresql_url',
  'printable',
  'redis_offset',
  'result',
  'sentinel_rules',
  'slot_tags',
  'tls',
  'validity',
  'wait_policy',
  'poll_pace',
  'acquire_fsm',
  'acquire_fsm_cleanup',
  'acquire_fsm_timeout',
  'acquire_fsm_queue',
  'acquire_fsm_random',
]

# These make allocations or getrandom() fail, see failing.h.
failing_tests = [
  'buf',
  'token',
  'keys',
  'map',
  'random',
]

if zookeeper_dep.found()
  unit_tests += 'zookeeper_expiry'
endif

unit_test_libraries = { 'fence_sql': sqlite_dep, 'tls': openssl_dep }

foreach name : unit_tests + failing_tests
  extra = []
  link_args = []
  if name in failing_tests
    extra = ['failing.c']
    link_args = '-Wl,--wrap=malloc,--wrap=calloc,--wrap=realloc,--wrap=syscall'
  endif
  test(name,
    executable('test_' + name, 'test_' + name + '.c', extra,
      include_directories: inc_tests,
      link_args: link_args,
      dependencies: [libpawl_internal_dep, cmocka_dep, unit_test_libraries.get(name, [])]),
    suite: 'unit',
    protocol: 'exitcode',
    env: test_env,
    timeout: 60)
endforeach

# With a private redis-server, or with a server that the test plays itself.
foreach name : ['redis_errors', 'redis_peer', 'redis_server', 'redis_url']
  test(name,
    executable('test_' + name, 'test_' + name + '.c',
      include_directories: inc_tests,
      dependencies: [libpawl_internal_dep, test_server_dep]),
    suite: 'unit',
    protocol: 'exitcode',
    env: test_env,
    timeout: 120)
endforeach

test('file_folder',
  executable('test_file_folder', 'test_file_folder.c',
    link_args: ['-Wl,--wrap=pawli_file_lock,--wrap=pawli_file_rename,--wrap=pawli_file_write',
      '-Wl,--wrap=pawli_boot_identify,--wrap=pawli_boot_ns'],
    dependencies: [libpawl_internal_dep, test_server_dep]),
  suite: 'unit',
  protocol: 'exitcode',
  env: test_env,
  timeout: 60)
