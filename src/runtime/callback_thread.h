/* Runs the application's callbacks away from the event loop, so that a slow one cannot delay lease
 * renewal. Lock events and log lines each have a thread. All functions are thread-safe. */
#ifndef PAWLI_RUNTIME_CALLBACK_THREAD_H
#define PAWLI_RUNTIME_CALLBACK_THREAD_H

#include <stdatomic.h>
#include <stdbool.h>

#include <pawl.h>

#include "net/loop.h"
#include "platform/platform.h"
#include "util/list.h"

struct pawli_callback_thread {
    const char *name;
    struct pawli_thread thread;
    unsigned generation;       /* detects that a callback has forked; see pawli_fork_watch() */
    struct pawli_mutex mutex;  /* guards the members below */
    struct pawli_cond changed; /* broadcast when a task is queued or ends, and on stop */
    struct pawli_list tasks;
    const struct pawli_task *current;
    bool running;
    bool stopped;
};

void pawli_callback_thread_init(struct pawli_callback_thread *thread, const char *name);
/* Starts the thread, unless it is already running. Returns 0 or PAWL_ESYSTEM. */
int pawli_callback_thread_start(struct pawli_callback_thread *thread);
/* Runs all queued callbacks and joins the thread. Later lock events and log lines are dropped. */
void pawli_callback_thread_stop(struct pawli_callback_thread *thread);
void pawli_callback_thread_destroy(struct pawli_callback_thread *thread);

/* The events of one lock that its callback has not received yet. The struct is embedded in the
 * handle, so that reporting a loss cannot fail for lack of memory. */
struct pawli_events {
    /* The thread that runs cb. Its mutex guards task, open, pending and results. */
    struct pawli_callback_thread *thread;
    struct pawl_lock *lock;
    pawl_event_cb cb; /* the application's event callback, or NULL */
    void *arg;
    struct pawli_task task;
    bool open;
    unsigned pending; /* one bit for each enum pawl_event that awaits delivery */
    int results[PAWL_EVENT_LONG_HOLD + 1];
};

/* Queues an event for the lock's callback. If both AT_RISK and RECOVERED are waiting, neither is
 * delivered, because the state that the application last saw is correct again. */
void pawli_events_add(struct pawli_events *events, enum pawl_event event, int result);
/* Starts delivering the lock's events to its callback, including those already queued. Call it once
 * the application has received the handle. */
void pawli_events_open(struct pawli_events *events);
/* Stops delivering the lock's events, so that its handle can be freed. Waits for a running
 * callback, unless it is called from that callback. */
void pawli_events_close(struct pawli_events *events);

struct pawli_logger {
    struct pawli_callback_thread thread;
    const struct pawl_client_options *opts; /* provides the log callback and the log level */
    atomic_size_t n_queued;
    atomic_size_t n_dropped;
};

/* Queues a line. If the log callback falls behind, lines are dropped and counted. */
void pawli_log(struct pawli_logger *logger, enum pawl_log_level level, enum pawl_log_kind kind,
               const char *format, ...) __attribute__((format(printf, 4, 5)));
bool pawli_log_enabled(const struct pawli_logger *logger, enum pawl_log_level level);

#endif
