# Waiting, the queue, from outside: real servers, and processes that are stopped and killed.
waiting_actor = executable('actor', 'actor.c', dependencies: libpawl_dep)
