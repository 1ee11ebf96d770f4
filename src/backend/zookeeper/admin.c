/* The administrative calls on ZooKeeper: list, diagnose and init. Each blocks the caller's thread
 * while its task runs on the event loop. */
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>

#include <zookeeper/zookeeper.h>

#include <pawl.h>
#include <pawl_admin.h>

#include "backend/admin.h"
#include "backend/backend.h"
#include "backend/ordered/recipe.h"
#include "backend/ordered/record.h"
#include "backend/zookeeper/layout.h"
#include "backend/zookeeper/session.h"
#include "net/endpoint.h"
#include "util/buf.h"
#include "util/list.h"
#include "util/printable.h"

struct admin_task {
    struct pawli_zk_task task;
    struct pawli_job job;
    struct pawli_report *report; /* receives the findings of diagnose */
    struct pawli_buf names;      /* receives the lock names of list, each with its NUL */
    bool out_of_memory;
    int64_t wanted_offset; /* the offset of fencing tokens that init is to store */
    int64_t stored_offset;
    int stored_version;
};

static void finish(struct pawli_zk_task *task, int result, const char *detail)
{
    struct pawli_job *job = &((struct admin_task *)task)->job;

    job->finish(job, result, detail);
}

static void start_job(struct pawli_job *job, struct pawli_store *store)
{
    pawli_zk_submit(((struct pawli_zk_store *)store)->sessions,
                    &PAWLI_CONTAINER(job, struct admin_task, job)->task);
}

static int run(struct pawli_admin *admin, struct admin_task *t)
{
    t->task.fail = finish;
    t->job.start = start_job;
    return admin->run(admin, &t->job);
}

static void finish_read(struct pawli_zk_task *task)
{
    if (task->rc == ZOK || task->rc == ZNONODE)
        finish(task, 0, NULL);
    else
        pawli_zk_fail(task, task->rc);
}

/* ---- List ---- */

static void on_children(int rc, const struct String_vector *children, const void *data)
{
    struct admin_task *t = pawli_zk_replied(rc, data);

    for (int32_t i = 0; rc == ZOK && i < children->count && children->data[i] != NULL; i++) {
        char name[PAWL_NAME_MAX + 1];

        if (pawli_zk_unescape(name, children->data[i]) > 0 &&
            !pawli_buf_append(&t->names, name, strlen(name) + 1))
            t->out_of_memory = true;
    }
}

static void start_list(struct pawli_zk_task *task)
{
    const struct pawli_zk_session *session = task->session;

    task->step = finish_read;
    pawli_zk_sent(task, zoo_async(session->handle, "/", pawli_zk_on_string, task));
    pawli_zk_sent(task, zoo_aget_children(session->handle, pawli_zk_root_path(session->store), 0,
                                          on_children, task));
}

int pawli_zk_list(struct pawli_admin *admin, struct pawli_scan *scan)
{
    struct admin_task listing = { .task.step = start_list };
    int rc = run(admin, &listing);

    if (rc == 0)
        rc = listing.out_of_memory ? PAWL_ENOMEM : pawli_scan_names(admin, scan, &listing.names);
    pawli_buf_destroy(&listing.names);
    return rc;
}

/* ---- Init ---- */

static void read_offset(struct pawli_zk_task *task);

static void on_offset(int rc, const char *value, int len, const struct Stat *stat, const void *data)
{
    struct admin_task *update = pawli_zk_replied(rc, data);

    if (rc == ZOK) {
        update->stored_offset = pawli_parse_token_offset(value, len);
        update->stored_version = stat->version;
    }
}

static void check_offset_written(struct pawli_zk_task *task)
{
    if (task->rc == ZOK)
        finish(task, 0, NULL);
    else if (task->rc == ZBADVERSION || task->rc == ZNODEEXISTS)
        read_offset(task);
    else
        pawli_zk_fail(task, task->rc);
}

static void raise_offset(struct pawli_zk_task *task)
{
    const struct admin_task *update = (struct admin_task *)task;
    const char *path = task->session->store->offset_path;
    const char *text = PAWLI_DECIMAL(update->wanted_offset);
    zhandle_t *handle = task->session->handle;

    task->step = check_offset_written;
    if (task->rc == ZNONODE) {
        pawli_zk_create_root(task);
        pawli_zk_sent(task, zoo_acreate(handle, path, text, (int)strlen(text), pawli_zk_acl(task),
                                        ZOO_PERSISTENT, pawli_zk_on_string, task));
    } else if (task->rc == ZOK && update->stored_offset < 0) {
        finish(task, PAWL_EVERSION, PAWLI_ZK_OFFSET_NODE " must hold a number from 0 to 2^52");
    } else if (task->rc == ZOK && update->stored_offset < update->wanted_offset) {
        pawli_zk_sent(task, zoo_aset(handle, path, text, (int)strlen(text), update->stored_version,
                                     pawli_zk_on_stat, task));
    } else {
        finish_read(task);
    }
}

static void read_offset(struct pawli_zk_task *task)
{
    task->step = raise_offset;
    pawli_zk_sent(task, zoo_aget(task->session->handle, task->session->store->offset_path, 0,
                                 on_offset, task));
}

int pawli_zk_init(struct pawli_admin *admin, uint64_t token_offset, unsigned flags)
{
    struct admin_task update = { .task.step = read_offset, .wanted_offset = (int64_t)token_offset };

    (void)flags;
    return run(admin, &update);
}

/* ---- Diagnose ---- */

/* Reports the number of voting servers from ZooKeeper's configuration node. That node has one line
 * for each member, and is empty on a standalone server. */
static void on_config(int rc, const char *value, int len, const struct Stat *stat, const void *data)
{
    static const char voter[] = ":participant";
    const struct admin_task *diagnosis = pawli_zk_replied(rc, data);
    struct pawli_report *report = diagnosis->report;
    int n_voters = 0;

    (void)stat;
    if (rc != ZOK) {
        pawli_report_unverified(report, "ensemble", ZOO_CONFIG_NODE);
        return;
    }
    for (int i = 0; i + (int)strlen(voter) <= len; i++)
        n_voters += memcmp(value + i, voter, strlen(voter)) == 0;
    pawli_report_add(report, n_voters >= 3 ? PAWL_SEVERITY_OK : PAWL_SEVERITY_WARN, "ensemble",
                     N_("run three or five ZooKeeper servers"),
                     N_("voting servers: %s; server failures tolerated: %s"),
                     PAWLI_DECIMAL(n_voters > 0 ? n_voters : 1), PAWLI_DECIMAL((n_voters - 1) / 2));
}

static void on_acl(int rc, struct ACL_vector *acl, struct Stat *stat, const void *data)
{
    const struct admin_task *diagnosis = pawli_zk_replied(rc, data);
    bool is_open = pawli_zk_acl(&diagnosis->task) == &ZOO_OPEN_ACL_UNSAFE;
    int permitted = 0;

    (void)stat;
    for (int32_t i = 0; rc == ZOK && i < acl->count; i++) {
        is_open |= acl->data[i].id.scheme != NULL && strcmp(acl->data[i].id.scheme, "world") == 0 &&
                   acl->data[i].perms != ZOO_PERM_READ;
        permitted |= acl->data[i].perms;
    }
    if (rc == ZOK && (permitted & ZOO_PERM_CREATE) == 0)
        pawli_report_add(diagnosis->report, PAWL_SEVERITY_FAIL, "write", NULL,
                         N_("the server refuses to write: %s"),
                         "the chroot's ACL gives nobody the permission CREATE");
    if (is_open)
        pawli_report_add(diagnosis->report, PAWL_SEVERITY_WARN, "acl",
                         N_("use a user name and password, and restrict the chroot's ACL"),
                         N_("any ZooKeeper client can interfere with locks"));
}

static void start_diagnosis(struct pawli_zk_task *task)
{
    struct pawli_report *report = ((struct admin_task *)task)->report;
    const struct pawli_zk_session *session = task->session;
    const struct pawli_zk_store *store = session->store;
    const struct pawli_endpoint *endpoint = &store->endpoints[session->endpoint];
    int64_t lease_ms = pawli_zk_require_lease_ms(task);

    if (lease_ms == 0)
        return;
    (void)snprintf(report->server, sizeof report->server, "%s:%u", endpoint->host,
                   (unsigned)endpoint->port);
    pawli_report_add(report, PAWL_SEVERITY_INFO, "guarantee", NULL,
                     N_("no double grant while a majority of the ensemble keeps its data and "
                        "tickTime is at most %s ms"),
                     PAWLI_DECIMAL(store->tick_ms));
    pawli_report_add(report,
                     lease_ms < store->ordered.env->options->lease_ms ? PAWL_SEVERITY_WARN
                                                                      : PAWL_SEVERITY_OK,
                     "session", N_("raise maxSessionTimeout on the servers"),
                     N_("the session timeout is %s ms, which allows a lease of %s ms"),
                     PAWLI_DECIMAL(session->timeout_ms), PAWLI_DECIMAL(lease_ms));
    task->step = finish_read;
    pawli_zk_sent(task, zoo_aget(session->handle, ZOO_CONFIG_NODE, 0, on_config, task));
    pawli_zk_sent(task, zoo_aget_acl(session->handle, pawli_zk_root_path(store), on_acl, task));
}

int pawli_zk_diagnose(struct pawli_admin *admin, struct pawli_report *report)
{
    struct admin_task diagnosis = { .task.step = start_diagnosis, .report = report };

    return pawli_report_wants_history(report) ? 0 : run(admin, &diagnosis);
}
