/* Formats the requests and parses the replies of the stored procedure pawl.run_v1, without I/O.
 * sql/schema.sql defines the format. */
#ifndef PAWLI_BACKEND_POSTGRESQL_PROTOCOL_H
#define PAWLI_BACKEND_POSTGRESQL_PROTOCOL_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "backend/ordered/recipe.h"
#include "util/buf.h"

/* The first line of the reply to a batch of requests. It describes the state of the server. */
struct pawli_pg_header {
    int64_t now_us;
    int64_t epoch;          /* changes when the server may have lost commits */
    int64_t promoted_token; /* changes whenever a standby is promoted to primary */
    int64_t recovery_left_ms;
    /* 1 if this client is to call pawl.sweep_v1(), which deletes expired rows. */
    int64_t must_sweep;
};

/* The outcome of one request. The section "Requests" of sql/schema.sql explains each value. */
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
    /* No row of the lock's queue has a lower token, so later searches can start here. 0:
     * unknown. */
    int64_t min_token;
    const struct pawli_entry *entries;
    size_t n_entries;
};

struct pawli_pg_notification {
    const char *name;
    size_t name_len;
    /* The entry that has got the lock, with only `key` and `created` set. If `created` is 0, the
     * notification only says that the queue has changed. */
    struct pawli_entry granted;
};

/* Appends a request as one element of an array literal. Returns false if out of memory. */
bool pawli_pg_format_request(struct pawli_buf *out, const struct pawli_ordered_request *request,
                             int64_t min_token, int64_t now_ns);

/* The three parsers below treat the server's text as untrusted. They modify it in place, and their
 * results point into it. */

bool pawli_pg_parse_header(char *line, struct pawli_pg_header *ret_header);
/* Parses the reply line of one request. ret_reply->entries points into `storage`. Returns 0,
 * PAWL_ENOMEM or PAWL_EPROTOCOL. */
int pawli_pg_parse_reply(char *line, struct pawli_buf *storage, struct pawli_pg_reply *ret_reply);
bool pawli_pg_parse_notification(char *payload, struct pawli_pg_notification *ret_notification);

/* Decodes in place and appends a NUL. Returns false if the text is not hexadecimal. */
bool pawli_pg_unhex(char *text, size_t *ret_len);

#endif
