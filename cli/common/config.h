/* The config file: lines "name = value", names as the long options. */
#ifndef CLI_COMMON_CONFIG_H
#define CLI_COMMON_CONFIG_H

#include <stddef.h>

/* Called for each setting; returns 0, or -1 with what is wrong in @why. @value lives as long as the
 * program. */
typedef int (*config_cb)(void *arg, const char *name, char *value, char *why, size_t why_len);

/* A variable of the environment; an empty one is as good as none. */
const char *getenv_nonempty(const char *name);

/* Read @path, or if it is NULL $PAWL_CONFIG, else the first there is of
 * $XDG_CONFIG_HOME/pawl/config (~/.config/pawl/config) and /etc/pawl.conf.
 * 0 (also if there is none), or an exit code after the message. */
int config_read(const char *path, config_cb cb, void *arg);

#endif
