# nodes.h explains what the wrappers do.
test('redlock_rules',
  executable('test_rules', 'test_rules.c', 'nodes.c', '../../unit/failing.c',
    link_args: ['-Wl,--wrap=pawli_node_submit,--wrap=pawli_request_withdraw',
      '-Wl,--wrap=pawli_boot_ns,--wrap=pawli_real_ns',
      '-Wl,--wrap=malloc,--wrap=calloc,--wrap=realloc,--wrap=syscall'],
    dependencies: [libpawl_internal_dep, test_server_dep]),
  suite: 'backends',
  protocol: 'exitcode',
  env: test_env,
  timeout: 120)
