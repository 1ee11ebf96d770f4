/* The per-client state of the PostgreSQL backend, which backend.c and admin.c share. */
#ifndef PAWLI_BACKEND_POSTGRESQL_STORE_H
#define PAWLI_BACKEND_POSTGRESQL_STORE_H

#include <stdbool.h>
#include <stdint.h>

#include <libpq-fe.h>

#include "backend/admin.h"
#include "backend/backend.h"
#include "backend/ordered/recipe.h"
#include "backend/postgresql/connection.h"
#include "backend/postgresql/protocol.h"
#include "core/backoff.h"
#include "core/lock_name.h"
#include "util/buf.h"
#include "util/list.h"
#include "util/timers.h"

#define PAWLI_PG_RECENT_QUEUES 1024
#define PAWLI_PG_DAMAGED "the schema pawl is incomplete or outdated; run `pawl init` as its owner"

/* An SQL statement of an administrative call (list, diagnose or init). It uses the client's
 * connection between two batches of lock requests. */
struct pawli_pg_statement {
    struct pawli_job job;
    struct pawli_list link;
    const char *sql;
    int n_params;
    const char *const *params;
    PGresult *rows; /* the result after a success, which the caller frees */
    /* Properties of the connection that ran the statement, copied for `pawl doctor`. */
    bool has_pooler, lacks_tls, lacks_authentication;
};

/* What a query is for. The first three prepare the schema for a batch of lock requests. During
 * those three and the batch itself, the requests are in pawli_pg_store.running. */
enum pawli_pg_query {
    PAWLI_PG_FIND_TABLE, /* checks whether the table pawl.entry exists (connect.sql) */
    /* Checks whether new tables would break replication (diagnose.sql). */
    PAWLI_PG_FIND_PUBLICATION,
    PAWLI_PG_INSTALL, /* creates or repairs the schema (schema.sql) */
    PAWLI_PG_BATCH,
    PAWLI_PG_STATEMENT,
    PAWLI_PG_CLEANUP /* ROLLBACK, UNLISTEN or pawl.sweep_v1(); a failure is only logged */
};

struct pawli_pg_store {
    struct pawli_ordered_store ordered;
    struct pawli_pg_connection connection;

    struct pawli_list renewals; /* renewals that have not been sent yet */
    struct pawli_list queued;   /* unsent lock requests other than renewals */
    struct pawli_list running;  /* the requests of the batch in flight */
    /* Requests that wait for retry_timer, because other sessions had the advisory lock of their
     * name. */
    struct pawli_list deferred;
    struct pawli_list statements; /* administrative statements that have not been sent yet */
    struct pawli_pg_statement *running_statement;
    enum pawli_pg_query query; /* the purpose of the last query that was sent */
    /* What to send for the next lock requests: their batch, or first a step that prepares the
     * schema. */
    enum pawli_pg_query next_step;
    bool is_damaged; /* the last batch failed because a schema object is missing or different */
    /* schema.sql has run since the last successful batch, so running it again would not help. */
    bool has_repaired;
    struct pawli_timer retry_timer;
    struct pawli_backoff retry_backoff;
    /* The hash of the last lock name for which the server refused a request twice as busy. Only
     * this name gets the long backoff. */
    uint64_t crowded_hash;
    /* The server may have run LISTEN for this client, and an UNLISTEN is due, respectively. Every
     * NOTIFY wakes every listener, so a client without waiters stops listening. */
    bool may_be_listening, must_unlisten;
    struct pawli_timer unlisten_timer;
    /* Send a batch even without requests. After a reconnect, its reply reveals a failover. */
    bool must_send;
    struct pawli_buf text, entries; /* scratch space for a batch and for one reply */
    struct pawli_pg_header server; /* the server's state in its last reply; zero before the first */

    /* Remembers where recently used queues begin, so that the server's searches can skip deleted
     * rows. Indexed by the hash of the lock name. */
    struct pawli_pg_queue {
        struct pawli_name *name;
        int64_t min_token; /* the queue has no lower token; forgotten when server.epoch changes */
        int64_t moved_ns;  /* when min_token last rose; waiters poll a quiet queue less often */
    } queues[PAWLI_PG_RECENT_QUEUES];
};

static inline struct pawli_pg_store *pawli_pg_store_of(const struct pawli_store *store)
{
    return PAWLI_CONTAINER(store, struct pawli_pg_store, ordered.base);
}

/* The list, diagnose and init functions of struct pawli_backend, implemented in admin.c. */
int pawli_pg_list(struct pawli_admin *admin, struct pawli_scan *scan);
int pawli_pg_find_traces(struct pawli_admin *admin, struct pawli_scan *scan);
int pawli_pg_diagnose(struct pawli_admin *admin, struct pawli_report *report);
int pawli_pg_init(struct pawli_admin *admin, uint64_t token_offset, unsigned flags);

#endif
