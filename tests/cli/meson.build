# The pawl command as users run it: real processes, signals and servers.

tree_probe = executable('tree_probe',
  'tree_probe.c',
  '../../cli/sys/process.c',
  '../../cli/run/process_tree.c',
  include_directories: include_directories('../../cli'),
  dependencies: libpawl_dep)

# Preloaded into the command: never with a sanitizer's run-time.
calls_shim = shared_module('calls_shim', 'calls_shim.c', override_options: ['b_sanitize=none'])
