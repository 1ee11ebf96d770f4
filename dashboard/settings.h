/* The dashboard's own settings. Those of the store are the pawl command's: see common/options.h.
 * Reference: pawl-dashboard(1). */
#ifndef DASHBOARD_SETTINGS_H
#define DASHBOARD_SETTINGS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct settings {
    const char *bind, *pattern;
    const char *token; /* NULL if requests need none */
    int port;
    size_t max_keys;
    int64_t interval_ms;
};

/* Returns the settings, which are static, and fills in the global `options`. Exits after --help,
 * --version or an invalid value. */
const struct settings *settings_load(int argc, char **argv);

/* True for "localhost", "::1" and the addresses in 127.0.0.0/8. */
bool is_loopback(const char *host);

/* Returns the value of a decimal number from 0 to @max, or -1. */
long parse_count(const char *text, long max);

#endif
