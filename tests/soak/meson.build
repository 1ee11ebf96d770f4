# See README.md.
executable('client', 'client.c', dependencies: [libpawl_dep, threads_dep])
