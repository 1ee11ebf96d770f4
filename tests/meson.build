# Builds the test programs. Register a C test with test(); pytest then finds it too (lib/native.py).
# Python tests need no registration.

cmocka = dependency('cmocka', required: false)
if not get_option('tests') or not cmocka.found()
  message('Not building the tests: they need -Dtests=true and cmocka')
  subdir_done()
endif

cmocka_dep = declare_dependency(
  link_with: static_library('select_case', 'lib/select_case.c', dependencies: cmocka),
  include_directories: include_directories('lib/compat'),
  link_args: '-Wl,--wrap=_cmocka_run_group_tests',
  dependencies: cmocka)
test_env = environment()
test_env.set('PAWL_SOURCE', meson.project_source_root())
test_env.set('PAWL_BUILD', meson.project_build_root())
inc_tests = include_directories('.')
add_test_setup('default', exclude_suites: 'slow', is_default: true)

subdir('lib')
subdir('unit')
subdir('urls')
subdir('conformance')
subdir('backends/ordered')
subdir('backends/redis')
subdir('backends/redlock')
subdir('programs/orders')
subdir('programs/cli')
subdir('sim')
subdir('faults')
subdir('platform')
subdir('fuzz')
