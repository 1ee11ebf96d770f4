executable('leader', 'leader.c', dependencies: libpawl_dep)
