# Takes a store URL. test_conformance.py runs it against every store in tests/lib/stores.
executable('conformance', 'fixture.c', 'inspection.c', 'leases.c', 'locking.c', 'modes.c',
  'multi_key.c',
  dependencies: [libpawl_dep, test_server_dep])
