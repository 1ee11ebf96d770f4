/* Printing --help and --version. The texts are in help_texts.c. */
#include "output/help.h"

#include <stdio.h>
#include <string.h>

#include <pawl.h>

#include "output/exit_codes.h"
#include "output/help_texts.h"
#include "output/message.h"
#include "output/i18n.h"

int help_print(const char *command)
{
    for (size_t i = 0; i < n_help_texts; i++) {
        if (strcmp(help_texts[i].command, command) != 0)
            continue;
        (void)fputs(i18n_translate(help_texts[i].text), stdout);
        return flush_output(EXIT_OK);
    }
    return EXIT_USAGE;
}

int help_version(bool json)
{
    if (json)
        (void)printf("{\"pawl\":\"%s\",\"commit\":\"%s\",\"library\":\"%s\"}\n", PAWL_VERSION,
                     cli_commit, pawl_version());
    else
        (void)printf("pawl %s (commit %s), libpawl %s\n", PAWL_VERSION, cli_commit, pawl_version());
    return flush_output(EXIT_OK);
}
