programs += executable('pawl-peer', 'drivers/pawl.c',
  build_rpath: programs_rpath,
  dependencies: [libpawl_dep, dependency('threads')])

programs += executable('pawl-crowd', 'drivers/crowd.c',
  build_rpath: programs_rpath,
  dependencies: [libpawl_dep, cc.find_library('m')])

# features.py builds this driver itself.
if libpq_dep.found()
  executable('pawl-features', 'drivers/features.c',
    build_by_default: false,
    build_rpath: programs_rpath,
    dependencies: [libpawl_dep, hiredis_dep, libpq_dep, dependency('threads')])
endif
