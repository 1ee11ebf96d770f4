/* Reading the terms of a lock and checking their ranges. Asks for no lock. */
#include "common/lock_options.h"

#include <string.h>

#include "support/duration.h"
#include "output/message.h"
#include "output/i18n.h"

#define LEASE_MS 30000

void terms_init(struct terms *t)
{
    *t = (struct terms){ .wait_ms = PAWL_FOREVER,
                         .lease_ms = PAWL_DEFAULT,
                         .max_hold_ms = INT64_C(24) * 3600 * 1000,
                         .grace_ms = 5000 };
}

/* A duration, or the @word that means @meaning. */
static int take(const struct options *o, const char *name, const char *value, const char *word,
                int64_t meaning, int64_t *ret_ms)
{
    if (strcmp(value, word) != 0)
        return options_duration(o, name, value, ret_ms);
    *ret_ms = meaning;
    return 0;
}

int terms_take(struct terms *t, const struct options *o, int code, const char *value)
{
    switch (code) {
    case OPT_WAIT:
        return take(o, "--wait", value, "forever", PAWL_FOREVER, &t->wait_ms);
    case OPT_LEASE:
        return options_duration(o, "--lease", value, &t->lease_ms);
    case OPT_MAX_HOLD:
        return take(o, "--max-hold", value, "none", PAWL_UNLIMITED, &t->max_hold_ms);
    default:
        return options_duration(o, "--grace", value, &t->grace_ms);
    }
}

int terms_finish(struct terms *t, const struct options *o)
{
    char text[DURATION_TEXT];

    /* A short maximum alone is enough to say. */
    if (t->lease_ms == PAWL_DEFAULT) {
        t->lease_ms = LEASE_MS;
        if (t->max_hold_ms >= PAWL_LEASE_MIN_MS && t->max_hold_ms < LEASE_MS)
            t->lease_ms = t->max_hold_ms;
    }
    if (t->lease_ms < PAWL_LEASE_MIN_MS || t->lease_ms > PAWL_LEASE_MAX_MS)
        return usage_error(o->command, _("--lease is from 100ms to 1h, not %s"),
                           duration_text(t->lease_ms, text, sizeof text));
    if (t->max_hold_ms != PAWL_UNLIMITED &&
        (t->max_hold_ms < t->lease_ms || t->max_hold_ms > PAWL_MAX_HOLD_MAX_MS))
        return usage_error(o->command, _("--max-hold is from the lease to 30d, or 'none', not %s"),
                           duration_text(t->max_hold_ms, text, sizeof text));
    if (t->wait_ms != PAWL_FOREVER && t->wait_ms > PAWL_WAIT_MAX_MS)
        return usage_error(o->command, _("--wait is from 0 to 7d, or 'forever', not %s"),
                           duration_text(t->wait_ms, text, sizeof text));
    if (t->grace_ms > 60000)
        return usage_error(o->command, _("--grace is from 0 to 60s, not %s"),
                           duration_text(t->grace_ms, text, sizeof text));
    return 0;
}

void terms_put(const struct terms *t, struct pawl_lock_options *lock_options)
{
    lock_options->wait_ms = t->wait_ms;
    lock_options->lease_ms = t->lease_ms;
    lock_options->max_hold_ms = t->max_hold_ms;
    lock_options->grace_ms = t->grace_ms;
}
