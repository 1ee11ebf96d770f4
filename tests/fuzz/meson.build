# Fuzz targets. In an ordinary build each replays the inputs kept in corpus/; with -Dfuzz=true it is
# linked with libFuzzer, which ./dev fuzz runs.
if not lua_dep.found()
  subdir_done()
endif

fuzz_cli = static_library('fuzz_cli', cli_sources, cli_texts, commit_c, 'cli_exit.c',
  c_args: '-Dexit=fuzz_exit',
  include_directories: include_directories('../../cli'),
  dependencies: [libpawl_internal_dep, support_dep, jansson_dep])

# name: [libraries, extra sources]
fuzz_targets = {
  'args': [[fuzz_cli], []],
  'bucket': [[], []],
  'client': [[fake_redis], sim_world],
  'doctor': [[], []],
  'key': [[], []],
  'order': [[], ['../../examples/orders/order.c']],
  'peer': [[], ['peer_world.c']],
  'postgresql_url': [[], []],
  'reply': [[], []],
  'settings': [[fuzz_cli], []],
  'url': [[fuzz_cli], []],
}

if with_etcd
  fuzz_targets += {'etcd': [[], [etcd_messages[1]]]}
endif

if libpq_dep.found()
  fuzz_targets += {'postgresql_reply': [[], []]}
endif

# Functions replaced at link time.
fuzz_wraps = {
  'doctor': ['-Wl,--wrap=pawli_session_next,--wrap=pawli_session_send'],
  'peer': ['-Wl,--wrap=pawli_random_id'],
}

if zookeeper_dep.found()
  fuzz_targets += {'znode': [[], []]}
endif

fuzz_main = get_option('fuzz') ? [] : files('replay.c')
fuzz_link = get_option('fuzz') ? ['-fsanitize=fuzzer'] : []
fuzz_programs = []
foreach name, parts : fuzz_targets
  program = executable('fuzz_' + name, name + '.c', fuzz_main, parts[1],
    c_args: name == 'client' ? without_coverage : [],
    link_args: fuzz_link + fuzz_wraps.get(name, []),
    link_with: parts[0],
    include_directories: include_directories('../../cli'),
    dependencies: [libpawl_internal_dep, support_dep, jansson_dep, lua_dep])
  fuzz_programs += program
  test(name, program,
    args: [meson.current_source_dir() / 'corpus' / name + '.txt'],
    suite: 'fuzz',
    env: test_env,
    timeout: 120)
endforeach
alias_target('fuzz', fuzz_programs)
