/* What the files of the PostgreSQL backend share. */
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

/* A statement of list, diagnose or init. It runs between two batches. */
struct pawli_pg_statement {
    struct pawli_job job;
    struct pawli_list link;
    const char *sql;
    int n_params;
    const char *const *params;
    PGresult *rows;                                   /* after a success; the caller frees them */
    bool has_pooler, lacks_tls, lacks_authentication; /* of the connection that ran it */
};

/* What a query is for. The first four lead to a batch, and `running` has its requests. */
enum pawli_pg_query {
    PAWLI_PG_FIND_TABLE,       /* connect.sql */
    PAWLI_PG_FIND_PUBLICATION, /* diagnose.sql */
    PAWLI_PG_INSTALL,          /* schema.sql */
    PAWLI_PG_BATCH,
    PAWLI_PG_STATEMENT,
    PAWLI_PG_CLEANUP /* no request depends on it */
};

struct pawli_pg_store {
    struct pawli_ordered_store ordered;
    struct pawli_pg_connection connection;

    struct pawli_list renewals;   /* not yet sent */
    struct pawli_list queued;     /* other requests */
    struct pawli_list running;    /* the requests of the batch in flight */
    struct pawli_list deferred;   /* wait for retry_timer, because their names were busy */
    struct pawli_list statements; /* not yet sent */
    struct pawli_pg_statement *running_statement;
    enum pawli_pg_query query;     /* the last one that was sent */
    enum pawli_pg_query next_step; /* for the next requests */
    bool is_damaged;               /* the last batch found an object missing or different */
    bool has_repaired;             /* schema.sql has run since the last good batch */
    struct pawli_timer retry_timer;
    struct pawli_backoff retry_backoff;
    uint64_t crowded_hash; /* of the last name for which a request was refused twice */
    bool may_be_listening, must_unlisten;
    struct pawli_timer unlisten_timer;
    bool must_send;                 /* even an empty batch */
    struct pawli_buf text, entries; /* scratch space for a batch and for one reply */
    struct pawli_pg_header server;  /* from the last reply; zero before the first */

    /* The queues that this client has used recently, indexed by the hash of their names. */
    struct pawli_pg_queue {
        struct pawli_name *name;
        int64_t min_token; /* valid in server.epoch */
        int64_t moved_ns;  /* when the client last saw the queue move */
    } queues[PAWLI_PG_RECENT_QUEUES];
};

static inline struct pawli_pg_store *pawli_pg_store_of(const struct pawli_store *store)
{
    return PAWLI_CONTAINER(store, struct pawli_pg_store, ordered.base);
}

/* admin.c: see struct pawli_backend. */
int pawli_pg_list(struct pawli_admin *admin, struct pawli_scan *scan);
int pawli_pg_diagnose(struct pawli_admin *admin, struct pawli_report *report);
int pawli_pg_init(struct pawli_admin *admin, uint64_t token_offset, unsigned flags);

#endif
