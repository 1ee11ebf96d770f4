# The deterministic simulator. platform.c and net.c are linked before the library archive, so they
# replace the system's platform code.
lua_dep = dependency('lua5.1', 'lua-5.1', 'lua51', required: false, disabler: true)
crypto_dep = dependency('libcrypto')
m_dep = cc.find_library('m', required: false)

fake_redis = static_library('fake_redis',
  'fake_bytes.c', 'fake_db.c', 'fake_hash.c', 'fake_zset.c', 'fake_commands.c',
  'fake_lua.c', 'fake_redis.c',
  dependencies: [lua_dep, crypto_dep, m_dep])

sim_world = files(
  'actor.c', 'check_queue.c', 'check_store.c', 'check_events.c', 'client.c',
  'cluster.c', 'faults.c',
  'failover.c', 'net.c', 'plan.c', 'quorum.c', 'run.c',
  'sentinel.c', 'server.c', 'platform.c', 'world.c')

sim = executable('sim', 'main.c', sim_world,
  link_with: fake_redis,
  dependencies: [libpawl_internal_dep, lua_dep])

# Each run stops at its seed count or its time limit, whichever comes first. ./dev sim runs more.
test('sim', sim, args: ['--seeds', '300', '--seconds', '10'], suite: 'sim', timeout: 120)
test('sim-long', sim,
  args: ['--first', '301', '--seeds', '1000', '--seconds', '180'],
  suite: ['sim', 'slow'],
  timeout: 600)

test('sim-carts',
  executable('test_carts', 'test_carts.c',
    objects: sim.extract_objects(sim_world),
    link_with: fake_redis,
    dependencies: [libpawl_internal_dep, lua_dep, cmocka_dep]),
  suite: 'sim',
  protocol: 'exitcode',
  env: test_env,
  timeout: 120)

# Compares the in-memory Redis with a real one, for a million commands or 20 seconds.
diff_redis = executable('diff_redis',
  'diff_redis.c',
  link_with: fake_redis,
  include_directories: inc_tests,
  dependencies: [libpawl_internal_dep, lua_dep, test_server_dep])
test('fake_redis', diff_redis,
  args: ['1000000', '20'],
  suite: ['sim', 'slow'],
  protocol: 'exitcode',
  env: test_env,
  timeout: 120)
