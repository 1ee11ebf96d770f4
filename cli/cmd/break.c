/* pawl break: revoke or force-release a lock, with confirmation and an audit record. */
#include <errno.h>
#include <fcntl.h>
#include <getopt.h>
#include <pwd.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include <jansson.h>

#include <pawl.h>
#include <pawl_admin.h>

#include "cmd/commands.h"
#include "common/lock_info.h"
#include "common/options.h"
#include "output/format.h"
#include "output/message.h"

struct break_command {
    int64_t token; /* the value of --token, or 0 to break all holders */
    bool yes;
    bool now;
    bool foreign;
    int audit_fd; /* -1 if no audit file is configured */
    const char *display_name;
    struct pawl_client *client;
    struct pawl_lock_info *snapshot;
    struct pawl_lock_info info; /* a copy of *snapshot that lists only the holders to break */
    struct pawl_owner_info *selected[PAWL_INFO_LIST_MAX];
};

static json_t *current_user(void)
{
    const char *sudo_user = getenv("SUDO_USER");
    const struct passwd *user = getpwuid(getuid());

    if (sudo_user != NULL)
        return json_string(sudo_user);
    return user != NULL ? json_string(user->pw_name) : json_sprintf("%u", getuid());
}

/* Writes a JSON record of who broke which holder's lock to stderr and to the audit file. Returns
 * false if that fails. */
static bool write_audit_record(const struct break_command *b, struct pawl_owner_info *holder,
                               int result)
{
    char host[256] = "";
    const char *fields[][2] = {
        { "time", format_time((int64_t)time(NULL) * 1000) },
        { "from", host },
        { "action", b->now ? "break-now" : "revoke" },
        { "result", pawl_result_name(result) },
        { "store", format_url(common_options.url) },
        { "prefix", common_options.client.prefix == NULL ? "" : common_options.client.prefix },
    };
    struct pawl_lock_info affected = b->info;
    json_t *record;
    char *line;
    bool written;

    affected.holders = &holder;
    affected.holders_len = 1;
    record = info_json(&affected);
    (void)gethostname(host, sizeof host - 1);
    (void)json_object_set_new(record, "by", current_user());
    for (size_t i = 0; i < sizeof fields / sizeof fields[0]; i++)
        (void)json_object_set_new(record, fields[i][0], json_string(fields[i][1]));
    line = json_dumps(record, JSON_COMPACT | JSON_ENSURE_ASCII);
    json_decref(record);
    if (line == NULL)
        return false;
    (void)fprintf(stderr, "%s%s\n", common_options.json ? "" : "audit: ", line);
    written = b->audit_fd < 0 || dprintf(b->audit_fd, "%s\n", line) >= 0;
    if (!written)
        print_error(_("cannot write the audit file %s: %s"), common_options.audit, strerror(errno));
    free(line);
    return written;
}

static void print_consequences(const struct break_command *b, const struct pawl_owner_info *holder)
{
    /* A negative remaining time means that the key has no TTL, for example after PERSIST. Revoking
     * the lock sets the TTL again, so such a lock ends after one lease. */
    int64_t left_ms = holder->remaining_ms < 0 ? holder->lease_ms : holder->remaining_ms;
    const char *interval = format_duration(holder->lease_ms / 3);
    enum verdict verdict = holder_verdict(&b->info, holder);

    if (verdict == VERDICT_EVICTED) {
        (void)fprintf(stderr, "'%s': %s\n", b->display_name, verdict_text(&b->info, holder));
        if (b->now)
            (void)fputs(_("DANGER: its holders may still be working.\n"), stderr);
        return;
    }
    (void)fprintf(stderr, _("'%s' is held by %s: %s\n"), b->display_name, holder->owner,
                  verdict_text(&b->info, holder));
    if (verdict == VERDICT_MIN_HOLD || holder->in_transaction)
        return;
    if (holder->fixed_lease || owner_liveness(holder) == LIVENESS_EXITED)
        (void)fprintf(
            stderr,
            b->now
                ? _("DANGER: nobody is notified, so any work under this lock may continue for %s. Only fencing protects the resource.\n")
                : _("Nobody renews this lock, so nobody is notified, and it stays for %s. If its work has ended, add --now.\n"),
            format_duration(left_ms));
    else if (!b->now)
        (void)fprintf(
            stderr,
            _("Its renewals will be refused. The holder is notified within about %s, and the lock is free within %s.\n"),
            interval, format_duration(left_ms));
    else if (b->info.kind == PAWL_KIND_PAWL)
        (void)fprintf(
            stderr,
            _("DANGER: the next waiter gets the lock immediately, while the holder may keep working for about %s. Only fencing protects the resource.\n"),
            interval);
    else
        (void)fputs(_("DANGER: this is another client's lock; its holder will not be notified.\n"),
                    stderr);
}

/* Explains the consequences and asks the user to confirm, unless --yes was given. Without a
 * terminal, --yes is required. Returns 0 to proceed, or else an exit code. */
static int confirm(const struct break_command *b)
{
    bool prompt = !b->yes && isatty(STDIN_FILENO) == 1;
    char answer[16];

    for (size_t i = 0; i < b->info.holders_len && (prompt || !common_options.json); i++)
        print_consequences(b, b->info.holders[i]);
    if (b->yes)
        return 0;
    if (!prompt) {
        print_error(_("not confirmed; nothing was done. In a script, use: %s"),
                    hint_break(&b->info, b->now ? " --now --yes" : " --yes"));
        return EXIT_USAGE;
    }
    (void)fputs(_("Break the lock? [y/N] "), stderr);
    if (fgets(answer, sizeof answer, stdin) != NULL && (answer[0] == 'y' || answer[0] == 'Y'))
        return 0;
    print_error(_("nothing was done"));
    return EXIT_NO;
}

/* Breaks the lock of @holder, but not that of a new holder that took over while the user was
 * confirming. The store checks this by the fencing token. Another library's lock has no token, nor
 * has an evicted one whose holders are unknown, so it is inspected again first. */
static int force_release(const struct break_command *b, const struct pawl_owner_info *holder)
{
    unsigned flags = (b->now ? PAWL_FORCE_NOW : 0u) | (b->foreign ? PAWL_FORCE_FOREIGN : 0u);

    if (holder->token == 0) {
        struct pawl_lock_info *current = NULL;
        int rc = pawl_inspect(b->client, b->info.name, &current);

        if (rc == PAWL_OK && lock_find_holder(current, holder) == NULL)
            rc = PAWL_ENOTHELD;
        pawl_lock_info_free(current);
        if (rc != PAWL_OK)
            return rc;
    }
    return pawl_force_release(b->client, b->info.name, holder->token, flags);
}

static int report_result(const struct break_command *b, struct pawl_owner_info *holder, int result)
{
    bool audited = write_audit_record(b, holder, result);

    if (common_options.json) {
        json_t *object = json_pack("{s:I,s:s}", "token", (json_int_t)holder->token, "result",
                                   pawl_result_name(result));

        json_set_name(object, b->info.name, b->info.name_len);
        json_print(object);
    }
    if (result == PAWL_OK && (b->now || holder_verdict(&b->info, holder) == VERDICT_MIN_HOLD))
        print_notice(_("'%s' was force-released"), b->display_name);
    else if (result == PAWL_OK)
        print_notice(_("'%s' is revoked; it is free when its holder stops or its lease expires"),
                     b->display_name);
    else if (result == PAWL_ENOTHELD)
        print_error(_("'%s' has a new holder; nothing was done"), b->display_name);
    else
        (void)print_failure(b->display_name, result);
    if (result == PAWL_ENOSPACE && !b->now)
        print_error(_("revoking needs free space in the store, but this does not: %s"),
                    hint_break(&b->info, " --now"));
    return result == PAWL_OK && !audited ? EXIT_REFUSED : exit_code_for(result);
}

/* Selects the holders to break: the one with --token, or else all. Another library's lock is
 * deleted as a whole, so only one of its holders is selected. */
static void select_holders(struct break_command *b)
{
    const struct pawl_lock_info *info = b->snapshot;
    size_t n = 0;

    for (size_t i = 0; i < info->holders_len && (n == 0 || info->kind == PAWL_KIND_PAWL); i++)
        if (b->token == 0 || info->holders[i]->token == (uint64_t)b->token)
            b->selected[n++] = info->holders[i];
    b->info = *info;
    b->info.holders = b->selected;
    b->info.holders_len = n;
}

/* Breaks the selected holders one by one, stops after an error, and returns the worst exit code.
 * Each holder is identified by its fencing token, so that a holder that gets the lock during this
 * command is not affected. */
static int break_holders(const struct break_command *b)
{
    const struct pawl_lock_info *info = &b->info;
    int worst = EXIT_OK;

    for (size_t i = 0; i < info->holders_len && worst <= EXIT_NO; i++) {
        int code = report_result(b, info->holders[i], force_release(b, info->holders[i]));
        worst = code > worst ? code : worst;
    }
    if (worst != EXIT_OK || info->holders_len < PAWL_INFO_LIST_MAX ||
        info->n_holders == info->holders_len)
        return worst;
    print_error(_("%zu more holders were not affected"), info->n_holders - info->holders_len);
    return EXIT_NO;
}

static int break_lock(struct break_command *b, const char *name)
{
    int rc = pawl_inspect(b->client, name, &b->snapshot);

    b->display_name = format_name(name, strlen(name));
    if (rc != PAWL_OK)
        return print_failure(b->display_name, rc);
    select_holders(b);
    if (b->info.holders_len == 0) {
        print_error(_("no holder has token %lld; nothing was done"), (long long)b->token);
        return EXIT_NO;
    }
    if (b->info.kind != PAWL_KIND_PAWL && !(b->now && b->foreign)) {
        print_error(_("the key is not a pawl lock and may be application data; to delete it: %s"),
                    hint_break(&b->info, ""));
        return EXIT_USAGE;
    }
    rc = confirm(b);
    return rc == 0 ? break_holders(b) : rc;
}

/* Opens the audit file, or exits if that fails. This happens first, so that no lock is broken
 * without a record. Returns -1 if no audit file is configured. */
static int open_audit_file(void)
{
    const char *path = common_options.audit;
    int fd = path == NULL ? -1 : open(path, O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC, 0640);

    if (path == NULL || fd >= 0)
        return fd;
    print_error(_("cannot write the audit file %s: %s"), path, strerror(errno));
    print_error(_("nothing was done"));
    exit_program(EXIT_REFUSED);
}

int command_break(int argc, char **argv)
{
    struct break_command b = { 0 };
    const struct option_spec specs[] = {
        { "token", OPTION_NUMBER, &b.token, .min = 1, .max = (INT64_C(1) << 53) - 1 },
        { "yes", OPTION_FLAG, .variable = &b.yes },
        { "now", OPTION_FLAG, .variable = &b.now },
        { "foreign", OPTION_FLAG, .variable = &b.foreign },
        { "audit", OPTION_STRING, .variable = &common_options.audit },
        { 0 },
    };
    int rc;

    options_parse(argc, argv, specs);
    if (argc - optind != 1)
        exit_usage(_("expected one lock name"));
    options_finish();
    b.audit_fd = open_audit_file();
    b.client = client_open_or_exit();
    rc = break_lock(&b, argv[optind]);
    pawl_lock_info_free(b.snapshot);
    pawl_client_close(b.client);
    return rc;
}
