/* Inspect, force-release, list, diagnose and init for Redlock. Each runs the Redis backend's
 * operation on the nodes, and combines their results. */
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <pawl_admin.h>

#include "backend/admin.h"
#include "backend/backend.h"
#include "backend/redis/lock/store.h"
#include "backend/redis/node/node.h"
#include "backend/redis/protocol/keys.h"
#include "backend/redis/protocol/request.h"
#include "backend/redlock/quorum.h"
#include "core/lock_name.h"
#include "net/endpoint.h"
#include "net/loop.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "util/list.h"
#include "util/printable.h"
#include "util/text.h"
#include "util/timers.h"

/* ---- Inspect and force-release ---- */

struct node_request {
    struct pawli_request req;
    struct pawli_voter *voter;
    struct query_round *round;
};

struct query_round {
    struct pawli_quorum *quorum;
    struct pawli_query *query; /* NULL once the result has been reported */
    struct pawli_key *lock_key;
    struct pawli_key *gate_key; /* the helper lock whose queue has the waiters */
    size_t n_pending;
    struct pawli_timer timer;
    struct pawli_tally tally; /* counts the replies for lock_key only */
    struct {
        struct node_request lock, gate;
    } nodes[];
};

/* Identifies the holder in one node's reply. Other libraries' locks have no token, and all count as
 * the same holder. */
static uint64_t holder_of(const struct pawl_lock_info *info)
{
    if (info == NULL || info->holders_len == 0 || info->holders[0]->token == 0)
        return 0;
    return pawli_tally_holder(info->holders[0]->token, info->holders[0]->owner);
}

/* Moves the waiters of a Redlock from @gate, the helper lock for which they queue, to @info. The
 * gate's holder counts as the first waiter, unless it already holds the Redlock itself. */
static int take_waiters(struct pawl_lock_info *info, struct pawl_lock_info *gate)
{
    struct pawl_owner_info **waiters =
        reallocarray(info->waiters, PAWL_INFO_LIST_MAX, sizeof *waiters);

    if (waiters == NULL)
        return PAWL_ENOMEM;
    info->waiters = waiters;
    info->n_waiters += gate->n_waiters;
    if (strcmp(gate->holders[0]->owner, info->holders[0]->owner) != 0 &&
        info->waiters_len < PAWL_INFO_LIST_MAX) {
        struct pawl_owner_info *first = gate->holders[0];

        first->waiting_ms = first->held_ms;
        first->token = 0;
        waiters[info->waiters_len++] = first;
        info->n_waiters++;
        gate->holders[0] = NULL;
    }
    for (size_t i = 0; i < gate->waiters_len && info->waiters_len < PAWL_INFO_LIST_MAX; i++) {
        waiters[info->waiters_len++] = gate->waiters[i];
        gate->waiters[i] = NULL;
    }
    return 0;
}

/* Chooses the reply that describes @holder (see holder_of). While some nodes still have its hold,
 * the holder counts as released only if a majority says so. Callers take a released holder for the
 * record of a job's start, but on a minority it does not keep the job from starting again. */
static struct pawli_reply *choose_reply(struct query_round *round, uint64_t holder)
{
    struct pawli_reply *held = NULL, *released = NULL;
    size_t n_released = 0;

    for (size_t i = round->quorum->n_voters; i > 0; i--) {
        struct pawli_reply *reply = &round->nodes[i - 1].lock.req.reply;

        if (reply->info == NULL || holder_of(reply->info) != holder)
            continue;
        if (reply->info->holders[0]->count > 0) {
            held = reply;
        } else {
            released = reply;
            n_released++;
        }
    }
    return held == NULL || n_released >= round->quorum->majority ? released : held;
}

static int take_info(struct query_round *round)
{
    struct pawli_outcome holder = pawli_tally_most_common(&round->tally, 0);
    struct pawli_reply *lock = choose_reply(round, holder.value);

    lock->info->unconfirmed = holder.votes < round->quorum->majority;
    for (size_t i = 0; i < round->quorum->n_voters; i++) {
        struct pawl_lock_info *gate = round->nodes[i].gate.req.reply.info;

        if (gate != NULL && take_waiters(lock->info, gate) < 0)
            return PAWL_ENOMEM;
    }
    round->query->info = lock->info;
    lock->info = NULL;
    return 0;
}

static void report_query(struct pawli_timer *timer)
{
    struct query_round *round = PAWLI_CONTAINER(timer, struct query_round, timer);
    const struct pawli_quorum *quorum = round->quorum;
    const struct pawli_tally *tally = &round->tally;
    struct pawli_query *query = round->query;
    size_t n_unknown = quorum->n_voters - tally->n_replies + tally->n_errors;
    int result = PAWL_ENOTLOCKED;

    /* A lock counts as held if the nodes that did not reply could complete its majority. */
    if (pawli_quorum_blocked_by(quorum, n_unknown))
        result = tally->error;
    else if (pawli_tally_most_common(tally, 0).votes + n_unknown >= quorum->majority)
        result = query->kind == PAWLI_QUERY_REVOKE ? 0 : take_info(round);
    else if (pawli_tally_count(tally, PAWL_ENOTHELD) + n_unknown >= quorum->majority)
        result = PAWL_ENOTHELD;
    round->query = NULL;
    query->done(query, result, result == tally->error ? tally->detail : NULL);
}

static void free_round(struct query_round *round)
{
    for (size_t i = 0; i < round->quorum->n_voters; i++) {
        pawl_lock_info_free(round->nodes[i].lock.req.reply.info);
        pawl_lock_info_free(round->nodes[i].gate.req.reply.info);
    }
    free(round->lock_key);
    free(round->gate_key);
    free(round);
}

/* Handles one node's reply to an inspection or a force-release. Only replies about the lock itself
 * decide the result. An error about the gate (the waiters' queue) just leaves those waiters
 * unlisted. */
static void on_reply(struct pawli_request *req)
{
    const struct node_request *request = PAWLI_CONTAINER(req, struct node_request, req);
    struct query_round *round = request->round;
    struct pawli_loop *loop = round->quorum->loop;

    pawli_redis_request_done(request->voter->store, req);
    if (pawli_narrow_inspection(req)) {
        pawli_redis_send(request->voter->store, req);
        return;
    }
    if (req->key == round->lock_key &&
        pawli_tally_add(&round->tally, request->voter, req->reply.code, holder_of(req->reply.info),
                        req->reply.detail))
        pawli_loop_timer_set(loop, &round->timer, pawli_boot_ns() + PAWLI_STRAGGLER_NS);
    if (--round->n_pending > 0)
        return;
    pawli_loop_timer_clear(loop, &round->timer);
    if (round->query != NULL)
        report_query(&round->timer);
    free_round(round);
}

static void send_request(struct query_round *round, struct node_request *request, size_t node,
                         const struct pawli_key *key)
{
    const struct pawli_query *query = round->query;
    enum pawli_op op = query->kind == PAWLI_QUERY_REVOKE ? PAWLI_OP_FORCE : PAWLI_OP_INSPECT;

    /* The waiters of a Redlock queue for its gate, so only the gate needs a search for queues. */
    request->req = (struct pawli_request){ .op = op,
                                           .own_prefix_only = key == round->lock_key,
                                           .holders_only = query->kind == PAWLI_QUERY_HOLDERS,
                                           .key = key,
                                           .force = { query->token, query->flags },
                                           .done = on_reply };
    request->voter = &round->quorum->voters[node];
    request->round = round;
    round->n_pending++;
    pawli_redis_send(request->voter->store, &request->req);
}

int pawli_redlock_query(struct pawli_store *store, struct pawli_query *query)
{
    struct pawli_quorum *quorum = pawli_quorum_of(store);
    struct query_round *round = calloc(1, sizeof *round + quorum->n_voters * sizeof *round->nodes);
    struct pawli_name *gate_name;

    if (round == NULL)
        return PAWL_ENOMEM;
    *round = (struct query_round){ .quorum = quorum, .query = query, .timer.fire = report_query };
    gate_name = pawli_gate_name(query->name);
    round->lock_key = pawli_key_from_name(query->name);
    round->gate_key = gate_name != NULL ? pawli_key_from_name(gate_name) : NULL;
    pawli_name_unref(gate_name);
    if (round->lock_key == NULL || round->gate_key == NULL) {
        free_round(round);
        return PAWL_ENOMEM;
    }
    for (size_t i = 0; i < quorum->n_voters; i++) {
        if (query->kind == PAWLI_QUERY_INSPECT)
            send_request(round, &round->nodes[i].gate, i, round->gate_key);
        send_request(round, &round->nodes[i].lock, i, round->lock_key);
    }
    return 0;
}

/* ---- Blocking functions ---- */

/* The state of the store, copied for the caller's thread. */
struct snapshot {
    struct pawli_job job;
    struct pawli_admin *admin;
    size_t n_nodes; /* 0 after an error */
    size_t majority;
    bool has_recovery;
    struct {
        struct pawli_admin admin; /* runs jobs on this node's store */
        bool is_up;
        bool has_failed; /* the diagnosis has found that the node grants no locks */
        const char *rejected;
        struct pawli_endpoint endpoint;
    } nodes[PAWLI_QUORUM_MAX];
};

static void copy_state(struct pawli_job *job, struct pawli_store *store)
{
    struct snapshot *s = PAWLI_CONTAINER(job, struct snapshot, job);
    const struct pawli_quorum *quorum = pawli_quorum_of(store);

    s->n_nodes = quorum->n_voters;
    s->majority = quorum->majority;
    s->has_recovery = store->max_lease_ms > 0;
    for (size_t i = 0; i < quorum->n_voters; i++) {
        s->nodes[i].admin = *s->admin;
        s->nodes[i].admin.store = &quorum->voters[i].store->base;
        s->nodes[i].is_up = pawli_node_is_up(pawli_voter_node(&quorum->voters[i]));
        s->nodes[i].rejected = quorum->voters[i].rejected;
        s->nodes[i].endpoint =
            pawli_node_conn(pawli_voter_node(&quorum->voters[i]))->dialer.endpoint;
    }
    job->finish(job, 0, NULL);
}

static int node_error(struct snapshot *s, size_t node, int error)
{
    (void)snprintf(s->admin->detail, sizeof s->admin->detail, "node %u: %.235s", (unsigned)node + 1,
                   s->nodes[node].admin.detail);
    return error;
}

/* Lists the locks by scanning a majority of the nodes. That is enough, because a held lock is on a
 * majority, and any two majorities share a node. */
int pawli_redlock_list(struct pawli_admin *admin, struct pawli_scan *scan)
{
    struct snapshot s = { .job.start = copy_state, .admin = admin };
    int error = admin->run(admin, &s.job);
    size_t n_scanned = 0, n_failed = 0;

    /* Scan the connected nodes first, and the disconnected ones only if still needed, because each
     * of those can cost a timeout. The loop therefore passes over the nodes twice, and each pass
     * skips the nodes of the other kind. */
    for (size_t i = 0; i < 2 * s.n_nodes; i++) {
        bool is_connected_pass = i < s.n_nodes;
        size_t node = is_connected_pass ? i : i - s.n_nodes;
        int rc;

        if (s.nodes[node].is_up != is_connected_pass)
            continue;
        rc = pawli_redis_backend.list(&s.nodes[node].admin, scan);
        /* A node that fails leaves a message in its detail. An error without one arose in this
         * process, normally in the callback scan->add, so another node would not help. */
        if (rc < 0 && s.nodes[node].admin.detail[0] == '\0')
            return rc;
        if (rc == 0 && ++n_scanned == s.majority)
            return 0;
        /* A node that is down must not hide that the other nodes deny the scan. */
        if (rc < 0 && error != PAWL_ENOPERM)
            error = node_error(&s, node, rc);
        if (rc < 0 && ++n_failed > s.n_nodes - s.majority)
            break; /* too few nodes are left for a majority */
    }
    return error;
}

/* Returns whether a finding about one node means that this node grants no locks. The other failed
 * checks report settings with which a node grants locks unsafely. */
static bool stops_node(const struct pawl_finding *finding)
{
    return finding->severity == PAWL_SEVERITY_FAIL &&
           !pawli_text_is_one_of(finding->id, "aof appendfsync eviction primaries recovery");
}

/* Turns the failures of single nodes into warnings. Call it while a majority grants locks, because
 * only redundancy is then lost. */
static void tolerate_failed_nodes(struct pawl_report *report)
{
    report->worst = PAWL_SEVERITY_OK;
    for (size_t i = 0; i < report->n_findings; i++) {
        if (stops_node(report->findings[i]))
            report->findings[i]->severity = PAWL_SEVERITY_WARN;
        report->worst = MAX(report->worst, report->findings[i]->severity);
    }
}

static size_t count_usable_nodes(const struct snapshot *s)
{
    size_t n = 0;

    for (size_t i = 0; i < s->n_nodes; i++)
        n += s->nodes[i].is_up && !s->nodes[i].has_failed && s->nodes[i].rejected == NULL;
    return n;
}

static void report_quorum(const struct snapshot *s, struct pawli_report *report)
{
    enum pawl_severity severity = PAWL_SEVERITY_OK;
    size_t n_up = 0;

    report->server[0] = '\0';
    for (size_t i = 0; i < s->n_nodes; i++) {
        if (s->nodes[i].rejected != NULL)
            pawli_report_add(report, PAWL_SEVERITY_FAIL, "independence", NULL,
                             N_("node %s is not independent: %s"), PAWLI_DECIMAL(i + 1),
                             s->nodes[i].rejected);
        else if (s->nodes[i].is_up)
            n_up++;
    }
    if (n_up < s->n_nodes)
        severity = n_up < s->majority ? PAWL_SEVERITY_FAIL : PAWL_SEVERITY_WARN;
    pawli_report_add(report, severity, "quorum", NULL,
                     N_("%s of %s nodes are connected, and a lock needs %s"), PAWLI_DECIMAL(n_up),
                     PAWLI_DECIMAL(s->n_nodes), PAWLI_DECIMAL(s->majority));
    if (s->n_nodes % 2 == 0)
        pawli_report_add(report, PAWL_SEVERITY_WARN, "node-count", N_("use an odd number of nodes"),
                         N_("%s nodes survive no more failures than %s"), PAWLI_DECIMAL(s->n_nodes),
                         PAWLI_DECIMAL(s->n_nodes - 1));
    if (s->has_recovery)
        pawli_report_add(
            report, PAWL_SEVERITY_OK, "guarantee", NULL,
            N_("locks stay exclusive if a minority of the nodes crashes, pauses, is partitioned or restarts empty"));
    else
        pawli_report_add(
            report, PAWL_SEVERITY_WARN, "guarantee", NULL,
            N_("recovery_period is off: one node that restarts empty can cause a double grant"));
}

static void report_shared_host(const struct snapshot *s, struct pawli_report *report)
{
    for (size_t i = 0; i < s->n_nodes; i++) {
        for (size_t j = 0; j < i; j++) {
            if (strcasecmp(s->nodes[i].endpoint.host, s->nodes[j].endpoint.host) != 0)
                continue;
            pawli_report_add(report, PAWL_SEVERITY_WARN, "same-host",
                             N_("run each node on a machine of its own"),
                             N_("nodes %s and %s have the same host, so they can fail together"),
                             PAWLI_DECIMAL(j + 1), PAWLI_DECIMAL(i + 1));
            return;
        }
    }
}

/* Reports no refusal as soon as a majority of the nodes grants locks. It skips the disconnected
 * nodes, because each of those can cost a timeout. */
static int find_refusals(struct snapshot *s, struct pawli_report *report)
{
    size_t n_granting = 0;

    for (size_t i = 0; i < s->n_nodes && n_granting < s->majority; i++) {
        size_t n_before = report->result.n_findings;

        if (!s->nodes[i].is_up || s->nodes[i].rejected != NULL)
            continue;
        (void)pawli_redis_backend.diagnose(&s->nodes[i].admin, report);
        n_granting += report->result.n_findings == n_before;
    }
    if (n_granting >= s->majority)
        pawli_report_clear(&report->result);
    else
        report_quorum(s, report);
    return 0;
}

int pawli_redlock_diagnose(struct pawli_admin *admin, struct pawli_report *report)
{
    struct snapshot s = { .job.start = copy_state, .admin = admin };
    int rc = admin->run(admin, &s.job);
    bool checked_any = false;

    if (rc == 0 && pawli_report_wants_refusals(report))
        return find_refusals(&s, report);
    for (size_t i = 0; i < s.n_nodes; i++) {
        size_t n_before = report->result.n_findings;

        rc = pawli_redis_backend.diagnose(&s.nodes[i].admin, report);
        for (size_t j = n_before; j < report->result.n_findings; j++)
            s.nodes[i].has_failed |= stops_node(report->result.findings[j]);
        checked_any |= rc == 0;
        if (rc < 0)
            rc = node_error(&s, i, rc);
    }
    if (!checked_any)
        return rc;
    rc = admin->run(admin, &s.job); /* every node has now tried to connect */
    if (count_usable_nodes(&s) >= s.majority)
        tolerate_failed_nodes(&report->result);
    report_quorum(&s, report);
    if ((report->flags & PAWL_DIAGNOSE_PRODUCTION) != 0)
        report_shared_host(&s, report);
    return rc;
}

/* Initializes every node that it can reach, and fails unless that is all of them. */
int pawli_redlock_init(struct pawli_admin *admin, uint64_t token_offset, unsigned flags)
{
    struct snapshot s = { .job.start = copy_state, .admin = admin };
    int error = admin->run(admin, &s.job);

    for (size_t i = 0; i < s.n_nodes; i++) {
        int rc = pawli_redis_backend.init(&s.nodes[i].admin, token_offset, flags);

        if (rc < 0)
            error = node_error(&s, i, rc);
    }
    return error;
}
