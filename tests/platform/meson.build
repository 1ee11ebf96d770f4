# How the library uses the operating system. The store is Redis.
foreach name : [
  'clock',
  'eager',
  'fork',
  'threads',
  'tls',
]
  test('platform-' + name,
    executable('test_' + name, 'test_' + name + '.c', dependencies: fixture_dep),
    depends: [actor, clock_shim],
    suite: 'platform',
    env: test_env,
    timeout: 120)
endforeach

test('platform-unload',
  executable('test_unload', 'test_unload.c',
    export_dynamic: true,
    include_directories: inc_public,
    dependencies: test_server_dep),
  args: [libpawl_shared],
  suite: 'platform',
  env: test_env,
  timeout: 60)

subdir('failures')
