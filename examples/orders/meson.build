# The order service. It is an example, so it is not installed.
sqlite_dep = dependency('sqlite3', version: '>= 3.34')

orders_static = custom_target('orders_static',
  input: ['static/index.html', 'static/demo.css', 'static/demo.js', 'static/health.js',
          'static/result.js', 'static/run.js', 'static/text.js', 'static/timeline.js',
          'static/verdict.js', 'static/openapi.json'],
  output: 'static_files.c',
  command: embed_files)

pawl_orders = executable('pawl-orders',
  'acquire.c', 'demo.c', 'main.c', 'metrics.c', 'order.c', 'outcome.c', 'routes.c', 'settings.c',
  'submit.c', 'db/orders.c', 'db/pool.c', 'db/sqlite.c', libpq_dep.found() ? 'db/postgres.c' : [],
  orders_static,
  c_args: libpq_dep.found() ? '-DWITH_POSTGRES' : [],
  build_rpath: programs_rpath,
  dependencies: [libpawl_dep, http_dep, sqlite_dep, libpq_dep])
programs += pawl_orders
