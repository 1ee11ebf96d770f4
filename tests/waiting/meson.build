# Wait queue tests, with real servers and client processes that are paused and killed.
executable('actor', 'actor.c', dependencies: libpawl_dep)
