# Code shared by pawl's programs. Private and not installed. Include it as "support/NAME.h".
# It includes some modules of libpawl, so that the programs handle text exactly as the library does.
support_lib = static_library('support', 'config.c',
  '../src/util/duration.c', '../src/util/hex.c', '../src/util/utf8.c',
  include_directories: [include_directories('..'), inc_internal])
support_dep = declare_dependency(
  link_with: support_lib,
  include_directories: include_directories('..'))

# The HTTP server and the log of the order service and the dashboard.
http_deps = [dependency('jansson', version: '>= 2.13'), threads_dep, support_dep]
http_lib = static_library('support_http', 'http.c', 'log.c',
  include_directories: inc_public,
  dependencies: [dependency('libmicrohttpd', version: '>= 0.9.72'), http_deps])
http_dep = declare_dependency(link_with: http_lib, dependencies: http_deps)
# The command for a custom_target() that turns its inputs into the C array static_files.
embed_files = [python, files('../tools/embed_files.py'), '@OUTPUT@', '@INPUT@']
