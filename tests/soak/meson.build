# See README.md.
soak_client = executable('client', 'client.c', dependencies: [libpawl_dep, threads_dep])
