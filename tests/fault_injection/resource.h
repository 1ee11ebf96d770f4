/* Protocol and client of the resource server, over a Unix socket. */
#ifndef TESTS_FAULT_INJECTION_RESOURCE_H
#define TESTS_FAULT_INJECTION_RESOURCE_H

#include <stdbool.h>
#include <stdint.h>

#define RESOURCE_KEY_MAX 64
#define RESOURCE_OWNER_MAX 136

/* The letters also appear in the log. */
enum resource_op {
    RESOURCE_ENTER = 'E', /* enter the critical section; fails if it is occupied */
    RESOURCE_CLAIM = 'C', /* register the token and read the fenced value */
    RESOURCE_READ = 'R',  /* read the unfenced value */
    RESOURCE_PUT = 'U',   /* write the unfenced value */
    RESOURCE_WRITE = 'W', /* write the fenced value if the claim is still the newest */
    RESOURCE_LEAVE = 'L'  /* leave the critical section */
};

struct resource_request {
    int what;
    char key[RESOURCE_KEY_MAX];
    char owner[RESOURCE_OWNER_MAX];
    uint64_t token;
    int64_t value;
};

struct resource_reply {
    int ok;
    int64_t value;
};

/* Opens a connection for one thread. Exits on failure. */
int resource_connect(const char *path);

/* Sends a request and returns true if it was accepted. @ret_value may be NULL. */
bool resource_call(int fd, struct resource_request *request, enum resource_op what, int64_t value,
                   int64_t *ret_value);

#endif
