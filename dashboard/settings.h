/* The dashboard's own settings. The store is configured in the same way as for the pawl command:
 * see cli/common/options.h. Reference: pawl-dashboard(1). */
#ifndef DASHBOARD_SETTINGS_H
#define DASHBOARD_SETTINGS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct settings {
    const char *bind, *pattern;
    const char *token; /* the bearer token that API requests must send, or NULL for none */
    int port;
    size_t max_keys;
    int64_t interval_ms, check_interval_ms;
};

/* Reads the settings, and returns a pointer to static storage. Also fills in the global
 * common_options, which describe the store. Exits after --help, --version or an invalid value. */
const struct settings *settings_load(int argc, char **argv);

/* True for "localhost", "::1" and the addresses in 127.0.0.0/8. */
bool is_loopback(const char *host);

/* Parses @text as a decimal number from 0 to @max. Returns -1 if it is anything else. */
long parse_count(const char *text, long max);

#endif
