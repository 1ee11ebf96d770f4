#include "runtime/callback_thread.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "runtime/fork.h"
#include "util/thread.h"

#define LINES_MAX 1000 /* log lines kept for a slow callback */
/* Errors have a higher limit, so that an outage still logs each of thousands of lost locks. */
#define ERRORS_MAX (20 * LINES_MAX)

struct line {
    struct pawli_list link;
    enum pawl_log_level level;
    char text[];
};

void pawli_notifier_init(struct pawli_notifier *n, pawl_log_cb log, void *log_arg, int log_level)
{
    memset(n, 0, sizeof *n);
    pawli_list_init(&n->notes);
    pawli_list_init(&n->lines);
    n->log = log;
    n->log_arg = log_arg;
    n->log_level = log_level;
    n->mu = (pthread_mutex_t)PTHREAD_MUTEX_INITIALIZER;
    n->work_ready = (pthread_cond_t)PTHREAD_COND_INITIALIZER;
    n->idle = (pthread_cond_t)PTHREAD_COND_INITIALIZER;
}

/* Both deliver functions unlock the mutex during the callback. They return false, with the mutex
 * unlocked, in a child that the callback forked. */
static bool deliver_event(struct pawli_notifier *n)
{
    struct pawli_pending_events *events =
        PAWLI_CONTAINER(n->notes.next, struct pawli_pending_events, link);
    pawl_event_cb cb = events->cb;
    enum pawl_event event;
    int result;

    if (!pawli_pending_events_next(events, &event, &result)) {
        pawli_list_remove(&events->link);
        return true;
    }
    n->current = events;
    pthread_mutex_unlock(&n->mu);
    cb(events->arg, events->lock, event, result);
    if (pawli_forked(n->generation))
        return false;
    pthread_mutex_lock(&n->mu);
    n->current = NULL;
    pthread_cond_broadcast(&n->idle);
    return true;
}

static bool deliver_log_line(struct pawli_notifier *n)
{
    struct line *line = PAWLI_CONTAINER(pawli_list_pop(&n->lines), struct line, link);
    size_t n_dropped = n->n_dropped;
    char text[64];

    n->n_lines--;
    n->n_dropped = 0;
    pthread_mutex_unlock(&n->mu);
    if (n_dropped > 0) {
        (void)snprintf(text, sizeof text, "%zu log lines were dropped", n_dropped);
        n->log(n->log_arg, PAWL_LOG_WARN, text);
    }
    n->log(n->log_arg, line->level, line->text);
    free(line);
    if (pawli_forked(n->generation))
        return false;
    pthread_mutex_lock(&n->mu);
    return true;
}

static void *notifier_main(void *arg)
{
    struct pawli_notifier *n = arg;
    bool same_process = true;

    (void)pthread_setname_np(pthread_self(), "pawl-callbacks");
    pthread_mutex_lock(&n->mu);
    while (same_process) {
        if (!pawli_list_empty(&n->notes))
            same_process = deliver_event(n);
        else if (!pawli_list_empty(&n->lines))
            same_process = deliver_log_line(n);
        else if (n->stop)
            break;
        else
            pthread_cond_wait(&n->work_ready, &n->mu);
    }
    if (same_process)
        pthread_mutex_unlock(&n->mu);
    return NULL; /* in a forked child, this ends the process */
}

int pawli_notifier_start(struct pawli_notifier *n)
{
    int rc = 0;

    pthread_mutex_lock(&n->mu);
    if (!n->running && !n->stop) {
        rc = pawli_fork_watch(&n->generation);
        if (rc == 0)
            rc = pawli_thread_start(notifier_main, n, &n->thread);
        n->running = rc == 0;
    }
    pthread_mutex_unlock(&n->mu);
    return rc;
}

void pawli_notifier_stop(struct pawli_notifier *n)
{
    bool running;

    pthread_mutex_lock(&n->mu);
    n->stop = true;
    running = n->running;
    n->running = false;
    pthread_cond_signal(&n->work_ready);
    pthread_mutex_unlock(&n->mu);
    if (running)
        pthread_join(n->thread, NULL);
}

void pawli_notifier_destroy(struct pawli_notifier *n)
{
    struct pawli_list *node;

    while ((node = pawli_list_pop(&n->lines)) != NULL)
        free(PAWLI_CONTAINER(node, struct line, link));
    pthread_cond_destroy(&n->idle);
    pthread_cond_destroy(&n->work_ready);
    pthread_mutex_destroy(&n->mu);
}

/* Requires the mutex. */
static void schedule_delivery(struct pawli_notifier *n, struct pawli_pending_events *events)
{
    if (!pawli_pending_events_is_due(events) || n->stop)
        return;
    if (pawli_list_empty(&events->link))
        pawli_list_append(&n->notes, &events->link);
    pthread_cond_signal(&n->work_ready);
}

void pawli_pending_events_open(struct pawli_notifier *n, struct pawli_pending_events *events)
{
    if (!events->has_callback)
        return;
    pthread_mutex_lock(&n->mu);
    events->open = true;
    schedule_delivery(n, events);
    pthread_mutex_unlock(&n->mu);
}

void pawli_notify(struct pawli_notifier *n, struct pawli_pending_events *events,
                  enum pawl_event event, int result)
{
    if (!events->has_callback)
        return;
    pthread_mutex_lock(&n->mu);
    pawli_pending_events_add(events, event, result);
    schedule_delivery(n, events);
    pthread_mutex_unlock(&n->mu);
}

void pawli_pending_events_withdraw(struct pawli_notifier *n, struct pawli_pending_events *events)
{
    if (!events->has_callback)
        return;
    pthread_mutex_lock(&n->mu);
    events->cb = NULL; /* prevents requeueing during the wait below */
    pawli_list_remove(&events->link);
    while (n->current == events && !pthread_equal(pthread_self(), n->thread))
        pthread_cond_wait(&n->idle, &n->mu);
    /* Called from its own callback. Another lock may reuse this address before that returns. */
    if (n->current == events)
        n->current = NULL;
    pthread_mutex_unlock(&n->mu);
}

bool pawli_log_enabled(const struct pawli_notifier *n, enum pawl_log_level level)
{
    return n->log != NULL && (int)level <= n->log_level;
}

void pawli_log(struct pawli_notifier *n, enum pawl_log_level level, const char *format, ...)
{
    const size_t max_lines = level == PAWL_LOG_ERROR ? ERRORS_MAX : LINES_MAX;
    char text[512];
    struct line *line;
    size_t len;
    va_list args;

    if (!pawli_log_enabled(n, level))
        return;
    va_start(args, format);
    (void)vsnprintf(text, sizeof text, format, args);
    va_end(args);
    len = strlen(text) + 1;
    line = malloc(sizeof *line + len);
    if (line != NULL) {
        line->level = level;
        memcpy(line->text, text, len);
    }
    pthread_mutex_lock(&n->mu);
    if (line == NULL || n->n_lines >= max_lines) {
        n->n_dropped++;
        free(line);
    } else {
        pawli_list_append(&n->lines, &line->link);
        n->n_lines++;
        pthread_cond_signal(&n->work_ready);
    }
    pthread_mutex_unlock(&n->mu);
}
