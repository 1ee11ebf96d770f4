programs += executable('pawl-peer', 'drivers/pawl.c',
  build_rpath: programs_rpath,
  dependencies: [libpawl_dep, dependency('threads')])
