# Real processes and real faults: see README.md. The test is a short run, always of the same
# schedule, so that what fails is the change and not the draw; ./dev fault_injection draws and runs longer.
fault_injection_events = static_library('fault_injection_events', 'events.c', 'judge_ask.c', 'section.c')

relays = executable('relays', 'relays.c',
  link_with: fault_injection_events,
  include_directories: inc_tests,
  dependencies: test_server_dep)

fault_injection_programs = [
  relays,
  executable('worker', 'worker.c', 'worker_async.c', 'worker_blocking.c',
    link_with: fault_injection_events,
    dependencies: [libpawl_dep, threads_dep]),
  executable('judge', 'judge.c', link_with: fault_injection_events, dependencies: threads_dep),
  executable('visit', 'visit.c', link_with: fault_injection_events),
]
