# The read-only web dashboard. It uses only the public header of libpawl.
dashboard_catalog = custom_target(
  command: [python, files('../tools/po.py'), '@OUTPUT@', files('../po/zh_CN.po')],
  output: 'zh_CN.json')

dashboard_static = custom_target('dashboard_static',
  input: ['static/index.html', 'static/style.css', 'static/app.js', 'static/i18n.js',
    'static/advice.js', 'static/dom.js', 'static/health.js', dashboard_catalog],
  output: 'static_files.c',
  command: embed_files)

programs += executable('pawl-dashboard',
  'api.c', 'cache.c', 'command.c', 'main.c', 'search.c', 'settings.c',
  dashboard_static, cli_shared_sources, cli_texts, commit_c,
  include_directories: include_directories('../cli'),
  build_rpath: programs_rpath,
  install_rpath: installed_rpath,
  dependencies: [libpawl_dep, http_dep],
  install: true)
