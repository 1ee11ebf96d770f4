/* State shared by the relay thread and the control functions. */
#ifndef TESTS_LIB_RELAY_INTERNAL_H
#define TESTS_LIB_RELAY_INTERNAL_H

#include "lib/relay.h"

#include <pthread.h>
#include <stdint.h>
#include <stdio.h>

#define PAIRS_MAX 512

struct chunk {
    struct chunk *next;
    int64_t due_ms;
    size_t len;
    size_t at;
    char bytes[];
};

struct stream {
    struct chunk *first;
    struct chunk **end;
    bool held;  /* relay_hold_present() */
    bool ended; /* its source has closed */
};

struct pair {
    int fd[2]; /* [RELAY_UP] is the server, [RELAY_DOWN] the client */
    struct stream stream[2];
    int64_t ends_ms;    /* when to close a replay connection; otherwise 0 */
    char injected[512]; /* the reply to the latest intercepted request, or "" */
};

struct rules {
    bool hold;
    bool drop;
    int delay_min_ms;
    int delay_max_ms;
    bool cut;
    size_t cut_after;
    unsigned mute_at; /* 0: never */
    bool triggered;   /* by cut_after or mute_at */
    size_t bytes;
};

struct relay {
    char path[108];
    char url[64];
    int port;
    int listener;
    int wake;
    pthread_t thread;
    pthread_mutex_t mu;
    bool stop;
    bool break_all;
    bool refuse;
    bool ignore;
    char inject_match[64];
    char inject_text[512];
    int inject_count;
    char replace_from[64];
    char replace_to[64];
    char request[8192]; /* last complete request, for relay_replay() */
    size_t request_len;
    FILE *record; /* NULL unless recording */
    char *recorded;
    size_t recorded_len;
    char login[256];
    bool replay;
    unsigned n_accepted;
    unsigned seed;
    struct rules rules[2];
    struct pair *pairs[PAIRS_MAX];
    size_t n_pairs;
};

void *relay_main(void *relay);
/* Resets both sides of pair @i. */
void relay_end_pair(struct relay *r, size_t i);

#endif
