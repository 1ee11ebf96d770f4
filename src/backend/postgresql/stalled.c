/* Watches the connections whose server process has not replied in time. See stalled.h. */
#include "backend/postgresql/stalled.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <libpq-fe.h>

#include <pawl.h>

#include "backend/postgresql/libpq_tls.h"
#include "net/guard.h"
#include "net/loop.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "util/list.h"
#include "util/text.h"

#define PROBE_DELAY_NS (10000 * PAWLI_NS_PER_MS)
#define DOUBLINGS_MAX 20

/* Reads until OpenSSL has no buffered input. libpq may read only a part of a TLS record. The rest
 * would then stay inside OpenSSL, and the socket would not become readable again. */
bool pawli_pg_read_input(PGconn *conn)
{
    do {
        if (!PQconsumeInput(conn))
            return false;
    } while (pawli_pg_tls_has_input(conn));
    return true;
}

void pawli_pg_finish(PGconn *conn)
{
    /* If OpenSSL has been shut down, the process is exiting, and the connection is left open. */
    if (conn != NULL && pawli_openssl_enter()) {
        PQfinish(conn);
        pawli_openssl_leave();
    }
}

static void end_stall(struct pawli_pg_stalled *stalled, bool has_replied)
{
    pawli_list_remove(&stalled->link);
    pawli_loop_unwatch(&stalled->watch);
    if (!has_replied || stalled->resume == NULL || !stalled->resume(stalled->arg, stalled))
        pawli_pg_finish(stalled->conn);
    free(stalled);
}

static void watch_socket(struct pawli_pg_stalled *stalled, struct pawli_loop *loop)
{
    int unsent = PQstatus(stalled->conn) == CONNECTION_OK ? PQflush(stalled->conn) : 0;
    unsigned what = unsent > 0 ? PAWLI_IN | PAWLI_OUT : PAWLI_IN;

    if (unsent < 0 || PQstatus(stalled->conn) == CONNECTION_BAD ||
        pawli_loop_watch(loop, &stalled->watch, (pawl_fd)PQsocket(stalled->conn), what) < 0)
        end_stall(stalled, false);
}

/* Discards the late results of a stalled query, and ends the stall when the query is complete. A
 * connection that stalled during its login is closed at the first input: the input shows that its
 * server process runs, so that process will notice the close and exit. */
static void on_socket_ready(struct pawli_watch *watch, unsigned what)
{
    struct pawli_pg_stalled *stalled = PAWLI_CONTAINER(watch, struct pawli_pg_stalled, watch);
    PGconn *conn = stalled->conn;
    bool is_usable = PQstatus(conn) == CONNECTION_OK && pawli_pg_read_input(conn);

    (void)what;
    while (is_usable && !PQisBusy(conn)) {
        PGresult *result = PQgetResult(conn);
        ExecStatusType status = PQresultStatus(result);

        if (result == NULL) {
            end_stall(stalled, true);
            return;
        }
        PQclear(result);
        is_usable = PQstatus(conn) == CONNECTION_OK && status != PGRES_COPY_IN &&
                    status != PGRES_COPY_OUT && status != PGRES_COPY_BOTH;
    }
    if (is_usable)
        watch_socket(stalled, watch->loop);
    else
        end_stall(stalled, false);
}

static void ignore_notice(void *arg, const PGresult *notice)
{
    (void)arg;
    (void)notice;
}

void pawli_pg_stalled_add(struct pawli_list *list, struct pawli_loop *loop,
                          const struct pawli_pg_stalled *stalled)
{
    struct pawli_pg_stalled *copy = malloc(sizeof *copy);

    if (copy == NULL) {
        pawli_pg_finish(stalled->conn);
        return;
    }
    *copy = *stalled;
    copy->since_ns = pawli_boot_ns();
    copy->watch.ready = on_socket_ready;
    (void)PQsetNoticeReceiver(copy->conn, ignore_notice, NULL);
    pawli_list_append(list, &copy->link);
    watch_socket(copy, loop);
}

static bool is_at(const struct pawli_pg_stalled *stalled, const struct pawli_address *address)
{
    return stalled->address.len == address->len &&
           memcmp(stalled->address.bytes, address->bytes, address->len) == 0;
}

/* Returns whether the client may open another connection to `address`. With PAWLI_PG_STALLED_MAX
 * stalled connections it normally may not. But a proxy can keep those open and send new connections
 * to a new primary, which only a login reveals. One login is therefore allowed after a delay, which
 * doubles each time that such a login stalls. */
bool pawli_pg_stalled_allow_login(struct pawli_list *list, const struct pawli_address *address)
{
    int n_excess = -PAWLI_PG_STALLED_MAX;
    int64_t latest_ns = 0, delay_ns;

    FOR_EACH (struct pawli_pg_stalled, stalled, list, link) {
        if (is_at(stalled, address)) {
            n_excess++;
            latest_ns = stalled->since_ns;
        }
    }
    if (n_excess < 0)
        return true;
    delay_ns = PROBE_DELAY_NS << MIN(n_excess, DOUBLINGS_MAX);
    return pawli_boot_ns() - latest_ns >= delay_ns;
}

void pawli_pg_stalled_format(struct pawli_list *list, char *ret_text, size_t size)
{
    ret_text[0] = '\0';
    FOR_EACH (struct pawli_pg_stalled, stalled, list, link)
        pawli_text_append(ret_text, size, "%s ", stalled->process);
}

size_t pawli_pg_stalled_close_exited(struct pawli_list *list, const struct pawli_address *address,
                                     const char *alive)
{
    size_t n_alive = 0;

    FOR_EACH_SAFE (struct pawli_pg_stalled, stalled, list, link) {
        if (stalled->process[0] == '\0')
            continue;
        if (pawli_text_is_one_of(stalled->process, alive))
            n_alive++;
        else if (is_at(stalled, address))
            end_stall(stalled, false);
    }
    return n_alive;
}

void pawli_pg_stalled_close_unknown(struct pawli_list *list)
{
    FOR_EACH_SAFE (struct pawli_pg_stalled, stalled, list, link)
        if (stalled->process[0] == '\0')
            end_stall(stalled, false);
}

void pawli_pg_stalled_close_all(struct pawli_list *list)
{
    FOR_EACH_SAFE (struct pawli_pg_stalled, stalled, list, link)
        end_stall(stalled, false);
}
