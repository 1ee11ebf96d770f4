# Code shared by pawl's programs. Private and not installed. Include it as "support/NAME.h".
inih_dep = dependency('inih')
# Debian's inih has run-time settings. Other builds limit a line to 200 bytes.
inih_args = []
if cc.has_header_symbol('ini.h', 'ini_max_line', dependencies: inih_dep)
  inih_args += '-DHAVE_INI_RUNTIME_OPTIONS'
endif

support_lib = static_library('support', 'config.c', 'duration.c',
  c_args: inih_args,
  dependencies: inih_dep)
support_dep = declare_dependency(
  link_with: support_lib,
  include_directories: include_directories('..'))
