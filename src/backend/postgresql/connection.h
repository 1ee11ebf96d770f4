/* A client's one connection to the primary, through libpq's non-blocking interface.
 *
 * It tries the hosts in turn and reconnects by itself while it is needed. It runs one query at a
 * time. Everything runs on the event loop. */
#ifndef PAWLI_BACKEND_POSTGRESQL_CONNECTION_H
#define PAWLI_BACKEND_POSTGRESQL_CONNECTION_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <libpq-fe.h>

#include "backend/backend.h"
#include "backend/postgresql/address.h"
#include "backend/postgresql/stalled.h"
#include "backend/url.h"
#include "net/hosts.h"
#include "net/loop.h"
#include "util/list.h"
#include "util/random.h"
#include "util/timers.h"

#define PAWLI_PG_POOLER_TIMEOUT                                                                    \
    "no reply within command_timeout: transactions that wait for locks may have all of the pooler's connections, so give pawl a direct address or its own pool"

struct pawli_pg_connection;

struct pawli_pg_events {
    /* The connection is usable (0), or every host has failed. `detail` stays valid. */
    void (*state)(struct pawli_pg_connection *c, int result, const char *detail);
    /* Ends a query. With result 0 it is committed, and the callback frees `rows`. */
    void (*reply)(struct pawli_pg_connection *c, int result, PGresult *rows, const char *detail);
    /* The callback may modify the payload. */
    void (*notification)(struct pawli_pg_connection *c, char *payload);
    /* Whether to replace a connection that the server has closed between two queries. */
    bool (*is_needed)(struct pawli_pg_connection *c);
};

enum pawli_pg_state {
    PAWLI_PG_DOWN,       /* the dialer is resolving a host, or the next attempt is scheduled */
    PAWLI_PG_DORMANT,    /* closed while it was not needed; a login would wake a suspended server */
    PAWLI_PG_LOGGING_IN, /* libpq connects, sets up TLS and authenticates */
    PAWLI_PG_CLEANING,   /* runs processes.sql */
    PAWLI_PG_CHECKING,   /* runs connect.sql */
    PAWLI_PG_COMPARING,  /* runs timeline.sql */
    PAWLI_PG_CANCELING,  /* runs cancel.sql */
    PAWLI_PG_IDLE,
    PAWLI_PG_BUSY /* runs the owner's query */
};

struct pawli_pg_connection {
    /* Read by the owner. */
    enum pawli_pg_state state;
    bool has_pooler; /* then no notifications arrive */
    bool lacks_tls;  /* to another machine, although the address allows TLS */
    bool
        lacks_authentication; /* no password, peer or certificate can have identified this client */
    bool has_table;           /* pawl.entry existed at the login */
    char channel[sizeof "pawl_" + PAWLI_ID_LEN];

    /* The server's clock is at least this far ahead of the boot clock. The owner updates it. */
    int64_t clock_offset_us;

    /* Private. */
    const struct pawli_store_env *env;
    const struct pawli_pg_events *events;
    struct pawli_pg_address address;
    bool prefers_tls;
    struct pawli_hosts hosts;
    struct pawli_list stalled;

    /* The last primary that was accepted. */
    struct pawli_pg_primary {
        char system[24];
        unsigned long timeline;
        size_t host;
        int64_t fallback_ns; /* when an older timeline becomes acceptable; 0: none was found */
        int64_t missed_ns;   /* when a round over all hosts last failed */
    } primary;
    int64_t fallback_ms;

    bool has_replied; /* so a server process exists for conn */
    bool was_resumed; /* conn has been stalled */
    char process[PAWLI_PG_PROCESS_SIZE];
    PGresult *check; /* the result of connect.sql */
    PGconn *conn;
    struct pawli_watch watch;
    struct pawli_timer timer;
    PGresult *rows;      /* the first error of the running query, or else its last result */
    bool is_unconfirmed; /* the query has committed without its synchronous standbys */
};

/* Does no I/O. Returns 0 or an error with its detail. Close the connection in either case.
 * A primary with an older timeline than the last one is refused for `fallback_ms`. */
int pawli_pg_connection_open(struct pawli_pg_connection *c, struct pawli_url *url,
                             const struct pawli_store_env *env,
                             const struct pawli_pg_events *events, int64_t fallback_ms);
void pawli_pg_connection_start(struct pawli_pg_connection *c);
/* The state must be PAWLI_PG_DORMANT. No callback runs inside this call. */
void pawli_pg_connection_wake(struct pawli_pg_connection *c);
/* Calls no callback, not even for a running query. */
void pawli_pg_connection_close(struct pawli_pg_connection *c);
/* What the attempt in progress is waiting for. */
const char *pawli_pg_connection_progress(const struct pawli_pg_connection *c);

/* Sends one statement with parameters in text form. The state must be PAWLI_PG_IDLE. The reply
 * callback runs within the command timeout, possibly inside this call. schema.sql may also take the
 * connect timeout. */
void pawli_pg_connection_send(struct pawli_pg_connection *c, const char *sql, int n_params,
                              const char *const *params);

/* Whether a script has failed inside its transaction. The next query must be ROLLBACK. */
bool pawli_pg_connection_is_aborted(const struct pawli_pg_connection *c);

/* Returns 0, or PAWL_ENOPERM and the reason if the result of connect.sql refuses this user. */
int pawli_pg_check_access(const PGresult *rows, char *reason, size_t size);

/* The value of a column in the first row, or "" if it is NULL or missing. */
const char *pawli_pg_column(const PGresult *rows, const char *name);

#endif
