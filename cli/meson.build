# The pawl command: <pawl.h> only, and hiredis for what the library does not offer (store*.c).
jansson_dep = dependency('jansson', version: '>= 2.13')

# With --git-dir, git ignores any enclosing repository and accepts one owned by another user, as
# happens under "sudo ninja install".
commit_c = vcs_tag(
  command: ['git', '--git-dir', meson.project_source_root() / '.git', 'rev-parse', '--short=12',
    'HEAD'],
  input: 'commit.c.in',
  output: 'commit.c',
  replace_string: '@COMMIT@',
  fallback: 'unknown')

cli_texts = custom_target('cli_texts.c',
  command: [python, files('../tools/po.py'), '@OUTPUT@', files('../po/zh_CN.po')],
  output: 'cli_texts.c')

# Everything but main(); the fuzz targets use it too.
cli_sources = files(
  'cmd/acl.c',
  'output/hints.c',
  'cmd/bench.c',
  'cmd/break.c',
  'doctor/doctor.c',
  'doctor/deadlock.c',
  'doctor/lock.c',
  'doctor/probe.c',
  'doctor/server.c',
  'output/exit_codes.c',
  'cmd/hold.c',
  'output/help.c',
  'output/lock_info.c',
  'common/string_pool.c',
  'cmd/lease.c',
  'cmd/list.c',
  'output/message.c',
  'common/options.c',
  'output/printable.c',
  'sys/process.c',
  'common/permissions.c',
  'run/run.c',
  'common/acquire.c',
  'run/frontend.c',
  'run/child.c',
  'run/supervisor.c',
  'sys/process_tree.c',
  'common/scan.c',
  'common/scan_keys.c',
  'common/secret.c',
  'cmd/show.c',
  'sys/signals.c',
  'common/store.c',
  'common/store_reply.c',
  'common/store_url.c',
  'output/table.c',
  'run/terminal.c',
  'common/lock_options.c',
  'output/i18n.c',
  'cmd/verify.c',
  'cmd/watch.c',
  'cmd/watch_events.c',
)

pawl_command = executable('pawl',
  'main.c',
  cli_sources,
  cli_texts,
  commit_c,
  include_directories: include_directories('.'),
  build_rpath: programs_rpath,
  install_rpath: installed_rpath,
  dependencies: [libpawl_dep, hiredis_dep, openssl_dep, support_dep, jansson_dep, threads_dep],
  install: true)
programs += pawl_command

scdoc = find_program('scdoc', required: false, native: true)
if scdoc.found()
  foreach suffix : ['', '-acl', '-acquire', '-bench', '-break', '-doctor', '-hold', '-lease', '-ls',
      '-release', '-run', '-show', '-verify', '-watch']
    custom_target(
      input: '../docs/man/pawl' + suffix + '.1.scd',
      output: '@BASENAME@',
      command: scdoc,
      feed: true,
      capture: true,
      install: true,
      install_dir: get_option('mandir') / 'man1')
  endforeach
endif

install_data('completion/pawl.bash',
  rename: 'pawl',
  install_dir: get_option('datadir') / 'bash-completion' / 'completions')
install_data('completion/_pawl',
  install_dir: get_option('datadir') / 'zsh' / 'site-functions')
