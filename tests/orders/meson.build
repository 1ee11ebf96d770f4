# The order API against a real Redis. Needs the program, so the whole library.
if not is_variable('pawl_orders')
  subdir_done()
endif

# Preloaded into an instance: never with a sanitizer's run-time.
sync_shim = shared_module('sync_shim', 'sync_shim.c', override_options: ['b_sanitize=none'])
