# The ordered recipe, in simulated time. It needs no server.
ordered_simulation = executable('test_simulation', 'test_simulation.c', 'world.c',
  include_directories: inc_tests,
  dependencies: [libpawl_internal_dep, cmocka_dep])
test('ordered_simulation', ordered_simulation,
  suite: 'backends',
  protocol: 'exitcode',
  env: test_env,
  timeout: 120)

test('memory',
  executable('test_memory', 'test_memory.c', dependencies: [libpawl_dep, cmocka_dep]),
  suite: 'backends',
  env: test_env)

executable('workload', 'workload.c', dependencies: libpawl_dep)
