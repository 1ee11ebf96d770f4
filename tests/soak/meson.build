# Does anything grow over time? The test is a look at all of it for 10 s; ./dev soak runs for hours.
soak_client = executable('client', 'client.c', dependencies: [libpawl_dep, threads_dep])
