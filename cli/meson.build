# The pawl command. It uses only the public header of libpawl.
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

# The dashboard also compiles these files, so that it reads the same configuration and judges the
# health of a lock in the same way.
cli_shared_sources = files(
  'common/lock_info.c',
  'common/options.c',
  'output/format.c',
  'output/i18n.c',
  'output/message.c',
  'output/printable.c',
  'sys/process.c',
  'sys/signals.c',
)

# Everything but main(); the fuzz targets use it too.
cli_sources = cli_shared_sources + files(
  'cmd/acl.c',
  'cmd/break.c',
  'cmd/doctor.c',
  'cmd/hold.c',
  'cmd/init.c',
  'cmd/lease.c',
  'cmd/list.c',
  'cmd/show.c',
  'cmd/verify.c',
  'common/hold_buckets.c',
  'common/lingering.c',
  'common/lock_request.c',
  'common/turn.c',
  'run/child.c',
  'run/frontend.c',
  'run/job_control.c',
  'run/job_tree.c',
  'run/lease_watch.c',
  'run/leftovers.c',
  'run/run.c',
  'run/supervisor.c',
  'run/watched.c',
  'sys/byte_lock.c',
  'sys/pipes.c',
)

pawl_command = executable('pawl',
  'main.c',
  cli_sources,
  cli_texts,
  commit_c,
  include_directories: include_directories('.'),
  build_rpath: programs_rpath,
  install_rpath: installed_rpath,
  dependencies: [libpawl_dep, support_dep, jansson_dep, threads_dep],
  install: true)
programs += pawl_command

scdoc = find_program('scdoc', required: false, native: true)
if scdoc.found()
  foreach suffix : ['', '-acl', '-acquire', '-break', '-doctor', '-hold', '-lease', '-ls',
      '-init', '-release', '-run', '-show', '-verify', '-dashboard']
    man_pages += custom_target(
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
