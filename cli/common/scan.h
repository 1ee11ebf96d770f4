/* Finding locks: SCAN, and which of the keys look like one. */
#ifndef CLI_COMMON_SCAN_H
#define CLI_COMMON_SCAN_H

#include <stdbool.h>
#include <stddef.h>

#include <pawl.h>

#include "common/options.h"
#include "common/store.h"

struct scan_row {
    char *key; /* without the prefix */
    size_t key_len;
    int result; /* of the inspection */
    struct pawl_lock_info *info;
};

struct scan {
    struct scan_row *rows;
    size_t n;
    size_t room;
    const struct scan_row **by_key; /* after the inspection: for scan_find() */
    bool strings;                   /* short strings too: any of them may be a SETNX lock */
    size_t most_keys;               /* stop after about so many keys of any kind; 0: look at all */
    bool cut;                       /* there were more */
};

/* The two connections that looking takes: one to find keys, one to inspect locks. */
struct eyes {
    const struct options *opt;
    struct store *store;
    struct pawl_client *client;
    char why[512]; /* of the last failure: its sentence, and what was behind it */
};

/* Open what is not open yet. 0, or a PAWL_ failure with eyes->why. */
int eyes_open(struct eyes *eyes);
void eyes_close(struct eyes *eyes);

/* All locks whose names match the glob @pattern, longest held first. Opens what is needed, also
 * again after a failure. 0, or a PAWL_ failure with eyes->why. Never KEYS: the server goes on
 * serving. */
int scan_locks(struct scan *scan, struct eyes *eyes, const char *pattern);
/* The first half of it: the names, without the locks' state. 0, or a PAWL_ failure with @why. */
int scan_keys(struct scan *scan, struct store *store, const struct options *o, const char *pattern,
              char *why, size_t why_len);
/* The same for one name: no need to go through all keys for it. */
int scan_name(struct scan *scan, struct store *store, const struct options *o, const char *name,
              char *why, size_t why_len);
/* Order by name, for qsort() of rows. */
int scan_by_key(const void *a, const void *b);
/* The lock of the same name, among inspected ones; NULL: there is none. */
const struct scan_row *scan_find(const struct scan *scan, const struct scan_row *row);
void scan_done(struct scan *scan);

/* Can it be used? By one request, since pawl_client_ready() waits for what may pass. 0, or the
 * failure, and pawl_error_detail() tells more. */
int client_try(struct pawl_client *client);

/* For poll loops: run @client's completions until *@pending is 0. */
void client_wait(struct pawl_client *client, const size_t *pending, size_t at_most);

#endif
