/* The Lua scripts, embedded by tools/embed.py: lua/NAME.lua becomes pawli_script_NAME. To add one,
 * declare it here and list it in script_names in src/meson.build. */
#ifndef PAWLI_REDIS_PROTOCOL_SCRIPT_TEXTS_H
#define PAWLI_REDIS_PROTOCOL_SCRIPT_TEXTS_H

#include <stddef.h>

struct pawli_script_text {
    const char *name; /* file name without .lua */
    const char *text; /* expanded source, NUL-terminated */
    size_t len;       /* bytes of text without the terminator */
    const char *sha;  /* SHA-1 for EVALSHA, 40 hex digits */
};

extern const struct pawli_script_text pawli_script_acquire;
extern const struct pawli_script_text pawli_script_heartbeat;
extern const struct pawli_script_text pawli_script_renew;
extern const struct pawli_script_text pawli_script_release;
extern const struct pawli_script_text pawli_script_inspect;
extern const struct pawli_script_text pawli_script_force;
extern const struct pawli_script_text pawli_script_barrier;
extern const struct pawli_script_text pawli_script_probe;
extern const struct pawli_script_text pawli_script_reclaim;
extern const struct pawli_script_text pawli_script_vote;
extern const struct pawli_script_text pawli_script_init;
extern const struct pawli_script_text pawli_script_switchover;
extern const struct pawli_script_text pawli_script_refresh;
extern const struct pawli_script_text pawli_script_call_in;
extern const struct pawli_script_text pawli_script_announce;
extern const struct pawli_script_text pawli_script_unattended;

/* All scripts, NULL-terminated. */
extern const struct pawli_script_text *const pawli_script_texts[];

#endif
