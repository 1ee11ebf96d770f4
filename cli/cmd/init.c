/* pawl init: prepare a new store. */
#include <stdio.h>

#include "cmd/commands.h"
#include "output/exit_codes.h"
#include "output/i18n.h"
#include "output/message.h"

enum { OPT_TOKEN_OFFSET = OPT_OWN, OPT_FORCE };

struct init {
    const struct options *opt;
    int64_t token_offset;
    unsigned flags;
};

static int parse_option(void *arg, int code, char *value)
{
    struct init *init = arg;

    if (code == OPT_TOKEN_OFFSET)
        return options_number(init->opt, "--token-offset", value, 0, PAWL_TOKEN_OFFSET_MAX,
                              &init->token_offset);
    init->flags |= PAWL_INIT_FORCE;
    return 0;
}

int command_init(struct options *opt, int argc, char **argv)
{
    static const struct option longs[] = {
        COMMON_LONG,
        { "token-offset", required_argument, NULL, OPT_TOKEN_OFFSET },
        { "force", no_argument, NULL, OPT_FORCE },
        { NULL, 0, NULL, 0 },
    };
    struct init init = { .opt = opt };
    struct pawl_client *client = NULL;
    int rc = options_parse(opt, argc, argv, longs, parse_option, &init);

    if (rc != OPTIONS_DONE)
        return rc;
    if (argc > optind)
        return usage_error("init", _("this command takes no arguments"));
    if ((rc = options_finish(opt)) != 0 || (rc = options_client(opt, &client)) != 0)
        return rc;
    rc = pawl_store_init(client, (uint64_t)init.token_offset, init.flags);
    if (rc != PAWL_OK)
        rc = print_failure("init", rc);
    else if (opt->json)
        (void)puts("{\"initialized\":true}");
    else
        print_notice(_("the store is ready"));
    pawl_client_close(client);
    return flush_output(rc);
}
