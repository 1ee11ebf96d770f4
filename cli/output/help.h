/* Prints --help and --version. */
#ifndef CLI_OUTPUT_HELP_H
#define CLI_OUTPUT_HELP_H

#include <stdbool.h>

/* Prints help for @command, or the overview for "". Returns an exit code. */
int help_print(const char *command);
int help_version(bool json);

/* The commit that the program was built from, or "unknown". */
extern const char *const cli_commit;

#endif
