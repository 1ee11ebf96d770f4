# Code shared by pawl's programs. Private and not installed. Include it as "support/NAME.h".
support_lib = static_library('support', 'duration.c')
support_dep = declare_dependency(
  link_with: support_lib,
  include_directories: include_directories('..'))
