/* The callback thread; see notify.h. Touches no engine state: only notes and log lines. */
#include "runtime/callback_thread.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "runtime/fork.h"
#include "util/thread.h"

#define LINES_MAX 1000 /* log lines kept for a slow callback */
/* Of errors so many. In an outage thousands of locks may be lost at once, behind as many renewals
 * that failed, and nothing else says in the log which ones. */
#define ERRORS_MAX (20 * LINES_MAX)

struct line {
    struct pawli_list link;
    enum pawl_log_level level;
    char text[];
};

int pawli_notifier_init(struct pawli_notifier *n, pawl_log_cb log, void *log_arg, int log_level)
{
    memset(n, 0, sizeof *n);
    pawli_list_init(&n->notes);
    pawli_list_init(&n->lines);
    n->log = log;
    n->log_arg = log_arg;
    n->log_level = log_level;
    if (pthread_mutex_init(&n->mu, NULL) != 0)
        return PAWL_ESYSTEM;
    if (pthread_cond_init(&n->todo, NULL) != 0)
        goto fail_mutex;
    if (pthread_cond_init(&n->idle, NULL) != 0)
        goto fail_todo;
    return 0;

fail_todo:
    pthread_cond_destroy(&n->todo);
fail_mutex:
    pthread_mutex_destroy(&n->mu);
    return PAWL_ESYSTEM;
}

/* With the mutex held; it is given up while the callback runs. False, and without it, in the child
 * that the callback has made and that returned from it, too: the rest is its parent's to tell. */
static bool tell_one(struct pawli_notifier *n)
{
    struct pawli_pending_events *note =
        PAWLI_CONTAINER(n->notes.next, struct pawli_pending_events, link);
    pawl_event_cb cb = note->cb;
    enum pawl_event event;
    int result;

    if (!pawli_pending_events_next(note, &event, &result)) {
        pawli_list_remove(&note->link);
        return true;
    }
    n->current = note;
    pthread_mutex_unlock(&n->mu);
    cb(note->arg, note->lock, event, result);
    if (pawli_forked(n->generation))
        return false;
    pthread_mutex_lock(&n->mu);
    n->current = NULL;
    pthread_cond_broadcast(&n->idle);
    return true;
}

/* As tell_one(). */
static bool log_one(struct pawli_notifier *n)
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
    bool here = true;

    (void)pthread_setname_np(pthread_self(), "pawl-callbacks");
    pthread_mutex_lock(&n->mu);
    while (here) {
        if (!pawli_list_empty(&n->notes))
            here = tell_one(n);
        else if (!pawli_list_empty(&n->lines))
            here = log_one(n);
        else if (n->stop)
            break;
        else
            pthread_cond_wait(&n->todo, &n->mu);
    }
    if (here)
        pthread_mutex_unlock(&n->mu);
    return NULL; /* in a child this is the last thread, and ends it */
}

static bool needs_thread(struct pawli_notifier *n)
{
    bool needs;

    pthread_mutex_lock(&n->mu);
    needs = !n->running && !n->stop;
    pthread_mutex_unlock(&n->mu);
    return needs;
}

int pawli_notifier_start(struct pawli_notifier *n)
{
    sigset_t before;
    int rc = 0;

    if (!needs_thread(n))
        return 0;
    /* A signal that comes while the thread is made waits for the mutex to be free, too: its handler
     * may end the program by exit(), and that close the client, which takes the mutex. */
    pawli_signals_block(&before);
    pthread_mutex_lock(&n->mu);
    if (!n->running && !n->stop) {
        rc = pawli_fork_watch(&n->generation);
        if (rc == 0)
            rc = pawli_thread_start(notifier_main, n, &n->thread);
        n->running = rc == 0;
    }
    pthread_mutex_unlock(&n->mu);
    pawli_signals_restore(&before);
    return rc;
}

void pawli_notifier_stop(struct pawli_notifier *n)
{
    bool running;

    pthread_mutex_lock(&n->mu);
    n->stop = true;
    running = n->running;
    n->running = false;
    pthread_cond_signal(&n->todo);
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
    pthread_cond_destroy(&n->todo);
    pthread_mutex_destroy(&n->mu);
}

/* With the mutex held: have it told what has collected. */
static void enlist(struct pawli_notifier *n, struct pawli_pending_events *note)
{
    if (!pawli_pending_events_is_due(note) || n->stop)
        return;
    if (pawli_list_empty(&note->link))
        pawli_list_append(&n->notes, &note->link);
    pthread_cond_signal(&n->todo);
}

void pawli_pending_events_open(struct pawli_notifier *n, struct pawli_pending_events *note)
{
    if (!note->listens)
        return;
    pthread_mutex_lock(&n->mu);
    note->open = true;
    enlist(n, note);
    pthread_mutex_unlock(&n->mu);
}

void pawli_notify(struct pawli_notifier *n, struct pawli_pending_events *note,
                  enum pawl_event event, int result)
{
    if (!note->listens)
        return;
    pthread_mutex_lock(&n->mu);
    pawli_pending_events_add(note, event, result);
    enlist(n, note);
    pthread_mutex_unlock(&n->mu);
}

void pawli_pending_events_withdraw(struct pawli_notifier *n, struct pawli_pending_events *note)
{
    if (!note->listens)
        return;
    pthread_mutex_lock(&n->mu);
    note->cb = NULL; /* first: what happens while we wait must not put it on the list again */
    pawli_list_remove(&note->link);
    while (n->current == note && !pthread_equal(pthread_self(), n->thread))
        pthread_cond_wait(&n->idle, &n->mu);
    /* From inside its callback: that may go on for long, while another lock gets this memory. */
    if (n->current == note)
        n->current = NULL;
    pthread_mutex_unlock(&n->mu);
}

bool pawli_log_enabled(const struct pawli_notifier *n, enum pawl_log_level level)
{
    return n->log != NULL && (int)level <= n->log_level;
}

void pawli_log(struct pawli_notifier *n, enum pawl_log_level level, const char *format, ...)
{
    const size_t most = level == PAWL_LOG_ERROR ? ERRORS_MAX : LINES_MAX;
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
    if (line == NULL || n->n_lines >= most) {
        n->n_dropped++;
        free(line);
    } else {
        pawli_list_append(&n->lines, &line->link);
        n->n_lines++;
        pthread_cond_signal(&n->todo);
    }
    pthread_mutex_unlock(&n->mu);
}
