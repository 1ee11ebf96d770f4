programs += executable('pawl-peer', 'drivers/pawl.c',
  build_rpath: programs_rpath,
  dependencies: [libpawl_dep, dependency('threads')])

programs += executable('pawl-crowd', 'drivers/crowd.c',
  build_rpath: programs_rpath,
  dependencies: [libpawl_dep, cc.find_library('m')])
