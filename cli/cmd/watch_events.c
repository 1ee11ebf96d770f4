/* Events found by comparing two looks. Asks no store. */
#include "output/printable.h"
#include "cmd/watch.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "support/duration.h"
#include "output/lock_info.h"
#include "output/i18n.h"

#define EVENT_TEXT (2 * NAME_TEXT + 128)

static const char *const names[] = { N_("held"), N_("granted"), N_("handed over"), N_("revoked"),
                                     N_("gone") };
static const char *const codes[] = { "held", "granted", "handed-over", "revoked", "gone" };

/* Without memory an event is left out, or its names are. */
static void add(struct watch_events *events, enum watch_kind kind, const struct scan_row *row)
{
    char holder[NAME_TEXT];
    struct watch_event *e;
    struct timespec now;

    if (events->n == events->room) {
        size_t room = events->room == 0 ? 16 : events->room * 2;
        struct watch_event *more = reallocarray(events->event, room, sizeof *more);

        if (more == NULL)
            return;
        events->event = more;
        events->room = room;
    }
    (void)clock_gettime(CLOCK_REALTIME, &now);
    e = &events->event[events->n++];
    *e = (struct watch_event){ .kind = kind,
                               .at_ms = (int64_t)now.tv_sec * 1000 + now.tv_nsec / 1000000,
                               .key = malloc(row->key_len),
                               .holder = strdup(info_holder(row->info, holder, sizeof holder)),
                               .token = row->info->token,
                               .held_ms = row->info->held_ms };
    if (e->key != NULL) {
        memcpy(e->key, row->key, row->key_len);
        e->key_len = row->key_len;
    }
}

void watch_forget(struct watch_events *events, size_t most)
{
    size_t old = events->n > most ? events->n - most : 0;

    for (size_t i = 0; i < old; i++) {
        free(events->event[i].key);
        free(events->event[i].holder);
    }
    events->n -= old;
    if (old > 0)
        memmove(events->event, events->event + old, events->n * sizeof *events->event);
}

void watch_events_done(struct watch_events *events)
{
    watch_forget(events, 0);
    free(events->event);
}

static bool same_grant(const struct pawl_lock_info *a, const struct pawl_lock_info *b)
{
    return a->token == b->token && strcmp(a->owner, b->owner) == 0;
}

void watch_compare(struct watch_events *events, const struct scan *before, const struct scan *now)
{
    for (size_t i = 0; i < before->n; i++)
        if (scan_find(now, &before->rows[i]) == NULL)
            add(events, WATCH_GONE, &before->rows[i]);
    for (size_t i = 0; i < now->n; i++) {
        const struct scan_row *row = &now->rows[i];
        const struct scan_row *was = scan_find(before, row);

        if (was == NULL)
            add(events, events->begun ? WATCH_GRANTED : WATCH_HELD, row);
        else if (!same_grant(was->info, row->info))
            add(events, WATCH_HANDED, row);
        else if (row->info->revoked && !was->info->revoked)
            add(events, WATCH_REVOKED, row);
    }
    events->begun = true;
}

static void text_of(const struct watch_event *e, char *buf, size_t len)
{
    char when[32];
    char key[NAME_TEXT];
    char held[DURATION_TEXT];
    int n = snprintf(buf, len, "%s %s '%s' %s", time_text(e->at_ms, when, sizeof when),
                     i18n_translate(names[e->kind]), printable(e->key, e->key_len, key, sizeof key),
                     e->holder == NULL ? "?" : e->holder);

    /* Other clients' locks do not tell since when, and have no token. */
    if (e->token != 0 && (size_t)n < len)
        (void)snprintf(buf + n, len - (size_t)n, " %s (%" PRIu64 ")",
                       duration_text(e->held_ms, held, sizeof held), e->token);
}

void watch_print(const struct watch_events *events, size_t i, bool json)
{
    const struct watch_event *e = &events->event[i];
    char text[EVENT_TEXT];
    json_t *o;

    if (!json) {
        text_of(e, text, sizeof text);
        (void)printf("%s\n", text);
        return;
    }
    o = json_object();
    (void)json_object_set_new(o, "event", json_string(codes[e->kind]));
    (void)json_object_set_new(o, "time_ms", json_integer(e->at_ms));
    json_set_key(o, e->key, e->key_len);
    (void)json_object_set_new(o, "holder", json_string(e->holder));
    (void)json_object_set_new(o, "token", json_integer((json_int_t)e->token));
    (void)json_object_set_new(o, "held_ms", json_integer(e->held_ms));
    (void)json_print(o, 0);
}

const char *watch_event_text(const struct watch_events *events, size_t i)
{
    static char text[EVENT_TEXT];

    text[0] = '\0';
    if (i < events->n)
        text_of(&events->event[i], text, sizeof text);
    return text;
}
