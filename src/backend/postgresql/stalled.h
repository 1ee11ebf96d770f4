/* Tracks stalled connections: those whose server process has not replied in time.
 *
 * They stay open for two reasons. First, on a full server, a client that closes its connection may
 * not get another one. Second, closing a connection does not end a server process that hangs, so a
 * client that forgot such processes and kept reconnecting would use up max_connections. Everything
 * runs on the event loop. */
#ifndef PAWLI_BACKEND_POSTGRESQL_STALLED_H
#define PAWLI_BACKEND_POSTGRESQL_STALLED_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <libpq-fe.h>

#include "net/loop.h"
#include "platform/platform.h"
#include "util/list.h"

/* A client sends no request to a server on which this many of its server processes hang. This keeps
 * its reconnects from using up max_connections. */
#define PAWLI_PG_STALLED_MAX 3
#define PAWLI_PG_PROCESS_SIZE 40

struct pawli_pg_stalled {
    PGconn *conn;
    size_t host;
    struct pawli_address address;
    /* Identifies the server process as "PID@START_TIME" (see processes.sql). "" if it is not
     * known. */
    char process[PAWLI_PG_PROCESS_SIZE];
    /* Optional. Called when the stalled query finally ends. Returns true if the callback takes over
     * the connection, which is otherwise closed. */
    bool (*resume)(void *arg, const struct pawli_pg_stalled *stalled);
    void *arg;

    /* Private to stalled.c. */
    struct pawli_list link;
    struct pawli_watch watch;
    int64_t since_ns;
};

/* Adds a copy of @stalled to @list, and takes over its connection. The connection is closed when
 * the server replies or disconnects, unless the `resume` callback takes it. */
void pawli_pg_stalled_add(struct pawli_list *list, struct pawli_loop *loop,
                          const struct pawli_pg_stalled *stalled);
bool pawli_pg_stalled_allow_login(struct pawli_list *list, const struct pawli_address *address);
/* Writes the ids of the stalled server processes, separated by spaces, for processes.sql. */
void pawli_pg_stalled_format(struct pawli_list *list, char *ret_text, size_t size);
/* Closes the stalled connections to @address whose server process has exited: its id is known, and
 * is not in the space-separated list @alive. Returns how many stalled processes are in @alive. */
size_t pawli_pg_stalled_close_exited(struct pawli_list *list, const struct pawli_address *address,
                                     const char *alive);
/* Closes the stalled connections whose server process was never identified, as behind a pooler. */
void pawli_pg_stalled_close_unknown(struct pawli_list *list);
void pawli_pg_stalled_close_all(struct pawli_list *list);

/* Replacements for PQconsumeInput() and PQfinish(), for any connection. The first also reads what
 * OpenSSL has buffered. The second does nothing after OpenSSL has been shut down. */
bool pawli_pg_read_input(PGconn *conn);
void pawli_pg_finish(PGconn *conn);

#endif
