/* Runs the Redis backend's operations on every node and combines their results. */
#include "backend/redlock/admin.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "backend/redlock/gate.h"
#include "backend/report.h"

/* ---- Inspect and force-release ---- */

struct node_query {
    struct pawli_query lock;
    struct pawli_query gate; /* finds the waiters */
    struct query_round *round;
};

struct query_round {
    struct pawli_quorum *quorum;
    struct pawli_query *query; /* NULL once it has its result */
    size_t refs;
    struct pawli_timer timer;
    struct pawli_tally tally;
    struct node_query nodes[];
};

static uint64_t token_of(const struct pawl_lock_info *info)
{
    return info != NULL && info->holders_len > 0 ? info->holders[0]->token : 0;
}

/* Moves the gate's holder, unless it has the lock already, and the gate's queue to info. */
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

static int take_info(struct query_round *round)
{
    uint64_t token = pawli_tally_most_common(&round->tally, 0).value;
    struct node_query *node = round->nodes;

    while (node->lock.info == NULL || token_of(node->lock.info) != token)
        node++;
    for (size_t i = 0; i < round->quorum->n_voters; i++)
        if (round->nodes[i].gate.info != NULL &&
            take_waiters(node->lock.info, round->nodes[i].gate.info) < 0)
            return PAWL_ENOMEM;
    round->query->info = node->lock.info;
    node->lock.info = NULL;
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
        result = query->kind == PAWLI_QUERY_INSPECT ? take_info(round) : 0;
    else if (pawli_tally_count(tally, PAWL_ENOTHELD) + n_unknown >= quorum->majority)
        result = PAWL_ENOTHELD;
    round->query = NULL;
    query->done(query, result, result == tally->error ? tally->detail : NULL);
}

static void round_unref(struct query_round *round)
{
    if (--round->refs > 0)
        return;
    pawli_loop_timer_clear(round->quorum->loop, &round->timer);
    if (round->query != NULL)
        report_query(&round->timer);
    for (size_t i = 0; i < round->quorum->n_voters; i++) {
        pawl_lock_info_free(round->nodes[i].lock.info);
        pawl_lock_info_free(round->nodes[i].gate.info);
    }
    pawli_name_unref(round->nodes[0].lock.name);
    pawli_name_unref(round->nodes[0].gate.name);
    free(round);
}

static void on_gate_reply(struct pawli_query *query, int result, const char *detail)
{
    (void)result; /* the list of waiters is advisory, like the gate */
    (void)detail;
    round_unref(PAWLI_CONTAINER(query, struct node_query, gate)->round);
}

static void on_lock_reply(struct pawli_query *query, int result, const char *detail)
{
    struct node_query *node = PAWLI_CONTAINER(query, struct node_query, lock);
    struct query_round *round = node->round;
    struct pawli_quorum *quorum = round->quorum;

    if (pawli_tally_add(&round->tally, &quorum->voters[node - round->nodes], result,
                        token_of(query->info), detail))
        pawli_loop_timer_set(quorum->loop, &round->timer,
                             pawli_loop_now_ns(quorum->loop) + PAWLI_STRAGGLER_NS);
    round_unref(round);
}

int pawli_redlock_query(struct pawli_store *store, struct pawli_query *query)
{
    struct pawli_quorum *quorum = pawli_quorum_of(store);
    struct query_round *round = calloc(1, sizeof *round + quorum->n_voters * sizeof *round->nodes);
    struct pawli_name *gate_name = pawli_gate_name(query->name);
    int rc = 0;

    if (round == NULL || gate_name == NULL) {
        pawli_name_unref(gate_name);
        free(round);
        return PAWL_ENOMEM;
    }
    round->quorum = quorum;
    round->refs = 1;
    round->timer.fire = report_query;
    (void)pawli_name_ref(query->name);
    for (size_t i = 0; i < quorum->n_voters; i++) {
        struct pawli_store *node_store = &quorum->voters[i].store->base;
        struct node_query *node = &round->nodes[i];

        *node = (struct node_query){ *query, { .name = gate_name, .done = on_gate_reply }, round };
        node->lock.done = on_lock_reply;
        if (query->kind == PAWLI_QUERY_INSPECT &&
            pawli_redis_backend.query(node_store, &node->gate) == 0)
            round->refs++;
        round->refs++;
        rc = pawli_redis_backend.query(node_store, &node->lock);
        if (rc < 0)
            on_lock_reply(&node->lock, rc, NULL);
    }
    if (round->refs > 1) {
        round->query = query;
        rc = 0;
    }
    round_unref(round);
    return rc;
}

/* ---- Blocking functions ---- */

/* Runs the jobs of the Redis backend on one node's store. */
struct node_admin {
    struct pawli_admin base;
    struct pawli_admin *parent;
    struct pawli_job job;
    struct pawli_job *node_job;
    size_t index;

    /* Copied from the store by each job. */
    size_t n_voters;
    size_t majority;
    bool has_recovery;
    bool is_up[PAWLI_QUORUM_MAX];
    const char *rejected[PAWLI_QUORUM_MAX];
};

static void finish_node_job(struct pawli_job *node_job, int result, const char *detail)
{
    struct pawli_job *job = node_job->finish_arg;

    job->finish(job, result, detail);
}

static void start_node_job(struct pawli_job *job, struct pawli_store *store)
{
    struct node_admin *admin = PAWLI_CONTAINER(job, struct node_admin, job);
    const struct pawli_quorum *quorum = pawli_quorum_of(store);

    admin->n_voters = quorum->n_voters;
    admin->majority = quorum->majority;
    admin->has_recovery = store->max_lease_ms > 0;
    for (size_t i = 0; i < quorum->n_voters; i++) {
        admin->is_up[i] = pawli_node_is_up(pawli_voter_node(&quorum->voters[i]));
        admin->rejected[i] = quorum->voters[i].rejected;
    }
    if (admin->node_job == NULL) {
        job->finish(job, 0, NULL);
        return;
    }
    admin->node_job->finish = finish_node_job;
    admin->node_job->finish_arg = job;
    admin->node_job->start(admin->node_job, &quorum->voters[admin->index].store->base);
}

static int run_node_job(struct pawli_admin *base, struct pawli_job *job)
{
    struct node_admin *admin = PAWLI_CONTAINER(base, struct node_admin, base);
    int rc;

    admin->node_job = job;
    rc = admin->parent->run(admin->parent, &admin->job);
    if (rc < 0)
        memcpy(base->detail, admin->parent->detail, sizeof base->detail);
    return rc;
}

static int node_admin_init(struct node_admin *admin, struct pawli_admin *parent)
{
    *admin = (struct node_admin){ .base = { .options = parent->options, .run = run_node_job },
                                  .parent = parent,
                                  .job.start = start_node_job };
    return run_node_job(&admin->base, NULL);
}

static int node_error(struct node_admin *admin, int error)
{
    (void)snprintf(admin->parent->detail, sizeof admin->parent->detail, "node %u: %.235s",
                   (unsigned)admin->index + 1, admin->base.detail);
    return error;
}

/* Every held lock is on at least one node of any majority. */
int pawli_redlock_list(struct pawli_admin *admin, struct pawli_scan *scan)
{
    struct node_admin node;
    bool tried[PAWLI_QUORUM_MAX] = { false };
    size_t n_scanned = 0;
    int error = node_admin_init(&node, admin);

    /* The first pass skips disconnected nodes, because each could take a timeout. */
    for (size_t i = 0; i < 2 * node.n_voters; i++) {
        int rc;

        node.index = i % node.n_voters;
        if (tried[node.index] || (i < node.n_voters && !node.is_up[i]))
            continue;
        tried[node.index] = true;
        node.base.detail[0] = '\0';
        rc = pawli_redis_backend.list(&node.base, scan);
        if (rc < 0 && node.base.detail[0] == '\0')
            return rc; /* from scan->add, not from the node */
        if (rc < 0)
            error = node_error(&node, rc);
        else if (++n_scanned == node.majority)
            return 0;
    }
    return error;
}

static void report_quorum(const struct node_admin *node, struct pawli_report *report)
{
    enum pawl_severity severity = PAWL_SEVERITY_OK;
    size_t n_up = 0;

    report->server[0] = '\0';
    for (size_t i = 0; i < node->n_voters; i++) {
        if (node->rejected[i] != NULL)
            pawli_report_add(report, PAWL_SEVERITY_FAIL, "independence", NULL,
                             N_("node %s is not independent: %s"), PAWLI_NUMBER((long long)i + 1),
                             node->rejected[i]);
        else if (node->is_up[i])
            n_up++;
    }
    if (n_up < node->n_voters)
        severity = n_up < node->majority ? PAWL_SEVERITY_FAIL : PAWL_SEVERITY_WARN;
    pawli_report_add(report, severity, "quorum", NULL,
                     N_("%s of %s nodes are connected, and a lock needs %s"),
                     PAWLI_NUMBER((long long)n_up), PAWLI_NUMBER((long long)node->n_voters),
                     PAWLI_NUMBER((long long)node->majority));
    if (node->n_voters % 2 == 0)
        pawli_report_add(report, PAWL_SEVERITY_WARN, "node-count", N_("use an odd number of nodes"),
                         N_("%s nodes survive no more failures than %s"),
                         PAWLI_NUMBER((long long)node->n_voters),
                         PAWLI_NUMBER((long long)node->n_voters - 1));
    if (node->has_recovery)
        pawli_report_add(
            report, PAWL_SEVERITY_OK, "guarantee", NULL,
            N_("locks stay exclusive if a minority of the nodes crashes, pauses, is partitioned or restarts empty"));
    else
        pawli_report_add(
            report, PAWL_SEVERITY_WARN, "guarantee", NULL,
            N_("recovery_period is off: one node that restarts empty can cause a double grant"));
}

int pawli_redlock_diagnose(struct pawli_admin *admin, struct pawli_report *report)
{
    struct node_admin node;
    bool checked_any = false;
    int rc = node_admin_init(&node, admin);

    for (; node.index < node.n_voters; node.index++) {
        rc = pawli_redis_backend.diagnose(&node.base, report);
        checked_any |= rc == 0;
        if (rc < 0)
            rc = node_error(&node, rc);
    }
    if (!checked_any)
        return rc;
    rc = run_node_job(&node.base, NULL);
    report_quorum(&node, report);
    return rc;
}

/* Initializes every node that it can reach, and fails unless that is all of them. */
int pawli_redlock_init(struct pawli_admin *admin, uint64_t token_offset, unsigned flags)
{
    struct node_admin node;
    int error = node_admin_init(&node, admin);

    for (; node.index < node.n_voters; node.index++) {
        int rc = pawli_redis_backend.init(&node.base, token_offset, flags);

        if (rc < 0)
            error = node_error(&node, rc);
    }
    return error;
}
