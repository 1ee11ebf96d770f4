# See README.md. The test uses a fixed seed, so that its fault schedule is repeatable.
fault_injection_events = static_library('fault_injection_events', 'events.c', 'resource_client.c', 'section.c')

executable('relays', 'relays.c',
  link_with: fault_injection_events,
  include_directories: inc_tests,
  dependencies: test_server_dep)

executable('worker', 'worker.c', 'worker_async.c', 'worker_blocking.c', 'caller.c',
  link_with: fault_injection_events,
  dependencies: [libpawl_dep, threads_dep])
executable('resource_server', 'resource_server.c', link_with: fault_injection_events, dependencies: threads_dep)
executable('job', 'job.c', link_with: fault_injection_events)
