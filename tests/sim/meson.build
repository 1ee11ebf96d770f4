# The deterministic simulator. platform.c and net.c are linked before the library archive, so they
# replace the system's platform code.
lua_dep = dependency('lua5.1', 'lua-5.1', 'lua51', required: false, disabler: true)
crypto_dep = dependency('libcrypto')
m_dep = cc.find_library('m', required: false)

# A fuzzer is guided by the coverage of the library. Tracing the simulator too only slows it down.
without_coverage = get_option('fuzz') ? ['-fno-sanitize=fuzzer-no-link'] : []

fake_redis = static_library('fake_redis',
  'fake_bytes.c', 'fake_db.c', 'fake_hash.c', 'fake_zset.c', 'fake_commands.c',
  'fake_lua.c', 'fake_redis.c',
  c_args: without_coverage,
  dependencies: [lua_dep, crypto_dep, m_dep])

sim_world = files(
  'actor.c', 'check_queue.c', 'check_store.c', 'check_events.c', 'check_results.c',
  'client.c', 'cluster.c', 'faults.c',
  'defaults.c',
  'failover.c', 'net.c', 'plan.c', 'quorum.c', 'run.c',
  'sentinel.c', 'server.c', 'platform.c', 'world.c')

sim = executable('sim', 'main.c', 'coverage.c', sim_world,
  link_with: fake_redis,
  dependencies: [libpawl_internal_dep, lua_dep])

# ./dev sim runs more seeds.
test('sim', sim, args: ['--seeds', '200'], suite: ['sim', 'low-priority'], timeout: 1800)
test('sim-long', sim,
  args: ['--first', '201', '--seeds', '1000'],
  suite: ['sim', 'slow', 'low-priority'],
  timeout: 1800)

foreach name : ['carts', 'handoff', 'max_hold', 'transactions', 'unconfirmed']
  test('sim-' + name,
    executable('test_' + name, 'test_' + name + '.c',
      objects: sim.extract_objects(sim_world),
      link_with: fake_redis,
      include_directories: inc_tests,
      dependencies: [libpawl_internal_dep, lua_dep, cmocka_dep]),
    suite: 'sim',
    protocol: 'exitcode',
    env: test_env,
    timeout: 120)
endforeach

# The whole sweep takes several minutes. These cells each need a different rule of the policy.
test('sim-cart-sweep',
  executable('cart_sweep', 'cart_sweep.c',
    objects: sim.extract_objects(sim_world),
    link_with: fake_redis,
    dependencies: [libpawl_internal_dep, lua_dep, m_dep]),
  args: ['last+1/3 work=50 rtt=10 load=0.75', '2/10 work=50 rtt=10 load=1.5',
         '4/20 work=50 rtt=10 load=0.45', 'shop-two work=40 rtt=10 load=2'],
  suite: ['sim', 'slow', 'low-priority'],
  timeout: 1800)

# Compares the in-memory Redis with a real one, for so many commands.
diff_redis = executable('diff_redis',
  'diff_redis.c',
  link_with: fake_redis,
  include_directories: inc_tests,
  dependencies: [libpawl_internal_dep, lua_dep, test_server_dep])
test('fake_redis', diff_redis,
  args: ['20000'],
  suite: ['sim', 'slow'],
  protocol: 'exitcode',
  env: test_env,
  timeout: 120)
test('fake_redis-long', diff_redis,
  args: ['200000'],
  suite: ['sim', 'slow', 'exhaustive'],
  protocol: 'exitcode',
  env: test_env,
  timeout: 600)
