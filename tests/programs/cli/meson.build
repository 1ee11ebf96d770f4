# Helper programs for the CLI tests.

tree_probe = executable('tree_probe',
  'tree_probe.c',
  '../../../cli/sys/process.c',
  include_directories: include_directories('../../../cli'),
  dependencies: libpawl_dep)

# Loaded with LD_PRELOAD, so it must not depend on a sanitizer runtime.
calls_shim = shared_module('calls_shim', 'calls_shim.c', override_options: ['b_sanitize=none'])
