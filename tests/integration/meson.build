# The library, or parts of it, against a real redis-server.
slot_keys = executable('slot_keys', 'slot_keys.c', dependencies: libpawl_internal_dep)

# The whole library, through the public header only.
integration_tests = [
  'acquire',
  'ambiguous',
  'async',
  'backpressure',
  'clock',
  'confirm',
  'errors',
  'fence',
  'fork',
  'herd',
  'inspect',
  'login',
  'loss',
  'max_hold',
  'outage',
  'recovery',
  'reentry',
  'release',
  'renewal',
  'scripts_flush',
  'secrets',
  'stats',
  'threads',
  'tls',
]

holder = executable('holder', 'holder.c',
  include_directories: inc_tests,
  link_with: test_server_lib,
  dependencies: [libpawl_dep, threads_dep])

# Preloaded into redis-server, so it must not need a sanitizer runtime.
clock_shim = shared_module('clock_shim', 'clock_shim.c', override_options: ['b_sanitize=none'])

integration_lib = static_library('integration', 'harness.c',
  include_directories: inc_tests,
  dependencies: [libpawl_dep, test_server_dep])

foreach name : integration_tests
  test('integration-' + name,
    executable('test_' + name, 'test_' + name + '.c',
      include_directories: inc_tests,
      link_with: integration_lib,
      dependencies: [libpawl_dep, test_server_dep]),
    depends: [holder, clock_shim],
    suite: 'integration',
    protocol: 'exitcode',
    env: test_env,
    timeout: 120)
endforeach

test('integration-unload',
  executable('test_unload', 'test_unload.c',
    export_dynamic: true,
    include_directories: [inc_tests, inc_public],
    dependencies: test_server_dep),
  args: [libpawl_shared],
  suite: 'integration',
  protocol: 'exitcode',
  env: test_env,
  timeout: 60)

every_call = executable('every_call', 'every_call.c',
  include_directories: inc_tests,
  link_with: test_server_lib,
  dependencies: [libpawl_dep, threads_dep])
