/* Administration of a whole store: listing, initialization and diagnosis. Each runs a blocking
 * backend function on the caller's thread. */
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <pawl.h>
#include <pawl_admin.h>

#include "backend/admin.h"
#include "backend/backend.h"
#include "backend/url.h"
#include "core/lock_name.h"
#include "core/result.h"
#include "engine/client.h"
#include "engine/context.h"
#include "engine/operation.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "util/list.h"

#define BATCH_SIZE 256 /* How many locks pawl_list() inspects concurrently. */

struct job_call {
    struct pawli_operation op;
    struct pawli_job *job;
    struct pawli_store *store;
};

struct inspection {
    struct pawli_query query;
    struct listing *listing;
};

struct listing {
    struct pawli_admin admin;
    struct pawli_scan scan;
    struct pawli_job job;
    struct pawl_lock_list *list;
    size_t capacity; /* of list->locks */
    struct inspection batch[BATCH_SIZE];
    size_t batch_len;
    size_t n_pending;
    bool scanning; /* The pattern has wildcards or escapes, so the store must be scanned. */
    int error;     /* The first error in the batch. */
    char detail[PAWLI_DETAIL_LEN];
};

static void finish_job(struct pawli_job *job, int result, const char *detail)
{
    pawli_operation_end(job->finish_arg, result, detail);
}

static int start_job(struct pawli_operation *op)
{
    struct job_call *call = PAWLI_CONTAINER(op, struct job_call, op);

    call->job->start(call->job, call->store != NULL ? call->store : op->client->store);
    return 0;
}

static int run_job(struct pawli_admin *admin, struct pawli_job *job)
{
    struct job_call *call = pawli_operation_new(admin->client, sizeof *call, start_job, NULL);
    int rc = PAWL_ENOMEM;

    if (call != NULL) {
        call->job = job;
        call->store = admin->store;
        job->finish = finish_job;
        job->finish_arg = &call->op;
        rc = pawli_operation_run(&call->op, PAWLI_NEVER);
    }
    if (rc < 0)
        (void)snprintf(admin->detail, sizeof admin->detail, "%s", pawl_error_detail());
    return rc;
}

static int check_arguments(struct pawl_client *client, unsigned flags, unsigned valid_flags,
                           const void *ret)
{
    if (ret == NULL)
        return pawli_fail(PAWL_EINVAL, "the output pointer is NULL");
    if ((flags & ~valid_flags) != 0)
        return pawli_fail(PAWL_EINVAL, "flags=%#x: the valid bits are %#x", flags, valid_flags);
    return pawli_client_check(client);
}

/* Begins an administrative call, waiting for a new client to connect. Takes a reference, which
 * keeps the client's options valid if another thread closes the client. admin_end() drops it. */
static struct pawli_admin admin_begin(struct pawl_client *client)
{
    pawli_client_await_start(pawli_client_ref(client));
    return (struct pawli_admin){ .client = client, .options = &client->opts, .run = run_job };
}

static int admin_end(struct pawli_admin *admin, int rc)
{
    pawli_client_unref(admin->client);
    return rc < 0 ? pawli_fail_text(rc, rc == PAWL_ENOMEM ? pawl_strerror(rc) : admin->detail) : 0;
}

static void on_inspected(struct pawli_query *query, int result, const char *detail)
{
    struct listing *listing = PAWLI_CONTAINER(query, struct inspection, query)->listing;

    /* PAWL_EVERSION means either that the server is too old, or that a newer pawl wrote this lock.
     * An old server would have failed the scan already, so skip this one lock instead of failing
     * the whole list. */
    if (result == PAWL_EVERSION && listing->scanning) {
        listing->list->n_unreadable++;
    } else if (pawli_is_error(result) && result != PAWL_EWRONGTYPE && result != PAWL_ENAME &&
               listing->error == 0) {
        listing->error = result;
        (void)snprintf(listing->detail, sizeof listing->detail, "%s",
                       detail != NULL ? detail : pawl_strerror(result));
    }
    if (--listing->n_pending == 0)
        listing->job.finish(&listing->job, listing->error, listing->detail);
}

static void start_batch(struct pawli_job *job, struct pawli_store *store)
{
    struct listing *listing = PAWLI_CONTAINER(job, struct listing, job);

    listing->n_pending = listing->batch_len;
    /* Copy the length before the loop. The last completed query wakes the calling thread, which may
     * free the listing before the loop tests its condition again. */
    for (size_t i = 0, n = listing->batch_len; i < n; i++) {
        int rc = store->backend->query(store, &listing->batch[i].query);

        if (rc < 0)
            on_inspected(&listing->batch[i].query, rc, NULL);
    }
}

/* Returns whether pawl_list() includes this key. Of the keys that may be application data, only
 * strings are listed, and only on request. A hash that merely resembles a lock is left out, because
 * the list would reveal its contents. */
static bool is_listed(const struct pawl_lock_info *info, unsigned flags)
{
    return info->kind != PAWL_KIND_AMBIGUOUS ||
           ((flags & PAWL_LIST_AMBIGUOUS) != 0 && strcmp(info->layout, "string") == 0);
}

static int add_info(struct pawli_scan *scan, struct pawl_lock_info *info)
{
    struct listing *listing = PAWLI_CONTAINER(scan, struct listing, scan);
    struct pawl_lock_list *list = listing->list;

    if (list->n_locks == listing->capacity) {
        size_t capacity = MAX(2 * listing->capacity, 16);
        struct pawl_lock_info **grown = reallocarray(list->locks, capacity, sizeof *grown);

        if (grown == NULL) {
            pawl_lock_info_free(info);
            return PAWL_ENOMEM;
        }
        list->locks = grown;
        listing->capacity = capacity;
    }
    list->locks[list->n_locks++] = info;
    return 0;
}

/* Queries the store for the collected names, and appends those that are locks to the result of
 * pawl_list(). If @rc is already an error, only frees the names. */
static int flush_batch(struct listing *listing, int rc)
{
    if (rc == 0 && listing->batch_len > 0)
        rc = run_job(&listing->admin, &listing->job);
    while (listing->batch_len > 0) {
        struct pawli_query *query = &listing->batch[--listing->batch_len].query;

        if (rc == 0 && query->info != NULL && is_listed(query->info, listing->scan.flags))
            rc = add_info(&listing->scan, query->info);
        else
            pawl_lock_info_free(query->info);
        pawli_name_unref(query->name);
    }
    return rc;
}

static int add_query(struct pawli_scan *scan, const char *name, size_t len, bool expects_no_waiters)
{
    struct listing *listing = PAWLI_CONTAINER(scan, struct listing, scan);
    struct inspection next = { { .kind = PAWLI_QUERY_INSPECT, .done = on_inspected }, listing };
    int rc = pawli_name_new(listing->admin.client->opts.prefix, name, len, &next.query.name);

    if (rc < 0)
        return rc == PAWL_ENAME ? 0 : rc; /* A key with an invalid name is not a lock. */
    next.query.expects_no_waiters = expects_no_waiters;
    listing->batch[listing->batch_len++] = next;
    return listing->batch_len == BATCH_SIZE ? flush_batch(listing, 0) : 0;
}

static int add_name(struct pawli_scan *scan, const char *name, size_t len)
{
    return add_query(scan, name, len, false);
}

static int add_name_without_waiters(struct pawli_scan *scan, const char *name, size_t len)
{
    return add_query(scan, name, len, true);
}

static int compare_names(const void *a, const void *b)
{
    const struct pawl_lock_info *x = *(struct pawl_lock_info *const *)a;
    const struct pawl_lock_info *y = *(struct pawl_lock_info *const *)b;
    int order = memcmp(x->name, y->name, x->name_len < y->name_len ? x->name_len : y->name_len);

    return order != 0 ? order : (int)x->name_len - (int)y->name_len;
}

static void sort_and_deduplicate(struct pawl_lock_list *list)
{
    size_t n = 1;

    if (list->n_locks == 0)
        return;
    qsort(list->locks, list->n_locks, sizeof *list->locks, compare_names);
    for (size_t i = 1; i < list->n_locks; i++) {
        if (compare_names(&list->locks[n - 1], &list->locks[i]) == 0)
            pawl_lock_info_free(list->locks[i]);
        else
            list->locks[n++] = list->locks[i];
    }
    list->n_locks = n;
}

/* Sets list->traces. A search that ends early proves nothing, unless it has found a trace. */
static int find_traces(struct listing *listing)
{
    const struct pawli_backend *backend = listing->admin.client->backend;
    struct pawli_scan scan = { .max_keys = listing->scan.max_keys, .traces = PAWL_TRACES_NONE };
    int rc;

    if (backend->find_traces == NULL)
        return 0;
    rc = backend->find_traces(&listing->admin, &scan);
    if (rc == PAWL_ENOPERM) /* a user who may not scan can still list one lock by its name */
        return 0;
    if (scan.traces != PAWL_TRACES_NONE || !(scan.truncated || scan.may_miss_shards))
        listing->list->traces = scan.traces;
    return rc;
}

int pawl_list(struct pawl_client *client, const char *pattern, unsigned flags, size_t max_keys,
              struct pawl_lock_list **ret_list)
{
    struct listing *listing;
    int rc = check_arguments(client, flags, PAWL_LIST_AMBIGUOUS | PAWL_LIST_TRACES, ret_list);

    if (rc < 0)
        return rc;
    listing = calloc(1, sizeof *listing);
    if (listing == NULL || (listing->list = calloc(1, sizeof *listing->list)) == NULL) {
        free(listing);
        return pawli_fail(PAWL_ENOMEM, "no memory for the list");
    }
    listing->admin = admin_begin(client);
    listing->job.start = start_batch;
    listing->scan.pattern = pattern == NULL ? "*" : pattern;
    listing->scan.flags = flags;
    listing->scan.max_keys = max_keys == 0 ? SIZE_MAX : max_keys;
    listing->scan.add = add_name;
    listing->scan.add_without_waiters = add_name_without_waiters;
    listing->scan.add_info = add_info;
    listing->scanning = strpbrk(listing->scan.pattern, "*?[\\") != NULL;
    if (!listing->scanning)
        rc = add_name(&listing->scan, listing->scan.pattern, strlen(listing->scan.pattern));
    else
        rc = client->backend->list(&listing->admin, &listing->scan);
    rc = flush_batch(listing, rc);
    if (rc == 0 && listing->list->n_locks == 0 && (flags & PAWL_LIST_TRACES) != 0)
        rc = find_traces(listing);
    rc = pawli_read_result(admin_end(&listing->admin, rc));
    if (rc == 0) {
        sort_and_deduplicate(listing->list);
        listing->list->truncated = listing->scan.truncated || listing->scan.may_miss_shards;
        listing->list->may_miss_shards = listing->scan.may_miss_shards;
        *ret_list = listing->list;
    } else {
        pawl_lock_list_free(listing->list);
    }
    free(listing);
    return rc;
}

void pawl_lock_list_free(struct pawl_lock_list *list)
{
    if (list == NULL)
        return;
    for (size_t i = 0; i < list->n_locks; i++)
        pawl_lock_info_free(list->locks[i]);
    free(list->locks);
    free(list);
}

int pawl_store_init(struct pawl_client *client, uint64_t token_offset, unsigned flags)
{
    struct pawli_admin admin;
    int rc = pawli_client_check(client);

    if (rc < 0)
        return rc;
    if ((flags & ~PAWL_INIT_FORCE) != 0)
        return pawli_fail(PAWL_EINVAL, "flags=%#x: only the force flag is valid", flags);
    if (token_offset > PAWL_TOKEN_OFFSET_MAX)
        return pawli_fail(PAWL_ERANGE, "token offset %llu: must be at most 2^52",
                          (unsigned long long)token_offset);
    if (client->backend->init == NULL)
        return pawli_fail(PAWL_ENOTSUP, "%s cannot be initialized", client->backend->name);
    admin = admin_begin(client);
    return admin_end(&admin, client->backend->init(&admin, token_offset, flags));
}

static void check_encryption(const struct pawl_client *client, struct pawli_report *report)
{
    const char *fix = N_("use a TLS URL with certificate verification, or a TLS tunnel");

    report->server[0] = '\0';
    if (!client->uses_tls && !client->is_local)
        pawli_report_add(report, PAWL_SEVERITY_WARN, "tls", fix,
                         N_("the connection is not encrypted: passwords are sent in clear text"));
    if (client->uses_tls && (client->opts.flags & PAWL_TLS_INSECURE) != 0)
        pawli_report_add(report, PAWL_SEVERITY_WARN, "tls", fix,
                         N_("the server certificate is not verified"));
}

int pawl_diagnose(struct pawl_client *client, unsigned flags, struct pawl_report **ret_report)
{
    struct pawli_report *report;
    struct pawli_admin admin;
    int rc = check_arguments(client, flags,
                             PAWL_DIAGNOSE_READ_ONLY | PAWL_DIAGNOSE_PRODUCTION |
                                 PAWL_DIAGNOSE_HISTORY | PAWL_DIAGNOSE_REFUSALS,
                             ret_report);

    if (rc < 0)
        return rc;
    report = calloc(1, sizeof *report);
    if (report == NULL)
        return pawli_fail(PAWL_ENOMEM, "no memory for the report");
    if ((flags & PAWL_DIAGNOSE_REFUSALS) != 0)
        flags = PAWL_DIAGNOSE_REFUSALS | PAWL_DIAGNOSE_READ_ONLY;
    report->flags = flags;
    report->has_login = pawli_login_has_secret(&client->opts) || client->opts.cert_file != NULL;
    admin = admin_begin(client);
    rc = client->backend->diagnose(&admin, report);
    if ((flags & PAWL_DIAGNOSE_PRODUCTION) != 0)
        check_encryption(client, report);
    rc = pawli_read_result(admin_end(&admin, report->out_of_memory ? PAWL_ENOMEM : rc));
    if (rc == 0)
        *ret_report = &report->result;
    else
        pawl_report_free(&report->result);
    return rc;
}
