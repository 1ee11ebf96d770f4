/* A client's single connection to the PostgreSQL primary, through libpq's non-blocking interface.
 *
 * The connection tries one host after another, and reconnects by itself while it is needed. It runs
 * one query at a time. Everything runs on the event loop. */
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
    /* Called when the connection becomes usable (result 0), or when every host has failed. `detail`
     * stays valid after the callback. */
    void (*state)(struct pawli_pg_connection *c, int result, const char *detail);
    /* Called when a query ends. With result 0 the query has committed, and the callback must free
     * `rows`. */
    void (*reply)(struct pawli_pg_connection *c, int result, PGresult *rows, const char *detail);
    /* Called for each NOTIFY from the server. The callback may modify the payload. */
    void (*notification)(struct pawli_pg_connection *c, char *payload);
    /* Called when the server closes the idle connection. Returns whether to reconnect at once. */
    bool (*is_needed)(struct pawli_pg_connection *c);
};

enum pawli_pg_state {
    /* Not connected: a host name is being resolved, or the next attempt is scheduled. */
    PAWLI_PG_DOWN,
    /* The server closed the idle connection. The client reconnects only on demand, because a login
     * would wake a server that suspends itself when idle. */
    PAWLI_PG_DORMANT,
    PAWLI_PG_LOGGING_IN, /* libpq connects, sets up TLS and authenticates */
    PAWLI_PG_CLEANING,   /* terminates this client's stalled server processes (processes.sql) */
    PAWLI_PG_CHECKING,   /* checks for a supported primary, and permissions (connect.sql) */
    PAWLI_PG_COMPARING,  /* checks that the server is not an old primary (timeline.sql) */
    PAWLI_PG_CANCELING,  /* cancels pawl's writes that are stuck on the server (cancel.sql) */
    PAWLI_PG_IDLE,
    PAWLI_PG_BUSY /* runs a query from pawli_pg_connection_send() */
};

struct pawli_pg_connection {
    /* The backend may read this group of members. */
    enum pawli_pg_state state;
    bool has_pooler; /* a pooler such as PgBouncer is in between, so no NOTIFY arrives */
    bool lacks_tls;  /* clear text to another machine, although the address allows TLS */
    /* The server accepted the login without a password, a Unix socket or a client certificate. */
    bool lacks_authentication;
    bool has_table; /* the table pawl.entry existed at the time of the login */
    char channel[sizeof "pawl_" + PAWLI_ID_LEN]; /* this client's NOTIFY channel */

    /* The server's clock is at least this far ahead of the local boot clock. It converts a local
     * deadline to server time. The backend updates it after each batch. */
    int64_t clock_offset_us;

    /* Private to connection.c. */
    const struct pawli_store_env *env;
    const struct pawli_pg_events *events;
    struct pawli_pg_address address;
    bool prefers_tls;
    struct pawli_hosts hosts;
    struct pawli_list stalled;

    /* The last primary that this client accepted. Used to recognize an old primary after a
     * failover. */
    struct pawli_pg_primary {
        char system[24];
        unsigned long timeline;
        size_t host;
        /* If this primary is still unreachable at this time, a server with an older timeline is
         * accepted. 0 until such a server is found. */
        int64_t fallback_ns;
        int64_t missed_ns; /* when all hosts had last been tried without success */
    } primary;
    int64_t fallback_ms;

    int64_t login_deadline_ns;
    bool has_replied; /* the server has replied on `conn`, so it has a process for it */
    bool was_resumed; /* `conn` had timed out, and was put back into use when it replied */
    char process[PAWLI_PG_PROCESS_SIZE]; /* the id of the server process, or "" if unknown */
    PGresult *check; /* the result of connect.sql, kept while timeline.sql runs */
    PGconn *conn;
    struct pawli_watch watch;
    struct pawli_timer timer;
    struct pawli_probe *probe; /* or NULL */
    PGresult *rows;            /* the first error of the running query, or else its last result */
    bool is_unconfirmed; /* the query has committed, but no synchronous standby confirmed it */
};

/* Initializes the connection without I/O. Returns 0, or an error with its detail set. The caller
 * must close the connection in either case. After a failover, the old primary (one with an older
 * timeline) is refused until the new primary has been unreachable for `fallback_ms`. */
int pawli_pg_connection_open(struct pawli_pg_connection *c, struct pawli_url *url,
                             const struct pawli_store_env *env,
                             const struct pawli_pg_events *events, int64_t fallback_ms);
void pawli_pg_connection_start(struct pawli_pg_connection *c);
/* Starts to reconnect. The state must be PAWLI_PG_DORMANT. No callback runs inside this call. */
void pawli_pg_connection_wake(struct pawli_pg_connection *c);
/* Closes the connection without calling any callback, not even for a running query. */
void pawli_pg_connection_close(struct pawli_pg_connection *c);
/* Returns a text for error messages that says what the connection attempt is waiting for. */
const char *pawli_pg_connection_progress(const struct pawli_pg_connection *c);

/* Sends one statement with parameters in text form. The state must be PAWLI_PG_IDLE. The reply
 * callback runs within the command timeout, possibly inside this call. schema.sql gets the connect
 * timeout instead if that is longer. */
void pawli_pg_connection_send(struct pawli_pg_connection *c, const char *sql, int n_params,
                              const char *const *params);

/* Returns whether a failed script has left its transaction open. If so, the next query must be
 * ROLLBACK. */
bool pawli_pg_connection_is_aborted(const struct pawli_pg_connection *c);

/* Checks in `rows`, the result of connect.sql, whether this user may use pawl's schema. Returns 0,
 * or PAWL_ENOPERM with the explanation in `reason`. */
int pawli_pg_check_access(const PGresult *rows, char *reason, size_t size);

/* The value of a column in the first row, or "" if it is NULL or missing. */
const char *pawli_pg_column(const PGresult *rows, const char *name);

#endif
