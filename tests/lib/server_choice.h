/* Selects the server executable. */
#ifndef PAWL_TESTS_LIB_SERVER_CHOICE_H
#define PAWL_TESTS_LIB_SERVER_CHOICE_H

#include <stdbool.h>

/* Returns $PAWL_REDIS_SERVER, redis-server or valkey-server, in that order of preference. The first
 * call prints the version. Main thread only. */
const char *server_program(void);
bool server_is_redis_6(void);

#endif
