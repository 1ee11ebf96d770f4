# Benchmark drivers. rawloop and rawpub measure Redis without libpawl.

programs += executable('pawl-peer', 'pawl_peer.c',
  build_rpath: programs_rpath,
  dependencies: libpawl_dep)
rawloop = executable('rawloop', 'rawloop.c')
rawpub = executable('rawpub', 'rawpub.c')
