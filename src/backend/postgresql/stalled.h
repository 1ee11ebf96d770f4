/* Connections whose server process has not replied in time.
 *
 * They stay open for two reasons. On a full server, a client that closes its connection may not get
 * another one. And closing does not end a process that hangs, so a client that forgot such
 * processes would use up max_connections. Everything runs on the event loop. */
#ifndef PAWLI_BACKEND_POSTGRESQL_STALLED_H
#define PAWLI_BACKEND_POSTGRESQL_STALLED_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <libpq-fe.h>

#include "net/loop.h"
#include "platform/platform.h"
#include "util/list.h"

/* A client sends no request to a server on which it has this many stalled processes. */
#define PAWLI_PG_STALLED_MAX 3
#define PAWLI_PG_PROCESS_SIZE 40

struct pawli_pg_stalled {
    PGconn *conn;
    size_t host;
    struct pawli_address address;
    char process[PAWLI_PG_PROCESS_SIZE]; /* see processes.sql; "" if it is not known */
    /* Optional. The query has ended. Returns true if it takes the connection over. */
    bool (*resume)(void *arg, const struct pawli_pg_stalled *stalled);
    void *arg;

    /* Private. */
    struct pawli_list link;
    struct pawli_watch watch;
    int64_t since_ns;
};

/* Copies @stalled into @list, and closes its connection when the server replies or disconnects. */
void pawli_pg_stalled_add(struct pawli_list *list, struct pawli_loop *loop,
                          const struct pawli_pg_stalled *stalled);
bool pawli_pg_stalled_allow_login(struct pawli_list *list, const struct pawli_address *address);
/* Writes the known processes, separated by spaces. */
void pawli_pg_stalled_format(struct pawli_list *list, char *ret_text, size_t size);
/* Closes the connections to @address whose process is known and is not among the words of @alive.
 * Returns how many are among them. */
size_t pawli_pg_stalled_close_exited(struct pawli_list *list, const struct pawli_address *address,
                                     const char *alive);
/* Closes the connections whose process is not known. */
void pawli_pg_stalled_close_unknown(struct pawli_list *list);
void pawli_pg_stalled_close_all(struct pawli_list *list);

/* Like PQconsumeInput() and PQfinish(), for any connection. */
bool pawli_pg_read_input(PGconn *conn);
void pawli_pg_finish(PGconn *conn);

#endif
