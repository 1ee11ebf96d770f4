project('pawl_sample', 'c')

# Finds an installed pawl. If there is none, builds the one that subprojects/pawl.wrap names.
pawl_dep = dependency('pawl', version: '>= 0.1')

executable('sample', 'main.c', dependencies: pawl_dep)
