/* Events for pawl watch: what changed between two looks. */
#ifndef CLI_CMD_WATCH_H
#define CLI_CMD_WATCH_H

#include "common/scan.h"

enum watch_kind {
    WATCH_HELD,    /* was there when we began */
    WATCH_GRANTED, /* free before */
    WATCH_HANDED,  /* another token, without having been seen free */
    WATCH_REVOKED,
    WATCH_GONE
};

struct watch_event {
    enum watch_kind kind;
    int64_t at_ms; /* our clock, ms since 1970 */
    char *key;
    size_t key_len;
    char *holder; /* printable */
    uint64_t token;
    int64_t held_ms;
};

/* What happened and was not forgotten yet, oldest first. */
struct watch_events {
    struct watch_event *event;
    size_t n;
    size_t room;
    bool begun;
};

/* Add what changed from @before to @now. */
void watch_compare(struct watch_events *events, const struct scan *before, const struct scan *now);
/* Forget all but the last @most. */
void watch_forget(struct watch_events *events, size_t most);
void watch_events_done(struct watch_events *events);
/* Number @i on stdout. */
void watch_print(const struct watch_events *events, size_t i, bool json);
/* The same for the screen; "" if there are fewer. Valid until the next call. */
const char *watch_event_text(const struct watch_events *events, size_t i);

#endif
