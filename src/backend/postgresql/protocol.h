/* The text that a client exchanges with pawl.run_v1. sql/schema.sql defines it. No I/O. */
#ifndef PAWLI_BACKEND_POSTGRESQL_PROTOCOL_H
#define PAWLI_BACKEND_POSTGRESQL_PROTOCOL_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "backend/ordered/recipe.h"
#include "util/buf.h"

/* The first line of a reply. */
struct pawli_pg_header {
    int64_t now_us;
    int64_t epoch;          /* changes when the server may have lost commits */
    int64_t promoted_token; /* changes with each promotion */
    int64_t recovery_left_ms;
    int64_t must_sweep; /* 1 if it is this client's turn */
};

enum pawli_pg_status {
    PAWLI_PG_READ,
    PAWLI_PG_WRITTEN,
    PAWLI_PG_REORDERED,
    PAWLI_PG_DELETED,
    PAWLI_PG_ENDED,
    PAWLI_PG_CHANGED,
    PAWLI_PG_RECOVERING,
    PAWLI_PG_AGAIN
};

/* The reply to one request. */
struct pawli_pg_reply {
    enum pawli_pg_status status;
    int64_t min_token; /* the queue has no lower token; 0: unknown */
    const struct pawli_entry *entries;
    size_t n_entries;
};

struct pawli_pg_notification {
    const char *name;
    size_t name_len;
    struct pawli_entry granted; /* only key and created, which is 0 for any other change */
};

/* Appends a request as one element of an array literal. Returns false if out of memory. */
bool pawli_pg_format_request(struct pawli_buf *out, const struct pawli_ordered_request *request,
                             int64_t min_token, int64_t now_ns);

/* The parsers modify the text, and their results point into it. It is untrusted. */

bool pawli_pg_parse_header(char *line, struct pawli_pg_header *ret_header);
/* Stores the entries in `storage`. Returns 0, PAWL_ENOMEM or PAWL_EPROTOCOL. */
int pawli_pg_parse_reply(char *line, struct pawli_buf *storage, struct pawli_pg_reply *ret_reply);
bool pawli_pg_parse_notification(char *payload, struct pawli_pg_notification *ret_notification);

/* Writes 2 * len digits and a NUL, and returns the position of the NUL. */
char *pawli_pg_hex(char *out, const char *data, size_t len);
/* Decodes in place and appends a NUL. Returns false if the text is not hexadecimal. */
bool pawli_pg_unhex(char *text, size_t *ret_len);

#endif
