/* pawl init: prepare a new store. */
#include <getopt.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>

#include <pawl.h>
#include <pawl_admin.h>

#include "cmd/commands.h"
#include "common/options.h"
#include "output/message.h"

int command_init(int argc, char **argv)
{
    int64_t token_offset = 0;
    bool force = false;
    struct pawl_client *client = NULL;
    const struct option_spec specs[] = {
        { "token-offset", OPTION_NUMBER, &token_offset, .min = 0, .max = PAWL_TOKEN_OFFSET_MAX },
        { "force", OPTION_FLAG, .variable = &force },
        { 0 },
    };
    int rc;

    options_parse(argc, argv, specs);
    if (argc > optind)
        exit_usage(_("this command takes no arguments"));
    options_finish();
    client = client_open_or_exit();
    rc = pawl_store_init(client, (uint64_t)token_offset, force ? PAWL_INIT_FORCE : 0u);
    if (rc != PAWL_OK)
        rc = print_failure("init", rc);
    else if (common_options.json)
        (void)puts("{\"initialized\":true}");
    else
        print_notice(_("the store is ready"));
    pawl_client_close(client);
    return rc;
}
