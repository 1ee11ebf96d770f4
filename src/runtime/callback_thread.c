/* The threads that deliver lock events and log lines to the application's callbacks. */
#include "runtime/callback_thread.h"

#include <stdarg.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <pawl.h>

#include "net/loop.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "util/list.h"

#define LINES_MAX 1000 /* the most log lines that are queued; further lines are dropped */
/* The queue limit for error lines. It is higher, so that an outage that loses thousands of locks
 * still logs each of them. */
#define ERRORS_MAX (20 * LINES_MAX)

/* ---- The thread ---- */

void pawli_callback_thread_init(struct pawli_callback_thread *thread, const char *name)
{
    *thread = (struct pawli_callback_thread){ .name = name, .mutex = PAWLI_MUTEX_INIT };
    pawli_cond_init(&thread->changed);
    pawli_list_init(&thread->tasks);
}

static void *thread_main(void *arg)
{
    struct pawli_callback_thread *thread = arg;

    pawli_thread_set_name(thread->name);
    pawli_mutex_lock(&thread->mutex);
    while (!thread->stopped || !pawli_list_empty(&thread->tasks)) {
        struct pawli_task *task = PAWLI_LIST_POP(&thread->tasks, struct pawli_task, link);

        if (task == NULL) {
            pawli_cond_wait(&thread->changed, &thread->mutex, PAWLI_NEVER);
            continue;
        }
        thread->current = task;
        pawli_mutex_unlock(&thread->mutex);
        task->run(task);
        if (pawli_forked(thread->generation))
            return NULL; /* a callback forked and this is the child: end its only thread */
        pawli_mutex_lock(&thread->mutex);
        thread->current = NULL;
        pawli_cond_broadcast(&thread->changed);
    }
    pawli_mutex_unlock(&thread->mutex);
    return NULL;
}

int pawli_callback_thread_start(struct pawli_callback_thread *thread)
{
    int rc = 0;

    pawli_mutex_lock(&thread->mutex);
    if (!thread->running && !thread->stopped) {
        rc = pawli_fork_watch(&thread->generation);
        if (rc == 0)
            rc = pawli_thread_start(thread_main, thread, &thread->thread);
        thread->running = rc == 0;
    }
    pawli_mutex_unlock(&thread->mutex);
    return rc;
}

void pawli_callback_thread_stop(struct pawli_callback_thread *thread)
{
    pawli_mutex_lock(&thread->mutex);
    thread->stopped = true; /* from here on `running` cannot change, and needs no mutex */
    pawli_cond_broadcast(&thread->changed);
    pawli_mutex_unlock(&thread->mutex);
    if (thread->running)
        pawli_thread_join(thread->thread);
}

void pawli_callback_thread_destroy(struct pawli_callback_thread *thread)
{
    pawli_cond_destroy(&thread->changed);
    pawli_mutex_destroy(&thread->mutex);
}

/* Queues @task and wakes the thread. The caller must hold thread->mutex. */
static void enqueue(struct pawli_callback_thread *thread, struct pawli_task *task)
{
    pawli_list_append(&thread->tasks, &task->link);
    pawli_cond_broadcast(&thread->changed);
}

/* ---- Lock events ---- */

/* Queues the delivery of a lock's pending events, unless it is already queued or is disabled. The
 * caller must hold the callback thread's mutex. */
static void schedule_delivery(struct pawli_events *events)
{
    if (events->open && events->pending != 0 && pawli_list_empty(&events->task.link))
        enqueue(events->thread, &events->task);
}

/* Delivers the first pending event in the order of enum pawl_event. */
static void deliver_event(struct pawli_task *task)
{
    struct pawli_events *events = PAWLI_CONTAINER(task, struct pawli_events, task);
    enum pawl_event event = PAWL_EVENT_AT_RISK;
    bool due;
    int result;

    pawli_mutex_lock(&events->thread->mutex);
    due = events->open && events->pending != 0;
    while (due && (events->pending & 1u << event) == 0)
        event++;
    result = events->results[event];
    events->pending &= ~(1u << event);
    schedule_delivery(events);
    pawli_mutex_unlock(&events->thread->mutex);
    if (due)
        /* The callback may free the handle, so `events` must not be used afterwards. */
        events->cb(events->arg, events->lock, event, result);
}

void pawli_events_add(struct pawli_events *events, enum pawl_event event, int result)
{
    const unsigned opposites = 1u << PAWL_EVENT_AT_RISK | 1u << PAWL_EVENT_RECOVERED;

    if (events->cb == NULL)
        return;
    pawli_mutex_lock(&events->thread->mutex);
    events->results[event] = result;
    events->pending |= 1u << event;
    if ((events->pending & opposites) == opposites)
        events->pending &= ~opposites;
    schedule_delivery(events);
    pawli_mutex_unlock(&events->thread->mutex);
}

void pawli_events_open(struct pawli_events *events)
{
    if (events->cb == NULL)
        return;
    pawli_mutex_lock(&events->thread->mutex);
    events->task.run = deliver_event;
    events->open = true;
    schedule_delivery(events);
    pawli_mutex_unlock(&events->thread->mutex);
}

void pawli_events_close(struct pawli_events *events)
{
    struct pawli_callback_thread *thread = events->thread;

    if (events->cb == NULL)
        return;
    pawli_mutex_lock(&thread->mutex);
    events->open = false;
    pawli_list_remove(&events->task.link);
    while (thread->current == &events->task && !pawli_thread_is_current(thread->thread))
        pawli_cond_wait(&thread->changed, &thread->mutex, PAWLI_NEVER);
    /* If the lock is being freed by its own callback, stop treating that callback as running. A new
     * lock may get the same address, and freeing that lock must not wait for this callback. */
    if (thread->current == &events->task)
        thread->current = NULL;
    pawli_mutex_unlock(&thread->mutex);
}

/* ---- Log lines ---- */

struct line {
    struct pawli_task task;
    struct pawli_logger *logger;
    enum pawl_log_level level;
    enum pawl_log_kind kind;
    char text[];
};

static void deliver_line(struct pawli_task *task)
{
    struct line *line = PAWLI_CONTAINER(task, struct line, task);
    const struct pawl_client_options *opts = line->logger->opts;
    size_t n_dropped = atomic_exchange(&line->logger->n_dropped, 0);
    char text[64];

    line->logger->n_queued--;
    if (n_dropped > 0) {
        (void)snprintf(text, sizeof text, "%zu log lines were dropped", n_dropped);
        opts->log(opts->log_arg, PAWL_LOG_WARN, PAWL_LOG_KIND_LINES_DROPPED, text);
    }
    opts->log(opts->log_arg, line->level, line->kind, line->text);
    free(line);
}

bool pawli_log_enabled(const struct pawli_logger *logger, enum pawl_log_level level)
{
    return logger->opts->log != NULL && (int)level <= logger->opts->log_level;
}

void pawli_log(struct pawli_logger *logger, enum pawl_log_level level, enum pawl_log_kind kind,
               const char *format, ...)
{
    const size_t max_lines = level == PAWL_LOG_ERROR ? ERRORS_MAX : LINES_MAX;
    char text[512];
    struct line *line;
    va_list args;

    if (!pawli_log_enabled(logger, level))
        return;
    va_start(args, format);
    (void)vsnprintf(text, sizeof text, format, args);
    va_end(args);
    line = malloc(sizeof *line + strlen(text) + 1);
    pawli_mutex_lock(&logger->thread.mutex);
    if (line == NULL || logger->n_queued >= max_lines || logger->thread.stopped) {
        logger->n_dropped++;
        free(line);
    } else {
        *line = (struct line){
            .task.run = deliver_line, .logger = logger, .level = level, .kind = kind
        };
        (void)stpcpy(line->text, text);
        logger->n_queued++;
        enqueue(&logger->thread, &line->task);
    }
    pawli_mutex_unlock(&logger->thread.mutex);
}
