/* pawl show: print the holders and waiters of one lock. */
#include <getopt.h>
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>
#include <sys/types.h>

#include <jansson.h>

#include <pawl.h>
#include <pawl_admin.h>

#include "cmd/commands.h"
#include "common/lingering.h"
#include "common/lock_info.h"
#include "common/options.h"
#include "output/format.h"
#include "output/message.h"
#include "output/printable.h"
#include "sys/process.h"

#define LABEL_WIDTH 12

__attribute__((format(printf, 2, 3))) static void print_field(const char *label, const char *format,
                                                              ...)
{
    va_list ap;

    (void)printf("%s%*s", label, LABEL_WIDTH - (int)text_columns(label), "");
    va_start(ap, format);
    (void)vprintf(format, ap);
    va_end(ap);
    (void)putchar('\n');
}

static void print_grant(const struct pawl_owner_info *holder)
{
    enum liveness liveness = owner_liveness(holder);
    long long stopped_pid = liveness == LIVENESS_ALIVE ? tree_find_stopped((pid_t)holder->pid) : 0;

    print_field(_("token"), "%" PRIu64, holder->token);
    print_field(_("process"), _("%s, pid %lld (%s)"), holder->host, (long long)holder->pid,
                stopped_pid != 0 ? format_text(_("process %lld is stopped"), stopped_pid)
                                 : liveness_text(liveness));
    if (holder->held_ms >= 0)
        print_field(_("held for"), _("%s, since %s"), format_duration(holder->held_ms),
                    format_time(holder->since_ms));
    print_field(_("deadline"), "%s",
                holder->hard_deadline_ms > 0 ? format_time(holder->hard_deadline_ms)
                                             : _("no maximum hold time"));
}

static void print_holder(const struct pawl_lock_info *info, const struct pawl_owner_info *holder)
{
    const char *left = format_duration(holder->remaining_ms);

    if (holder_verdict(info, holder) == VERDICT_EVICTED) {
        print_field(_("state"), "%s", verdict_text(info, holder));
        return;
    }
    print_field(_("owner"), "%s", holder->owner);
    print_field(_("count"), "%" PRId64, holder->count);
    if (info->kind == PAWL_KIND_PAWL)
        print_grant(holder);
    if (holder->remaining_ms >= 0 && holder->lease_ms > 0 && holder->count > 0)
        print_field(_("remaining"), _("%s of a lease of %s"), left,
                    format_duration(holder->lease_ms));
    else
        print_field(_("remaining"), "%s", holder->remaining_ms < 0 ? _("no expiry") : left);
    print_field(_("state"), "%s", verdict_text(info, holder));
    if (holder->long_hold) {
        print_field(_("long hold"), "%s", long_hold_text());
        print_field("", "%s", long_hold_advice(info, holder));
    }
}

static void print_omitted(size_t total, size_t listed)
{
    if (total > listed)
        (void)printf(_("  and %zu more\n"), total - listed);
}

static void print_lock(const struct pawl_lock_info *info, const char *leftovers)
{
    print_field(_("lock"), "%s", format_name(info->name, info->name_len));
    print_field(_("kind"), info->kind == PAWL_KIND_PAWL ? "%s" : _("%s of another client"),
                info->layout);
    if (info->evicted)
        print_field(_("key"), "%s", _("Redis has evicted the key, but the lock is still held"));
    print_field(_("mode"), "%s", mode_name(info->mode));
    if (info->mode == PAWL_MODE_SEMAPHORE)
        print_field(_("limit"), "%d", info->limit);
    for (size_t i = 0; i < info->holders_len; i++) {
        if (info->holders_len > 1)
            (void)putchar('\n');
        print_holder(info, info->holders[i]);
    }
    print_omitted(info->n_holders, info->holders_len);
    if (leftovers != NULL)
        print_field(_("leftovers"), "%s", leftovers);
    print_field(_("waiting"), "%zu", info->n_waiters);
    for (size_t i = 0; i < info->waiters_len; i++) {
        const struct pawl_owner_info *waiter = info->waiters[i];

        (void)printf("  %zu. %s  %s:%" PRId64 "  %s%s\n", i + 1,
                     format_duration(waiter->waiting_ms), waiter->host, waiter->pid, waiter->owner,
                     waiter->mode == PAWL_MODE_SHARED ? "  (shared)" : "");
    }
    print_omitted(info->n_waiters, info->waiters_len);
    if (info->n_waiters > 0)
        (void)printf("  %s\n", _("More callers can be waiting inside these processes."));
}

static void print_json(const struct pawl_lock_info *info, const char *leftovers)
{
    json_t *object = info_json(info);

    if (leftovers != NULL)
        (void)json_object_set_new(object, "leftovers", json_string(leftovers));
    json_print(object);
}

int command_show(int argc, char **argv)
{
    struct pawl_lock_info *info = NULL;
    struct pawl_client *client = NULL;
    int rc;

    options_parse(argc, argv, NULL);
    if (argc - optind != 1)
        exit_usage(_("expected one lock name"));
    options_finish();
    client = client_open_or_exit();
    rc = pawl_inspect(client, argv[optind], &info);
    if (rc != PAWL_OK)
        rc = print_failure(format_name(argv[optind], strlen(argv[optind])), rc);
    else if (common_options.json)
        print_json(info, lingering_describe(client, argv[optind], info));
    else
        print_lock(info, lingering_describe(client, argv[optind], info));
    if (info != NULL && info->unconfirmed)
        print_notice("%s", unconfirmed_text(info));
    pawl_lock_info_free(info);
    pawl_client_close(client);
    return rc;
}
