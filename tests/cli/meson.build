# The pawl command as users run it: real processes, signals and servers.
cli_tests = [
  'doctor',
  'frame',
  'look',
  'mistakes',
  'prove',
  'watch',
  'run',
  'run_calls',
  'run_signals',
  'run_store',
  'run_terminal',
  'run_loss',
  'run_tree',
  'run_random',
  'tls',
  'texts',
]

tree_probe = executable('tree_probe',
  'tree_probe.c',
  '../../cli/sys/process.c',
  '../../cli/run/process_tree.c',
  include_directories: include_directories('../../cli'),
  dependencies: libpawl_dep)

# Preloaded into the command: never with a sanitizer's run-time.
calls_shim = shared_module('calls_shim', 'calls_shim.c', override_options: ['b_sanitize=none'])

foreach name : cli_tests
  test('cli_' + name,
    python,
    args: files('test_' + name + '.py'),
    depends: [libpawl_shared, tree_probe, calls_shim, clock_shim] + programs,
    suite: 'cli',
    env: test_env,
    timeout: 180)
endforeach
