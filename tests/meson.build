# Tests by folder: lib has helpers for the others, the rest are suites of the same name. A C test
# uses cmocka; any other program ends with a line "N passed, N failed, N skipped" or counts as one.
# A test skips as a whole by exit code 77.

if not get_option('tests')
  subdir_done()
endif

cmocka_dep = dependency('cmocka')
test_env = environment()
test_env.set('PAWL_SOURCE', meson.project_source_root())
test_env.set('PAWL_BUILD', meson.project_build_root())
# The compiler itself where ccache stands before it.
test_env.set('CC', cc.cmd_array()[cc.cmd_array()[0].endswith('ccache') ? 1 : 0])
inc_tests = include_directories('.')

foreach dir : [
    'lib', 'unit', 'script', 'integration', 'waiting', 'orders', 'cli', 'sim', 'fault_injection', 'soak',
    'failures', 'fuzz', 'model', 'mutants', 'packaging', 'docs',
  ]
  subdir(dir)
endforeach
