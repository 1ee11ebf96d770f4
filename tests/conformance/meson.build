# Takes a store URL. test_conformance.py runs it against every store in tests/lib/stores.
# It uses only the public API, but links the library with the checks of its invariants turned on.
conformance_sources = files(
  'fixture.c',
  'admission.c',
  'arguments.c',
  'async.c',
  'inspection.c',
  'keep.c',
  'leases.c',
  'locking.c',
  'max_hold.c',
  'modes.c',
  'multi_key.c',
  'outages.c',
  'reentry.c',
  'refusals.c',
  'rejection.c',
  'secure.c',
  'transaction.c',
  'waiting.c',
  '../lib/events.c',
  '../lib/timing.c',
)
conformance = executable('conformance', conformance_sources,
  include_directories: inc_tests,
  dependencies: [libpawl_internal_dep, cmocka_dep, threads_dep])

# The same with the platform code of macOS, as -Ddarwin_on_linux=true -Dbundled_openssl=true builds
# it. Only the platform code is compiled again.
executable('conformance_darwin', common_platform_sources, platform_sources['darwin'],
  objects: [conformance.extract_all_objects(recursive: false), portable_objects],
  include_directories: [inc_public, inc_internal],
  c_args: '-DPAWLI_BUNDLED_OPENSSL',
  dependencies: [libpawl_deps, cmocka_dep])
