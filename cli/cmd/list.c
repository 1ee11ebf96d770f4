/* pawl ls: list locks. */
#include <getopt.h>
#include <inttypes.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <sys/param.h>
#include <unistd.h>

#include <jansson.h>

#include <pawl.h>
#include <pawl_admin.h>

#include "cmd/commands.h"
#include "common/lock_info.h"
#include "common/options.h"
#include "output/format.h"
#include "output/i18n.h"
#include "output/message.h"
#include "output/printable.h"

#define FIXED_WIDTH 41 /* total width of all table columns except LOCK and HOLDER */
#define MIN_NAMES_WIDTH 20

/* Compares two locks for qsort(): the longest held comes first, and ties are sorted by name. */
static int compare_age(const void *a, const void *b)
{
    int64_t x = (*(struct pawl_lock_info *const *)a)->holders[0]->held_ms;
    int64_t y = (*(struct pawl_lock_info *const *)b)->holders[0]->held_ms;

    return x == y ? info_compare_names(a, b) : x < y ? 1 : -1;
}

/* Pads @text to @width columns. With @truncate, longer text is cut and ends with '~'. */
static const char *format_cell(const char *text, int width, bool truncate)
{
    if (truncate && (int)text_columns(text) > width)
        text = format_text("%.*s~", (int)text_fit(text, (size_t)width - 1), text);
    return format_text("%s%*s", text, MAX(width - (int)text_columns(text), 0), "");
}

static const char *align_right(const char *text, int width)
{
    return format_text("%*s%s", MAX(width - (int)text_columns(text), 0), "", text);
}

/* Formats the fixed-width columns of one row. It pads by display width, because printf() pads by
 * bytes, which would misalign Chinese text. */
static const char *format_fixed(const char *count, const char *held, const char *left,
                                const char *waiters, const char *state)
{
    return format_text("%s %s %s %s  %s", align_right(count, 3), align_right(held, 7),
                       align_right(left, 7), align_right(waiters, 5), state);
}

/* Prints one row for a terminal that is @columns wide. The lock name and the holder share the width
 * that the fixed columns leave. If @columns is 0, as when the output is not a terminal, nothing is
 * truncated. */
static void print_line(const char *lock, const char *holder, const char *fixed, int columns)
{
    int width = MAX(columns == 0 ? 66 : columns - FIXED_WIDTH, MIN_NAMES_WIDTH) - 1;
    int lock_width = width * 11 / 20;
    const char *line = format_text("%s %s %s", format_cell(lock, lock_width, columns != 0),
                                   format_cell(holder, width - lock_width, columns != 0), fixed);

    (void)printf("%.*s\n", (int)text_fit(line, columns == 0 ? SIZE_MAX : (size_t)columns), line);
}

static void print_row(const struct pawl_lock_info *info, int columns, bool color)
{
    const struct pawl_owner_info *holder = info_worst_holder(info);
    enum verdict verdict = holder_verdict(info, holder);
    const char *owner = owner_summary(holder);
    const char *held = holder->held_ms < 0 ? "-" : format_duration(holder->held_ms / 1000 * 1000);
    const char *left =
        holder->remaining_ms < 0 ? _("never") : format_duration(holder->remaining_ms);

    if (info->n_holders > 1)
        owner = format_text(_("%zu holders (%s)"), info->n_holders, mode_name(info->mode));
    if (color) /* green if healthy, yellow if unusual, red for a fault */
        (void)printf("\033[%dm", verdict <= VERDICT_FIXED ? 32 : verdict < VERDICT_LATE ? 33 : 31);
    print_line(format_name(info->name, info->name_len), owner,
               format_fixed(format_text("%" PRId64, holder->count), held, left,
                            format_text("%zu", info->n_waiters),
                            i18n_translate(verdict_name(verdict))),
               columns);
    if (color)
        (void)fputs("\033[0m", stdout);
}

/* Prints the array one lock at a time, because a JSON tree takes over 5 kB for each lock. */
static void print_json(const struct pawl_lock_list *list)
{
    (void)putchar('[');
    for (size_t i = 0; i < list->n_locks; i++) {
        if (i > 0)
            (void)putchar(',');
        json_print_part(check_allocation(info_json(list->locks[i])));
    }
    (void)puts("]");
}

/* Returns true if nobody works under the lock or waits for it, as with the start record of a
 * scheduled job. */
static bool is_only_min_hold(const struct pawl_lock_info *info)
{
    return info->n_waiters == 0 && info->n_holders == info->holders_len &&
           holder_verdict(info, info_worst_holder(info)) == VERDICT_MIN_HOLD;
}

static void print_table(const struct pawl_lock_list *list, bool all)
{
    const void *mark = format_mark();
    struct winsize size = { 0 };
    bool has_waiters = false;
    size_t n_shown = 0;

    (void)ioctl(STDOUT_FILENO, TIOCGWINSZ, &size);
    for (size_t i = 0; i < list->n_locks; i++) {
        if (!all && is_only_min_hold(list->locks[i]))
            continue;
        if (n_shown++ == 0)
            print_line(_("LOCK"), _("HOLDER"),
                       format_fixed("N", _("HELD"), _("LEFT"), _("QUEUE"), _("STATE")),
                       size.ws_col);
        print_row(list->locks[i], size.ws_col, use_color());
        format_free_since(mark);
        has_waiters |= list->locks[i]->n_waiters > 0;
    }
    if (has_waiters)
        print_notice(
            _("QUEUE counts only the waiters in the store; more can wait inside their processes"));
    if (n_shown < list->n_locks)
        print_notice(
            _("released locks in their minimum hold time, such as start records of jobs: %zu; add --all to list them"),
            list->n_locks - n_shown);
}

static void print_list(struct pawl_lock_list *list, bool strings, bool all)
{
    if (list->n_unreadable > 0)
        print_error(
            _("locks in an unknown format version, not listed: %zu; upgrade all pawl clients"),
            list->n_unreadable);
    if (list->truncated)
        print_error(_("the list may be incomplete: cannot scan each shard behind this proxy"));
    if (list->traces == PAWL_TRACES_NO_FOLDER)
        print_error(
            _("the folder does not exist: the address is wrong, or no lock has used it yet"));
    if (list->n_locks > 1)
        qsort(list->locks, list->n_locks, sizeof *list->locks, compare_age);
    if (common_options.json) {
        print_json(list);
    } else if (list->n_locks == 0) {
        print_notice(strings || !store_is_redis()
                         ? _("no locks")
                         : _("no locks; add --strings to include SET NX locks"));
        if (list->traces == PAWL_TRACES_NONE)
            print_notice(_("pawl has left nothing here; check the address and the prefix"));
    } else {
        print_table(list, all);
    }
}

int command_ls(int argc, char **argv)
{
    struct pawl_client *client = NULL;
    struct pawl_lock_list *list = NULL;
    bool strings = false, all = false;
    unsigned flags = 0;
    const struct option_spec specs[] = {
        { "strings", OPTION_FLAG, .variable = &strings },
        { "all", OPTION_FLAG, .variable = &all },
        { 0 },
    };
    int rc;

    options_parse(argc, argv, specs);
    if (argc - optind > 1)
        exit_usage(_("expected at most one pattern; quote it, as in 'order:*'"));
    options_finish();
    client = client_open_or_exit();
    /* On Redis, traces take a scan of all keys, which a lookup of one name must avoid. */
    if (argc == optind || !store_is_redis())
        flags = PAWL_LIST_TRACES;
    rc = pawl_list(client, argc > optind ? argv[optind] : NULL,
                   flags | (strings ? PAWL_LIST_AMBIGUOUS : 0u), 0, &list);
    if (rc == PAWL_OK)
        print_list(list, strings, all);
    else
        rc = print_list_failure(rc);
    pawl_lock_list_free(list);
    pawl_client_close(client);
    return rc;
}
