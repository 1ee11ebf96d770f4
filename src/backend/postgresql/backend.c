/* The PostgreSQL backend. It runs the ordered recipe on the table of sql/schema.sql, which also
 * states the rules that make this safe.
 *
 * Requests are sent in batches, one batch at a time. A batch is one transaction, so all its
 * requests share one flush of the WAL. The server has no watches and does not delete expired rows
 * by itself. Instead, a release notifies the clients that get the lock, and waiters list the queue
 * again when an entry is due to expire. */
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <libpq-fe.h>

#include <pawl.h>

#include "backend/backend.h"
#include "backend/ordered/recipe.h"
#include "backend/ordered/record.h"
#include "backend/postgresql/connection.h"
#include "backend/postgresql/errors.h"
#include "backend/postgresql/protocol.h"
#include "backend/postgresql/sql.h"
#include "backend/postgresql/store.h"
#include "backend/url.h"
#include "core/backoff.h"
#include "core/lock_name.h"
#include "core/result.h"
#include "net/loop.h"
#include "platform/libc.h"
#include "platform/libpq.h"
#include "platform/platform.h"
#include "util/buf.h"
#include "util/list.h"
#include "util/map.h"
#include "util/printable.h"
#include "util/random.h"
#include "util/timers.h"

/* The most requests in one batch. Each lock name takes an advisory lock, and PostgreSQL's
 * max_locks_per_transaction is 64 by default. */
#define BATCH_MAX 64
#define DEFAULT_RECOVERY_PERIOD_MS 30000
#define BACKOFF_MIN_MS 20
#define BACKOFF_MAX_MS 500
#define POLL_MIN_NS (PAWLI_NS_PER_MS / 2)
#define POLL_MAX_NS (100 * PAWLI_NS_PER_MS)
#define INVALID_REPLY "the reply of pawl.run_v1 is invalid; run `pawl init` to repair the schema"
#define POOLER_NOTICE                                                                              \
    "PostgreSQL is behind a pooler; make sure that pawl has a pool of its own, because locking inside transactions deadlocks a pool that pawl shares with them"
#define UNLISTEN_DELAY_MS 1000

static struct pawli_pg_store *store_of(struct pawli_pg_connection *c)
{
    return PAWLI_CONTAINER(c, struct pawli_pg_store, connection);
}

static struct pawli_ordered_request *pop_request(struct pawli_list *list)
{
    return PAWLI_LIST_POP(list, struct pawli_ordered_request, link);
}

/* Fails the requests that are in `list` at the time of the call. A callback may add a retry to the
 * same list. That retry is left alone, or the loop would never end. */
static void fail_requests(struct pawli_list *list, int error, const char *detail)
{
    struct pawli_ordered_request *request;
    struct pawli_list failed;

    pawli_list_init(&failed);
    pawli_list_splice(&failed, list);
    while ((request = pop_request(&failed)) != NULL)
        request->done(request, error, detail);
}

static void fail_unsent(struct pawli_pg_store *store, int error, const char *detail)
{
    struct pawli_pg_statement *statement;

    while ((statement = PAWLI_LIST_POP(&store->statements, struct pawli_pg_statement, link)) !=
           NULL)
        statement->job.finish(&statement->job, error, detail);
    pawli_list_splice(&store->queued, &store->renewals);
    pawli_list_splice(&store->queued, &store->deferred);
    fail_requests(&store->queued, error, detail);
}

static bool has_requests(const struct pawli_pg_store *store)
{
    return !pawli_list_empty(&store->queued) || !pawli_list_empty(&store->renewals);
}

/* Moves the requests of the current batch back to the front of the unsent requests. */
static void requeue_running(struct pawli_pg_store *store)
{
    pawli_list_splice(&store->running, &store->queued);
    pawli_list_splice(&store->queued, &store->running);
}

/* ---- Recent queues ---- */

static struct pawli_pg_queue *slot_for(struct pawli_pg_store *store, const struct pawli_name *name)
{
    uint64_t hash = pawli_hash(PAWLI_HASH_START, name->text, name->len);

    return &store->queues[hash % PAWLI_PG_RECENT_QUEUES];
}

static int64_t known_min_token(struct pawli_pg_store *store, const struct pawli_name *name)
{
    const struct pawli_pg_queue *queue = slot_for(store, name);

    return queue->name != NULL && pawli_name_equal(queue->name, name) ? queue->min_token : 0;
}

static void forget_queue(struct pawli_pg_queue *queue)
{
    if (queue->name != NULL)
        pawli_name_unref(queue->name);
    *queue = (struct pawli_pg_queue){ 0 };
}

static void forget_queues(struct pawli_pg_store *store)
{
    for (size_t i = 0; i < PAWLI_PG_RECENT_QUEUES; i++)
        forget_queue(&store->queues[i]);
}

static void remember_queue(struct pawli_pg_store *store, const struct pawli_name *name,
                           int64_t min_token)
{
    struct pawli_pg_queue *queue = slot_for(store, name);

    if (min_token <= known_min_token(store, name))
        return;
    forget_queue(queue);
    *queue = (struct pawli_pg_queue){ .name = pawli_name_ref((struct pawli_name *)name),
                                      .min_token = min_token,
                                      .moved_ns = pawli_boot_ns() };
}

/* ---- Replies ---- */

/* Returns how long a waiter may wait before it lists the queue again. The queue moves without a
 * notification in three cases: when an entry expires, when a transaction that has kept an ended
 * entry in place is over, and always behind a pooler. The last two cases need polling, which slows
 * down with the distance from the front and with the time since the queue last moved. */
static int64_t list_again_ns(struct pawli_pg_store *store,
                             const struct pawli_ordered_request *request)
{
    const struct pawli_entry *entries = request->entries;
    size_t n_holders = pawli_count_holders(entries, request->n_entries);
    int64_t unchanged_ns = pawli_boot_ns() - slot_for(store, request->name)->moved_ns;
    int64_t due_ms = PAWL_LEASE_MAX_MS, n_waiters_ahead = 0, poll_ns;
    bool polls = store->connection.has_pooler, is_far = false;

    for (size_t i = 0; i < request->n_entries; i++) {
        if (entries[i].has_ended)
            polls = true;
        else
            due_ms = MIN(due_ms, entries[i].remaining_ms);
        /* In a long queue, the server replaces the entries that it omits by one placeholder with
         * version 0. A waiter behind that placeholder is far from the front. */
        is_far |= entries[i].version == 0 && entries[i].created < request->entry.created;
        n_waiters_ahead += i >= n_holders && entries[i].created < request->entry.created;
    }
    poll_ns = MIN(POLL_MIN_NS + MAX(n_waiters_ahead * POLL_MIN_NS, unchanged_ns / 4), POLL_MAX_NS);
    if (is_far)
        poll_ns = POLL_MAX_NS;
    return MIN(due_ms * PAWLI_NS_PER_MS, polls ? poll_ns : PAWLI_NEVER);
}

/* Copies the caller's own entry from the reply into request->entry. Returns false if the reply is
 * invalid, because it lacks the entry after a write or lacks the entry's value. */
static bool take_own_entry(struct pawli_ordered_request *request,
                           const struct pawli_pg_reply *reply)
{
    const char *id = request->op == PAWLI_ORDERED_UPDATE ? request->entry.key : request->id;

    for (size_t i = 0; i < reply->n_entries; i++) {
        if (reply->entries[i].has_ended || strncmp(reply->entries[i].key, id, PAWLI_ID_LEN) != 0)
            continue;
        request->entry = reply->entries[i];
        if (reply->status != PAWLI_PG_READ) {
            request->entry.value = request->value;
            request->ttl_ms = request->lease_ms;
        }
        return request->entry.value != NULL;
    }
    request->entry.created = 0;
    return request->op == PAWLI_ORDERED_READ;
}

/* Copies a reply into its request, and returns the request's result. Also reports grants and
 * changes of the queue to this client's own waiters, because the server normally sends no NOTIFY to
 * the client that made the change. */
static int apply_reply(struct pawli_pg_store *store, struct pawli_ordered_request *request,
                       const struct pawli_pg_reply *reply)
{
    const struct pawli_name *name = request->name;
    bool is_behind_front, lists_with_own_entry;

    if (reply->status == PAWLI_PG_CHANGED)
        return request->op == PAWLI_ORDERED_UPDATE || request->op == PAWLI_ORDERED_REMOVE
                   ? PAWLI_ENTRY_CHANGED
                   : PAWL_EPARTIAL;
    /* While many clients compete for a name's advisory lock, a query for the holders still
     * succeeds, because it does not take that lock. Record its reply, so that waiters need not send
     * reads of their own to check that the server is alive. */
    if (request->only_holders)
        store->ordered.replied_ns = pawli_boot_ns();
    remember_queue(store, name, reply->min_token);
    for (size_t i = 0; reply->status == PAWLI_PG_DELETED && i < reply->n_entries; i++)
        pawli_ordered_entry_granted(&store->ordered, name->text, name->len, &reply->entries[i]);
    if (reply->status == PAWLI_PG_ENDED || reply->status == PAWLI_PG_REORDERED)
        pawli_ordered_queue_changed(&store->ordered, name->text, name->len);

    /* If a READ finds that the entry has expired, no notification says who gets the lock next. This
     * flag makes the client's waiters list the queue. */
    request->still_queued = request->op == PAWLI_ORDERED_READ;
    if (request->op != PAWLI_ORDERED_LIST && request->op != PAWLI_ORDERED_REMOVE &&
        !take_own_entry(request, reply))
        return PAWL_EPARTIAL;
    is_behind_front = reply->min_token < request->entry.created;
    lists_with_own_entry = request->op == PAWLI_ORDERED_LIST && request->entry.created != 0;
    if (reply->min_token != 0 && (is_behind_front || lists_with_own_entry))
        store->may_be_listening = !store->connection.has_pooler;
    if (request->wants_list) {
        request->entries = reply->entries;
        request->n_entries = reply->n_entries;
        request->list_again_ns = list_again_ns(store, request);
    }
    return 0;
}

static void refuse_after_promotion(const struct pawli_pg_store *store,
                                   struct pawli_ordered_request *request)
{
    char detail[128] = "the owner's entry from before a promotion has to expire first";

    if (store->server.recovery_left_ms > 0)
        (void)snprintf(detail, sizeof detail,
                       "recovery_period: the server grants no locks for another %lld s, because "
                       "it was promoted",
                       (long long)(store->server.recovery_left_ms + 999) / 1000);
    request->done(request, PAWL_ENOTREADY, detail);
}

/* Sets the timer for repeating the requests that the server refused as busy. The delay grows each
 * time, and is reset only after BACKOFF_MAX_MS without a backoff: one successful request does not
 * show that the contention is over. */
static void start_backoff(struct pawli_pg_store *store)
{
    int64_t now_ns = pawli_boot_ns();

    if (now_ns - store->ordered.backoff_end_ns > BACKOFF_MAX_MS * PAWLI_NS_PER_MS)
        pawli_backoff_reset(&store->retry_backoff);
    store->ordered.backoff_end_ns = now_ns + pawli_backoff_next_ns(&store->retry_backoff);
    pawli_loop_timer_set(store->ordered.env->loop, &store->retry_timer,
                         store->ordered.backoff_end_ns);
}

/* Schedules a retry of a request that the server did not run, normally because other sessions had
 * its name's advisory lock. The retry has a backoff: if all clients retried at once, a server that
 * is short of CPU would do nothing but refuse them. The request fails once the connect timeout plus
 * the command timeout has passed. */
static void defer_request(struct pawli_pg_store *store, struct pawli_ordered_request *request)
{
    const struct pawli_store_env *env = store->ordered.env;

    if (request->give_up_ns == 0)
        request->give_up_ns =
            pawli_after_ns(env->options->connect_timeout_ms + env->options->command_timeout_ms);
    else
        store->crowded_hash = request->name->hash;
    if (pawli_boot_ns() >= request->give_up_ns) {
        request->done(request, PAWL_ENOTREADY,
                      "other server processes keep this lock's queue busy; see pg_stat_activity");
    } else {
        pawli_list_append(&store->deferred, &request->link);
        if (!pawli_timer_is_set(&store->retry_timer))
            start_backoff(store);
        /* The long backoff is meant for the waiters of a heavily contended name. Retry soon if the
         * request is a holder's, or is for another name that was busy only for a moment. */
        if (request->holds_lock || request->name->hash != store->crowded_hash)
            pawli_loop_timer_set(env->loop, &store->retry_timer,
                                 MIN(store->retry_timer.at_ns, pawli_after_ns(BACKOFF_MIN_MS)));
    }
}

static bool is_deferred(struct pawli_pg_store *store, const struct pawli_name *name)
{
    FOR_EACH (struct pawli_ordered_request, request, &store->deferred, link) {
        if (pawli_name_equal(request->name, name))
            return true;
    }
    return false;
}

/* Returns whether a request skips the backoff of its busy name. A holder's request does, because
 * the whole queue waits for it. But a shared lock or semaphore can have very many holders, so once
 * the server has refused the request, only an exclusive holder repeats it at once. */
static bool is_urgent(const struct pawli_ordered_request *request)
{
    return request->holds_lock &&
           (request->entry.mode == PAWL_MODE_EXCLUSIVE || request->give_up_ns == 0);
}

/* Manages the requests that are backing off because their name is busy. New requests for such a
 * name join them, which keeps their order. When the backoff ends or one of them is urgent, they are
 * all queued behind the requests for other names.
 *
 * A CREATE whose waiter has given up is dropped. An overloaded server would otherwise spend its
 * time on adding and removing entries that nobody waits for. */
static void update_deferred(struct pawli_pg_store *store)
{
    bool is_due = !pawli_timer_is_set(&store->retry_timer);

    FOR_EACH_SAFE (struct pawli_ordered_request, request, &store->queued, link) {
        if (!request->only_holders && is_deferred(store, request->name)) {
            pawli_list_remove(&request->link);
            pawli_list_append(&store->deferred, &request->link);
        }
    }
    FOR_EACH_SAFE (struct pawli_ordered_request, request, &store->deferred, link) {
        if (request->is_obsolete) {
            pawli_list_remove(&request->link);
            request->done(request, PAWLI_ENTRY_CHANGED, NULL);
        } else {
            is_due |= is_urgent(request);
        }
    }
    if (is_due)
        pawli_list_splice(&store->queued, &store->deferred);
}

/* The timer only has to wake the event loop. The loop then calls flush(), which sends the
 * retries. */
static void on_retry_timer(struct pawli_timer *timer)
{
    (void)timer;
}

static void finish_request(struct pawli_pg_store *store, struct pawli_ordered_request *request,
                           char *line)
{
    struct pawli_pg_reply reply;
    int rc = pawli_pg_parse_reply(line, &store->entries, &reply);

    if (rc < 0) {
        request->done(request, PAWL_EPARTIAL,
                      rc == PAWL_ENOMEM ? pawl_strerror(rc) : INVALID_REPLY);
    } else if (reply.status == PAWLI_PG_AGAIN) {
        defer_request(store, request);
    } else if (reply.status == PAWLI_PG_RECOVERING) {
        refuse_after_promotion(store, request);
    } else {
        rc = apply_reply(store, request, &reply);
        request->done(request, rc, rc < 0 ? INVALID_REPLY : NULL);
    }
}

static void apply_header(struct pawli_pg_store *store, const struct pawli_pg_header *header)
{
    const struct pawli_store_env *env = store->ordered.env;
    bool is_new_epoch = store->server.epoch != 0 && header->epoch != store->server.epoch;
    bool was_promoted = is_new_epoch && header->promoted_token != 0 &&
                        header->promoted_token != store->server.promoted_token;

    if (header->epoch != store->server.epoch)
        forget_queues(store);
    store->server = *header;
    store->connection.clock_offset_us = header->now_us - pawli_boot_ns() / PAWLI_NS_PER_US;
    if (was_promoted)
        env->log(env->arg, PAWL_LOG_WARN,
                 "PostgreSQL has a new primary; held locks are being confirmed");
    if (was_promoted && header->recovery_left_ms > 0)
        env->revalidate(env->arg, NULL, 0);
    else if (is_new_epoch)
        env->revalidate(env->arg,
                        "PostgreSQL may have lost locks in a promotion, a reset or a restore", 0);
}

static void finish_batch(struct pawli_pg_store *store, const PGresult *rows)
{
    char *lines = PQntuples(rows) == 1 && PQnfields(rows) == 1 ? PQgetvalue(rows, 0, 0) : NULL;
    struct pawli_ordered_request *request;
    struct pawli_pg_header header;

    if (!pawli_pg_parse_header(strsep(&lines, "\n"), &header)) {
        fail_requests(&store->running, PAWL_EPARTIAL, INVALID_REPLY);
        return;
    }
    apply_header(store, &header);
    /* A reply with only a header means that the server ran nothing, because the batch was past its
     * deadline. Since the reply came in time, the estimate of the server's clock was wrong. The
     * header has corrected it, so send the same requests again. */
    if (lines == NULL)
        requeue_running(store);
    while ((request = pop_request(&store->running)) != NULL)
        finish_request(store, request, strsep(&lines, "\n"));
}

/* ---- Installing and repairing the schema ---- */

static void continue_with(struct pawli_pg_store *store, enum pawli_pg_query step)
{
    store->next_step = step;
    requeue_running(store);
}

/* Completes all requests except CREATE locally when the table pawl.entry is missing. No lock can
 * exist then, so only an acquire is a reason to install the schema. */
static void finish_without_table(struct pawli_pg_store *store)
{
    FOR_EACH_SAFE (struct pawli_ordered_request, request, &store->running, link) {
        bool reads = request->op == PAWLI_ORDERED_READ || request->op == PAWLI_ORDERED_LIST;
        struct pawli_pg_reply reply = { .status = reads ? PAWLI_PG_READ : PAWLI_PG_CHANGED };

        if (request->op != PAWLI_ORDERED_CREATE) {
            pawli_list_remove(&request->link);
            request->done(request, apply_reply(store, request, &reply), NULL);
        }
    }
}

/* Fails the requests that inspect or revoke a lock when the schema is damaged. Only the requests of
 * holders and waiters may trigger an automatic repair. */
static void refuse_inspections(struct pawli_pg_store *store)
{
    FOR_EACH_SAFE (struct pawli_ordered_request, request, &store->running, link) {
        if (request->id == NULL) {
            pawli_list_remove(&request->link);
            request->done(request, PAWL_EVERSION, PAWLI_PG_DAMAGED);
        }
    }
}

static void on_table_checked(struct pawli_pg_store *store, const PGresult *rows)
{
    bool is_damaged = store->is_damaged;
    char reason[256];

    store->is_damaged = false;
    if (pawli_pg_check_access(rows, reason, sizeof reason) < 0) {
        fail_requests(&store->running, PAWL_ENOPERM, reason);
    } else if (strcmp(pawli_pg_column(rows, "has_table"), "t") != 0) {
        finish_without_table(store);
    } else if (is_damaged) {
        refuse_inspections(store);
    } else {
        continue_with(store, PAWLI_PG_BATCH);
    }
    if (!pawli_list_empty(&store->running))
        continue_with(store, PAWLI_PG_FIND_PUBLICATION);
}

/* Installs the schema, unless a publication FOR ALL TABLES would replicate its new tables. A
 * logical replication subscriber stops when it gets a change for a table that it does not have. */
static void on_publication_checked(struct pawli_pg_store *store, const PGresult *rows)
{
    if (pawli_pg_column(rows, "publication")[0] == '\0' ||
        strcmp(pawli_pg_column(rows, "has_logged_tables"), "t") == 0)
        continue_with(store, PAWLI_PG_INSTALL);
    else
        fail_requests(
            &store->running, PAWL_ENOPERM,
            "new tables would stop the subscribers of a publication FOR ALL TABLES; run `pawl init` on each subscriber first, and then on this database");
}

static void step_succeeded(struct pawli_pg_store *store, const PGresult *rows)
{
    store->next_step = PAWLI_PG_FIND_TABLE;
    if (store->query == PAWLI_PG_FIND_TABLE) {
        on_table_checked(store, rows);
    } else if (store->query == PAWLI_PG_FIND_PUBLICATION) {
        on_publication_checked(store, rows);
    } else if (store->query == PAWLI_PG_INSTALL) {
        store->has_repaired = true;
        continue_with(store, PAWLI_PG_BATCH);
    } else {
        store->next_step = PAWLI_PG_BATCH;
        store->has_repaired = false;
        finish_batch(store, rows);
    }
}

static void step_failed(struct pawli_pg_store *store, int error, const char *cause)
{
    bool is_batch = store->query == PAWLI_PG_BATCH;
    char detail[256];

    if (!is_batch || error == PAWL_EVERSION || error == PAWL_ENOPERM)
        store->next_step = PAWLI_PG_FIND_TABLE;
    if (is_batch && error == PAWL_EVERSION && !store->has_repaired) {
        store->is_damaged = true;
        requeue_running(store);
    } else if (store->query == PAWLI_PG_INSTALL || error == PAWL_EVERSION) {
        pawli_pg_explain_schema_error(error, cause, detail, sizeof detail);
        fail_requests(&store->running, error, detail);
    } else {
        fail_requests(&store->running, error, cause);
    }
}

/* ---- Events of the connection ---- */

static void log_failed_cleanup(const struct pawli_store_env *env, const char *cause)
{
    char line[320];

    (void)snprintf(line, sizeof line, "a cleanup in PostgreSQL failed, which affects no lock: %s",
                   cause);
    env->log(env->arg, PAWL_LOG_WARN, line);
}

static void on_reply(struct pawli_pg_connection *c, int result, PGresult *rows, const char *detail)
{
    struct pawli_pg_store *store = store_of(c);
    struct pawli_pg_statement *statement = store->running_statement;

    if (statement != NULL) {
        store->running_statement = NULL;
        statement->rows = rows;
        statement->has_pooler = c->has_pooler;
        statement->lacks_tls = c->lacks_tls;
        statement->lacks_authentication = c->lacks_authentication;
        statement->job.finish(&statement->job, result, detail);
        return;
    }
    if (store->query == PAWLI_PG_CLEANUP) {
        if (detail != NULL)
            log_failed_cleanup(store->ordered.env, detail);
    } else if (result < 0) {
        step_failed(store, result, detail);
    } else {
        step_succeeded(store, rows);
    }
    PQclear(rows);
}

static void on_notification(struct pawli_pg_connection *c, char *payload)
{
    struct pawli_ordered_store *ordered = &store_of(c)->ordered;
    struct pawli_pg_notification n;

    if (!pawli_pg_parse_notification(payload, &n))
        return;
    if (n.granted.created != 0)
        pawli_ordered_entry_granted(ordered, n.name, n.name_len, &n.granted);
    else
        pawli_ordered_queue_changed(ordered, n.name, n.name_len);
}

static void on_state(struct pawli_pg_connection *c, int result, const char *detail)
{
    struct pawli_pg_store *store = store_of(c);

    store->ordered.status = result;
    store->ordered.detail = detail;
    if (result == 0) {
        store->ordered.stats.connects++;
        if (c->has_pooler && store->ordered.no_reply_detail == NULL)
            store->ordered.env->log(store->ordered.env->arg, PAWL_LOG_WARN, POOLER_NOTICE);
        store->ordered.no_reply_detail = c->has_pooler ? PAWLI_PG_POOLER_TIMEOUT : NULL;
        store->next_step = c->has_table ? PAWLI_PG_BATCH : PAWLI_PG_FIND_TABLE;
        /* After a reconnect, send a batch even if it is empty. Its reply shows whether held locks
         * may have been lost, as in a failover. */
        store->must_send = c->has_table && store->server.epoch != 0;
    } else {
        fail_unsent(store, result, detail);
    }
    pawli_ordered_set_state(&store->ordered, result, detail);
}

static bool is_needed(struct pawli_pg_connection *c)
{
    const struct pawli_pg_store *store = store_of(c);

    return !pawli_list_empty(&store->ordered.contenders) || has_requests(store) ||
           !pawli_list_empty(&store->statements);
}

static const struct pawli_pg_events events = {
    .state = on_state, .reply = on_reply, .notification = on_notification, .is_needed = is_needed
};

/* ---- Sending ---- */

/* Moves the requests for the next batch to `running`. It alternates between renewals and other
 * requests, so that neither kind can starve the other. */
static void take_requests(struct pawli_pg_store *store)
{
    for (int n = 0; n < BATCH_MAX && has_requests(store); n++) {
        bool renews =
            pawli_list_empty(&store->queued) || (n % 2 == 0 && !pawli_list_empty(&store->renewals));

        pawli_list_append(&store->running,
                          pawli_list_pop(renews ? &store->renewals : &store->queued));
    }
}

/* Writes the running requests to store->text as an SQL array. Returns false if out of memory. */
static bool format_batch(struct pawli_pg_store *store)
{
    int64_t now_ns = pawli_boot_ns();
    bool ok;

    pawli_buf_clear(&store->text);
    ok = pawli_buf_append(&store->text, "{", 1);
    FOR_EACH (struct pawli_ordered_request, request, &store->running, link) {
        ok = ok &&
             (&request->link == store->running.next || pawli_buf_append(&store->text, ",", 1)) &&
             pawli_pg_format_request(&store->text, request, known_min_token(store, request->name),
                                     now_ns);
    }
    return ok && pawli_buf_append(&store->text, "}", sizeof "}");
}

static void send_query(struct pawli_pg_store *store, enum pawli_pg_query query, const char *sql,
                       int n_params, const char *const *params)
{
    store->ordered.stats.commands++;
    store->query = query;
    pawli_pg_connection_send(&store->connection, sql, n_params, params);
}

static void send_batch(struct pawli_pg_store *store)
{
    struct pawli_pg_connection *c = &store->connection;
    int64_t timeout_ns = pawli_after_ns(store->ordered.env->options->command_timeout_ms);
    const char *params[] = {
        pawli_buf_data(&store->text),
        PAWLI_DECIMAL(timeout_ns / PAWLI_NS_PER_US + c->clock_offset_us),
        PAWLI_DECIMAL(store->server.epoch),
        PAWLI_DECIMAL(store->ordered.base.max_lease_ms),
        /* Ask for no notifications behind a pooler. The LISTEN would stay with a server process
         * that goes on to serve other clients. */
        c->has_pooler ? NULL : c->channel,
    };

    send_query(store, PAWLI_PG_BATCH, "CALL pawl.run_v1($1, $2, $3, $4, $5, NULL)", 5, params);
}

static void send_next_step(struct pawli_pg_store *store)
{
    static const char *const scripts[] = { [PAWLI_PG_FIND_TABLE] = pawli_pg_connect_sql,
                                           [PAWLI_PG_FIND_PUBLICATION] = pawli_pg_diagnose_sql,
                                           [PAWLI_PG_INSTALL] = pawli_pg_schema_sql };

    store->must_send = false;
    take_requests(store);
    if (store->next_step < PAWLI_PG_BATCH)
        send_query(store, store->next_step, scripts[store->next_step], 0, NULL);
    else if (format_batch(store))
        send_batch(store);
    else
        fail_requests(&store->running, PAWL_ENOMEM, NULL);
}

/* Requests an UNLISTEN after the client has had no waiters for a while, because every NOTIFY in the
 * database wakes every listener. The server runs LISTEN again when the client next has to wait. */
static void on_unlisten_timer(struct pawli_timer *timer)
{
    PAWLI_CONTAINER(timer, struct pawli_pg_store, unlisten_timer)->must_unlisten = true;
}

static void schedule_unlisten(struct pawli_pg_store *store)
{
    struct pawli_loop *loop = store->ordered.env->loop;

    if (!store->may_be_listening || store->ordered.n_waiters > 0) {
        store->must_unlisten = false;
        pawli_loop_timer_clear(loop, &store->unlisten_timer);
    } else if (!pawli_timer_is_set(&store->unlisten_timer)) {
        pawli_loop_timer_set(loop, &store->unlisten_timer, pawli_after_ns(UNLISTEN_DELAY_MS));
    }
}

static void wake(struct pawli_ordered_store *ordered)
{
    struct pawli_pg_connection *c = &pawli_pg_store_of(&ordered->base)->connection;

    if (c->state != PAWLI_PG_DORMANT)
        return;
    ordered->status = PAWLI_CONNECTING;
    ordered->detail = pawli_pg_connection_progress(c);
    pawli_pg_connection_wake(c);
}

static void flush(struct pawli_store *base)
{
    struct pawli_pg_store *store = pawli_pg_store_of(base);
    struct pawli_pg_statement *statement;

    schedule_unlisten(store);
    if (is_needed(&store->connection))
        wake(&store->ordered);
    if (store->connection.state != PAWLI_PG_IDLE)
        return;
    if (!pawli_list_empty(&store->deferred))
        update_deferred(store);
    if (pawli_pg_connection_is_aborted(&store->connection)) {
        send_query(store, PAWLI_PG_CLEANUP, "ROLLBACK", 0, NULL);
    } else if (store->must_unlisten) {
        store->may_be_listening = false;
        send_query(store, PAWLI_PG_CLEANUP, "UNLISTEN *", 0, NULL);
    } else if (store->server.must_sweep) {
        store->server.must_sweep = 0;
        send_query(store, PAWLI_PG_CLEANUP, PAWLI_PG_READ_COMMITTED "SELECT pawl.sweep_v1()", 0,
                   NULL);
    } else if ((statement = PAWLI_LIST_POP(&store->statements, struct pawli_pg_statement, link)) !=
               NULL) {
        store->running_statement = statement;
        send_query(store, PAWLI_PG_STATEMENT, statement->sql, statement->n_params,
                   statement->params);
    } else if (store->must_send || has_requests(store)) {
        send_next_step(store);
    }
}

static int submit(struct pawli_ordered_store *ordered, struct pawli_ordered_request *request)
{
    struct pawli_pg_store *store = pawli_pg_store_of(&ordered->base);

    request->give_up_ns = 0;
    pawli_list_append(request->renews ? &store->renewals : &store->queued, &request->link);
    return 0;
}

/* ---- The backend ---- */

static const struct pawli_ordered_transport transport = {
    .ended_detail = "its last grant has ended, but a transaction that called pawl.assert_held() "
                    "for that grant is still open",
    .entries_expire = true,
    .reports_grants = true,
    .submit = submit,
    .wake = wake,
};

static void postgresql_close(struct pawli_store *base)
{
    struct pawli_pg_store *store = pawli_pg_store_of(base);

    pawli_ordered_close(&store->ordered);
    pawli_loop_timer_clear(store->ordered.env->loop, &store->unlisten_timer);
    pawli_loop_timer_clear(store->ordered.env->loop, &store->retry_timer);
    pawli_pg_connection_close(&store->connection);
    on_reply(&store->connection, PAWL_ECLOSED, NULL, NULL);
    fail_unsent(store, PAWL_ECLOSED, NULL);
    forget_queues(store);
    pawli_buf_destroy(&store->text);
    pawli_buf_destroy(&store->entries);
    free(store);
}

static int postgresql_open(struct pawli_url *url, const struct pawli_store_env *env,
                           struct pawli_store **ret_store)
{
    int64_t period_ms = DEFAULT_RECOVERY_PERIOD_MS;
    const char *load_error = pawli_libpq_load().error;
    struct pawli_pg_store *store;
    int rc;

    if (load_error != NULL)
        return pawli_fail(PAWL_ENOTSUP,
                          "to use PostgreSQL, install libpq 13 or later (on Debian, libpq5): %s",
                          load_error);
    if (pawli_url_take_duration(url, "recovery_period", &period_ms) < 0 ||
        (period_ms != 0 && (period_ms < PAWL_LEASE_MIN_MS || period_ms > PAWL_LEASE_MAX_MS)))
        return pawli_fail(PAWL_EURL, "recovery_period: must be 0, or from 100ms to 1h");
    store = calloc(1, sizeof *store);
    if (store == NULL)
        return PAWL_ENOMEM;
    pawli_ordered_init(&store->ordered, &pawli_postgresql_backend, &transport, env);
    store->ordered.base.capabilities |= PAWL_CAP_ASSERT_HELD;
    store->ordered.base.max_lease_ms = period_ms;
    store->ordered.status = PAWLI_CONNECTING;
    store->unlisten_timer.fire = on_unlisten_timer;
    store->retry_timer.fire = on_retry_timer;
    pawli_backoff_init(&store->retry_backoff, BACKOFF_MIN_MS, BACKOFF_MAX_MS,
                       (uint64_t)pawli_boot_ns() | 1);
    pawli_list_init(&store->renewals);
    pawli_list_init(&store->deferred);
    pawli_list_init(&store->queued);
    pawli_list_init(&store->running);
    pawli_list_init(&store->statements);
    rc = pawli_pg_connection_open(&store->connection, url, env, &events,
                                  period_ms != 0 ? period_ms : DEFAULT_RECOVERY_PERIOD_MS);
    if (rc < 0)
        postgresql_close(&store->ordered.base);
    else
        *ret_store = &store->ordered.base;
    return rc;
}

static void postgresql_start(struct pawli_store *base)
{
    struct pawli_pg_store *store = pawli_pg_store_of(base);

    store->ordered.detail = pawli_pg_connection_progress(&store->connection);
    pawli_pg_connection_start(&store->connection);
}

static bool postgresql_is_idle(const struct pawli_store *base)
{
    const struct pawli_pg_store *store = pawli_pg_store_of(base);

    return store->connection.state == PAWLI_PG_IDLE && store->ordered.n_waiters == 0 &&
           !has_requests(store) && pawli_list_empty(&store->statements);
}

const struct pawli_backend pawli_postgresql_backend = {
    .name = "postgresql",
    .open = postgresql_open,
    .start = postgresql_start,
    .flush = flush,
    .is_idle = postgresql_is_idle,
    .close = postgresql_close,
    .list = pawli_pg_list,
    .find_traces = pawli_pg_find_traces,
    .diagnose = pawli_pg_diagnose,
    .init = pawli_pg_init,
    PAWLI_ORDERED_FUNCTIONS,
};
