/* pawl ls: list locks. */
#include <stdio.h>
#include <sys/ioctl.h>
#include <unistd.h>

#include "cmd/commands.h"
#include "common/client.h"
#include "output/exit_codes.h"
#include "output/i18n.h"
#include "output/lock_info.h"
#include "output/message.h"
#include "output/table.h"

enum { OPT_STRINGS = OPT_OWN };

static void print_list(struct pawl_lock_list *list, bool json, unsigned flags)
{
    struct winsize size = { 0 };

    if (list->n_unreadable > 0)
        print_error(_("locks in an unknown format version, not listed: %zu; upgrade pawl"),
                    list->n_unreadable);
    table_sort(list);
    if (json) {
        json_t *array = json_array();

        for (size_t i = 0; i < list->n_locks; i++)
            (void)json_array_append_new(array, info_json(list->locks[i]));
        (void)json_print(array, 0);
    } else if (list->n_locks == 0) {
        print_notice(flags != 0 ? _("no locks")
                                : _("no locks; add --strings to include SET NX locks"));
    } else {
        (void)ioctl(STDOUT_FILENO, TIOCGWINSZ, &size);
        table_header(stdout, size.ws_col);
        for (size_t i = 0; i < list->n_locks; i++)
            table_row(stdout, list->locks[i], size.ws_col, use_color(STDOUT_FILENO));
    }
}

static int parse_option(void *flags, int code, char *value)
{
    (void)value;
    if (code == OPT_STRINGS)
        *(unsigned *)flags |= PAWL_LIST_AMBIGUOUS;
    return 0;
}

int command_ls(struct options *opt, int argc, char **argv)
{
    static const struct option longs[] = {
        COMMON_LONG,
        { "strings", no_argument, NULL, OPT_STRINGS },
        { NULL, 0, NULL, 0 },
    };
    struct pawl_client *client = NULL;
    struct pawl_lock_list *list = NULL;
    unsigned flags = 0;
    int rc = options_parse(opt, argc, argv, longs, parse_option, &flags);

    if (rc != OPTIONS_DONE)
        return rc;
    if (argc - optind > 1)
        return usage_error("ls", _("expected at most one pattern; quote it, as in 'order:*'"));
    if ((rc = options_finish(opt)) != 0 || (rc = options_client(opt, &client)) != 0)
        return rc;
    rc = pawl_list(client, argc > optind ? argv[optind] : NULL, flags, 0, &list);
    if (rc == PAWL_OK)
        print_list(list, opt->json, flags);
    else
        rc = print_list_failure(rc);
    pawl_lock_list_free(list);
    pawl_client_close(client);
    return flush_output(rc);
}
