/* The callback thread of a client: runs the user's event and log callbacks, so that they can
 * neither delay a renewal nor be delayed by one. Started at the first callback that is set. */
#ifndef PAWLI_RUNTIME_CALLBACK_THREAD_H
#define PAWLI_RUNTIME_CALLBACK_THREAD_H

#include <pthread.h>
#include <stdbool.h>

#include <pawl.h>

#include "runtime/pending_events.h"
#include "util/list.h"

struct pawli_notifier {
    pthread_mutex_t mu;
    pthread_cond_t todo; /* something to tell, or stop */
    pthread_cond_t idle; /* a callback has returned */
    struct pawli_list notes;
    struct pawli_list lines;
    size_t n_lines;
    size_t n_dropped;
    pthread_t thread;
    unsigned generation; /* of the process that has the thread; see fork.h */
    bool running;
    bool stop;
    struct pawli_pending_events *current;
    pawl_log_cb log;
    void *log_arg;
    int log_level;
};

int pawli_notifier_init(struct pawli_notifier *n, pawl_log_cb log, void *log_arg, int log_level);
/* Start the thread if it does not run yet. 0 or PAWL_ESYSTEM. */
int pawli_notifier_start(struct pawli_notifier *n);
/* Tell what is left and end the thread. What comes later is dropped. */
void pawli_notifier_stop(struct pawli_notifier *n);
void pawli_notifier_destroy(struct pawli_notifier *n);

/* The user has the handle now. */
void pawli_pending_events_open(struct pawli_notifier *n, struct pawli_pending_events *note);
/* Tell @event soon. */
void pawli_notify(struct pawli_notifier *n, struct pawli_pending_events *note,
                  enum pawl_event event, int result);
/* Nothing is told to @note any more when this has returned; waits for a callback that runs, unless
 * this is called from inside it. */
void pawli_pending_events_withdraw(struct pawli_notifier *n, struct pawli_pending_events *note);

/* A log line; formatted only if somebody listens at that level. Never blocks: when the callback
 * is slow, lines are dropped and counted. */
void pawli_log(struct pawli_notifier *n, enum pawl_log_level level, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
bool pawli_log_enabled(const struct pawli_notifier *n, enum pawl_log_level level);

#endif
