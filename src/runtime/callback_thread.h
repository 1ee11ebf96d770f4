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
    unsigned generation;       /* see pawli_fork_watch() */
    struct pawli_mutex mutex;  /* guards the members below */
    struct pawli_cond changed; /* any of them */
    struct pawli_list tasks;
    const struct pawli_task *current;
    bool running;
    bool stopped;
};

void pawli_callback_thread_init(struct pawli_callback_thread *thread, const char *name);
/* Idempotent. Returns 0 or PAWL_ESYSTEM. */
int pawli_callback_thread_start(struct pawli_callback_thread *thread);
/* Delivers everything queued and joins the thread. Later events and lines are dropped. */
void pawli_callback_thread_stop(struct pawli_callback_thread *thread);
void pawli_callback_thread_destroy(struct pawli_callback_thread *thread);

/* The undelivered events of one lock. Embedded in its handle, so that an event needs no memory. */
struct pawli_events {
    struct pawli_callback_thread *thread; /* its mutex guards the members from task on */
    struct pawl_lock *lock;
    pawl_event_cb cb; /* may be NULL */
    void *arg;
    struct pawli_task task;
    bool open;
    unsigned pending; /* a bit for each enum pawl_event */
    int results[PAWL_EVENT_LOST + 1];
};

/* Queues an event. Undelivered AT_RISK and RECOVERED events cancel each other. */
void pawli_events_add(struct pawli_events *events, enum pawl_event event, int result);
/* Enables delivery. Call once the application has received the handle. */
void pawli_events_open(struct pawli_events *events);
/* Disables delivery. Waits for a running callback, unless called from that callback. */
void pawli_events_close(struct pawli_events *events);

struct pawli_logger {
    struct pawli_callback_thread thread;
    const struct pawl_client_options *opts; /* the callback and the level */
    atomic_size_t n_queued;
    atomic_size_t n_dropped;
};

/* Queues a line. If the log callback falls behind, lines are dropped and counted. */
void pawli_log(struct pawli_logger *logger, enum pawl_log_level level, enum pawl_log_kind kind,
               const char *format, ...) __attribute__((format(printf, 4, 5)));
bool pawli_log_enabled(const struct pawli_logger *logger, enum pawl_log_level level);

#endif
