/* pawl ls: the locks there are. */
#include <stdio.h>
#include <sys/ioctl.h>
#include <unistd.h>

#include "cmd/commands.h"
#include "output/exit_codes.h"
#include "output/lock_info.h"
#include "output/message.h"
#include "common/scan.h"
#include "output/table.h"
#include "output/i18n.h"

enum { OPT_STRINGS = OPT_OWN };

static int print(const struct scan *scan, const struct options *o)
{
    struct winsize size = { 0 };
    bool terminal = ioctl(STDOUT_FILENO, TIOCGWINSZ, &size) == 0;
    int columns = terminal ? size.ws_col : 0;

    if (o->json) {
        json_t *list = json_array();

        for (size_t i = 0; i < scan->n; i++)
            (void)json_array_append_new(
                list, info_json(scan->rows[i].key, scan->rows[i].key_len, scan->rows[i].info));
        return json_print(list, EXIT_OK);
    }
    if (scan->n == 0) {
        print_notice(scan->strings ? _("no locks")
                                   : _("no locks; --strings lists those of SET NX, too"));
        return EXIT_OK;
    }
    table_head(stdout, columns);
    for (size_t i = 0; i < scan->n; i++)
        table_row(stdout, &scan->rows[i], columns, use_color(STDOUT_FILENO));
    return EXIT_OK;
}

static int list(struct options *opt, const char *pattern, bool strings)
{
    struct scan scan = { .strings = strings };
    struct eyes eyes = { .opt = opt };
    int rc = scan_locks(&scan, &eyes, pattern);
    int code;

    if (rc < 0) {
        print_error("%s", eyes.why);
        code = exit_code_for(rc);
    } else {
        code = flush_output(print(&scan, opt));
    }
    scan_done(&scan);
    eyes_close(&eyes);
    return code;
}

static int take_option(void *strings, int code, char *value)
{
    (void)value;
    *(bool *)strings = code == OPT_STRINGS;
    return 0;
}

int command_ls(struct options *opt, int argc, char **argv)
{
    /* clang-format off */
    static const struct option longs[] = {
        COMMON_LONG,
        { "strings", no_argument, NULL, OPT_STRINGS },
        { NULL, 0, NULL, 0 }
    };
    /* clang-format on */
    bool strings = false;
    int rc = options_parse(opt, argc, argv, longs, take_option, &strings);

    if (rc != OPTIONS_DONE)
        return rc;
    if (argc - optind > 1)
        return usage_error("ls", _("one pattern at most; quote it: '%s'"), "order:*");
    rc = options_finish(opt);
    return rc != 0 ? rc : list(opt, argc > optind ? argv[optind] : "*", strings);
}
