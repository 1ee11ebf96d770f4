/* The administrative calls on etcd: list, diagnose and init. They block the caller's thread, and
 * send one request at a time. */
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <protobuf-c/protobuf-c.h>

#include <pawl.h>
#include <pawl_admin.h>

#include "backend/admin.h"
#include "backend/backend.h"
#include "backend/etcd/grpc.h"
#include "backend/etcd/store.h"
#include "platform/libc.h"
#include "util/glob.h"
#include "util/list.h"
#include "util/printable.h"

#define PAGE_KEYS 1000

static const struct pawli_grpc_method member_status = { "/etcdserverpb.Maintenance/Status",
                                                        &pawli__status_reply__descriptor, false };
static const struct pawli_grpc_method member_list = { "/etcdserverpb.Cluster/MemberList",
                                                      &pawli__member_list_reply__descriptor,
                                                      false };
static const Pawli__Empty no_arguments = PAWLI__EMPTY__INIT;

struct session {
    struct pawli_job job;
    struct pawli_admin *admin;
    char root[PAWLI_ETCD_ROOT_SIZE];
    /* The key of the token offset. Its bytes belong to the store, so read them only on the event
     * loop. */
    ProtobufCBinaryData offset_key;
    const struct pawli_grpc_method *method;
    const ProtobufCMessage *request;
    void *reply;
    int error; /* the error of the last request, or 0 */
    /* etcd has issued an authentication token. A password alone does not show that authentication
     * is on. */
    bool has_token;
};

static void on_reply(void *arg, int result, void *reply, const char *detail)
{
    struct session *s = arg;

    pawli_grpc_free_reply(s->reply);
    s->reply = reply;
    s->job.finish(&s->job, result, detail);
}

static void start_call(struct pawli_job *job, struct pawli_store *store)
{
    struct session *s = PAWLI_CONTAINER(job, struct session, job);

    s->has_token |= pawli_etcd_of(store)->token != NULL;
    if (pawli_rpc_call(pawli_etcd_of(store), s->method, s->request, on_reply, s) == NULL)
        job->finish(job, PAWL_ENOMEM, NULL);
}

/* Sends a request and waits for it. Returns the reply, which is valid until the next reply arrives.
 * After an error it returns NULL and sets s->error. */
static const void *call(struct session *s, const struct pawli_grpc_method *method,
                        const ProtobufCMessage *request)
{
    s->job.start = start_call;
    s->method = method;
    s->request = request;
    s->error = s->admin->run(s->admin, &s->job);
    return s->error < 0 ? NULL : s->reply;
}

static void copy_keys(struct pawli_job *job, struct pawli_store *store)
{
    struct session *s = PAWLI_CONTAINER(job, struct session, job);
    const struct pawli_etcd *etcd = pawli_etcd_of(store);

    memcpy(s->root, etcd->root, sizeof s->root);
    s->offset_key = pawli_etcd_bytes(etcd->offset_key);
    job->finish(job, 0, NULL);
}

static void session_open(struct session *s, struct pawli_admin *admin)
{
    *s = (struct session){ .job.start = copy_keys, .admin = admin };
    s->error = admin->run(admin, &s->job);
}

static int session_close(struct session *s)
{
    pawli_grpc_free_reply(s->reply);
    return s->error;
}

/* ---- List ---- */

int pawli_etcd_list(struct pawli_admin *admin, struct pawli_scan *scan)
{
    const char *prefix = admin->options->prefix != NULL ? admin->options->prefix : "";
    size_t prefix_len = strlen(prefix), n_scanned = 0, previous_len = 0;
    char name[PAWL_NAME_MAX + 1], previous[PAWL_NAME_MAX + 1];
    Pawli__Range request = PAWLI__RANGE__INIT;
    const Pawli__RangeReply *page;
    struct pawli_etcd_keys keys;
    struct session s;

    session_open(&s, admin);
    pawli_etcd_keys(s.root, prefix, prefix_len, "", &keys);
    /* Without a root and a prefix, list all keys. etcd writes that as the range from NUL to NUL. */
    if (keys.first.len == 1) {
        keys.first.data[0] = keys.end.data[0] = '\0';
    } else { /* match all names with the prefix: drop the '/' that was appended to it */
        keys.end.len = --keys.first.len;
        keys.end.data[keys.end.len - 1]++;
    }
    request.key = keys.first;
    request.range_end = keys.end;
    request.keys_only = true;
    request.limit = (int64_t)MIN(scan->max_keys, PAGE_KEYS) + 1;
    while (s.error == 0 && !scan->truncated &&
           (page = call(&s, &pawli_etcd_range, &request.base)) != NULL) {
        for (size_t i = 0; i < page->n_kvs && s.error == 0; i++) {
            size_t len = pawli_etcd_decode_name(page->kvs[i], strlen(s.root), name);

            if (len > prefix_len && (len != previous_len || memcmp(name, previous, len) != 0) &&
                pawli_glob_match(scan->pattern, name + prefix_len))
                s.error = scan->add(scan, name + prefix_len, len - prefix_len);
            memcpy(previous, name, len);
            previous_len = len;
        }
        if (!page->more || page->n_kvs < 2)
            break;
        /* The next page starts at the last key of this page, so pages overlap by one key. */
        request.key = page->kvs[page->n_kvs - 1]->key;
        n_scanned += page->n_kvs - 1;
        scan->truncated = n_scanned >= scan->max_keys;
    }
    return session_close(&s);
}

/* ---- Init ---- */

/* Reads the offset of fencing tokens. Returns the revision of its last write, or 0 if it is missing
 * or the request has failed. */
static int64_t read_offset(struct session *s, uint64_t *ret_offset)
{
    Pawli__Range request = PAWLI__RANGE__INIT;
    const Pawli__RangeReply *reply;

    *ret_offset = 0;
    request.key = s->offset_key;
    reply = call(s, &pawli_etcd_range, &request.base);
    if (reply != NULL && !pawli_etcd_decode_offset(reply, ret_offset)) {
        s->error = PAWL_EVERSION;
        (void)snprintf(s->admin->detail, sizeof s->admin->detail,
                       PAWLI_ETCD_OFFSET_KEY " must be a number up to 2^52");
    }
    return reply != NULL && reply->n_kvs > 0 ? reply->kvs[0]->mod_revision : 0;
}

/* Writes the offset of fencing tokens with a compare-and-swap: only if its key was last written at
 * `revision`. */
static void write_offset(struct session *s, int64_t revision, uint64_t offset)
{
    const char *text = PAWLI_DECIMAL(offset);
    Pawli__Compare unchanged = PAWLI__COMPARE__INIT, *conditions[] = { &unchanged };
    Pawli__Op write = PAWLI__OP__INIT, *steps[] = { &write };
    Pawli__Put put = PAWLI__PUT__INIT;
    Pawli__Txn txn = PAWLI__TXN__INIT;

    unchanged.key = put.key = s->offset_key;
    unchanged.target = PAWLI_ETCD_COMPARE_MOD_REVISION;
    unchanged.mod_revision = revision;
    put.value = (ProtobufCBinaryData){ strlen(text), (uint8_t *)text };
    write.put = &put;
    txn.compare = conditions;
    txn.success = steps;
    txn.n_compare = txn.n_success = 1;
    (void)call(s, &pawli_etcd_txn, &txn.base);
}

int pawli_etcd_init(struct pawli_admin *admin, uint64_t token_offset, unsigned flags)
{
    struct session s;

    (void)flags;
    session_open(&s, admin);
    while (s.error == 0) {
        uint64_t stored;
        int64_t revision = read_offset(&s, &stored);

        if (s.error < 0 || stored >= token_offset)
            break;
        write_offset(&s, revision, token_offset);
    }
    return session_close(&s);
}

/* ---- Diagnose ---- */

static bool is_before_3_4(const char *version)
{
    char *end;
    long major = strtol(version, &end, 10);

    return major < 3 || (major == 3 && *end == '.' && strtol(end + 1, NULL, 10) < 4);
}

static void check_status(struct session *s, struct pawli_report *report)
{
    const Pawli__StatusReply *status = call(s, &member_status, &no_arguments.base);

    if (status == NULL) {
        pawli_report_unverified(report, "version", "Maintenance.Status");
        return;
    }
    pawli_report_add(report, is_before_3_4(status->version) ? PAWL_SEVERITY_FAIL : PAWL_SEVERITY_OK,
                     "version", N_("upgrade to etcd 3.4 or later"), "etcd %s", status->version);
    for (size_t i = 0; i < status->n_errors; i++)
        pawli_report_add(report, PAWL_SEVERITY_FAIL, "alarm",
                         N_("remove the cause, then run etcdctl alarm disarm"), "%s",
                         status->errors[i]);
}

static void check_members(struct session *s, struct pawli_report *report)
{
    const Pawli__MemberListReply *list = call(s, &member_list, &no_arguments.base);
    int voters = 0;

    if (list == NULL) {
        pawli_report_unverified(report, "members", "Cluster.MemberList");
        return;
    }
    for (size_t i = 0; i < list->n_members; i++)
        voters += !list->members[i]->is_learner;
    pawli_report_add(report, voters < 3 ? PAWL_SEVERITY_WARN : PAWL_SEVERITY_OK, "members",
                     N_("run three or five members"),
                     N_("voting members: %s, of which %s may fail"), PAWLI_DECIMAL(voters),
                     PAWLI_DECIMAL((voters - 1) / 2));
}

static void check_compaction(struct session *s, struct pawli_report *report)
{
    bool production = (report->flags & PAWL_DIAGNOSE_PRODUCTION) != 0;
    Pawli__Range request = PAWLI__RANGE__INIT;

    request.key = s->offset_key;
    request.revision = 1;
    if (call(s, &pawli_etcd_range, &request.base) != NULL)
        pawli_report_add(report, production ? PAWL_SEVERITY_FAIL : PAWL_SEVERITY_WARN, "compaction",
                         N_("start etcd with --auto-compaction-retention=1h"),
                         N_("the history has never been compacted, and every renewal adds to it"));
    else if (strstr(s->admin->detail, "compacted") != NULL)
        pawli_report_add(report, PAWL_SEVERITY_OK, "compaction", NULL,
                         N_("the history has been compacted"));
    else
        pawli_report_unverified(report, "compaction", "KV.Range");
}

int pawli_etcd_diagnose(struct pawli_admin *admin, struct pawli_report *report)
{
    struct session s;
    uint64_t offset = 0;

    /* A cluster that was restored from a snapshot can have the same id and term as before. */
    if (pawli_report_wants_history(report))
        return 0;
    session_open(&s, admin);
    if (s.error == 0)
        (void)read_offset(&s, &offset);
    if (s.error < 0)
        return session_close(&s);
    check_status(&s, report);
    /* The status has the alarms that stop writes. The test below would pass through the Raft log.
     */
    if (s.error == 0 && pawli_report_wants_refusals(report))
        return session_close(&s);
    check_members(&s, report);
    check_compaction(&s, report);
    if (!s.has_token && admin->options->cert_file == NULL)
        pawli_report_no_login(report);
    /* Test the write permission without changing anything: no key has revision -1, so the
     * comparison always fails. */
    write_offset(&s, -1, offset);
    if (s.error < 0)
        pawli_report_add(report, PAWL_SEVERITY_FAIL,
                         s.error == PAWL_ENOPERM ? "permission" : "write", NULL,
                         N_("etcd refuses writes: %s"), admin->detail);
    pawli_report_add(report, PAWL_SEVERITY_INFO, "tokens", NULL,
                     N_("a fencing token is the etcd revision plus %s"), PAWLI_DECIMAL(offset));
    pawli_report_add(report, PAWL_SEVERITY_INFO, "guarantee", NULL,
                     N_("no double grant while a majority of the members keeps its data"));
    s.error = 0;
    return session_close(&s);
}
