/* Replaces src/net/loop.c and src/net/stream.c. The fuzz input controls the clock and the peers. */
#ifndef TESTS_FUZZ_PEER_WORLD_H
#define TESTS_FUZZ_PEER_WORLD_H

#include "net/loop.h"

#define PEER_CONNS 2

/* The server side of a connection. */
struct peer_conn {
    int fd; /* 0: none */
    bool refuses;
    bool broken;
    size_t takes; /* bytes that may still be written */
    char in[4096];
    size_t n_in;
};

extern struct peer_conn peer_conns[PEER_CONNS];

/* Advances the clock by @by_ns and runs one loop iteration. */
void peer_iterate_loop(struct pawli_loop *loop, int64_t by_ns);

#endif
