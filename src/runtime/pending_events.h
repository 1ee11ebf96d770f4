/* Undelivered events of one lock handle. The notifier's mutex guards them. */
#ifndef PAWLI_RUNTIME_PENDING_EVENTS_H
#define PAWLI_RUNTIME_PENDING_EVENTS_H

#include <stdbool.h>

#include <pawl.h>

#include "util/list.h"

/* Embedded in the handle, so that a notification never allocates. */
struct pawli_pending_events {
    struct pawli_list link; /* in the notifier's queue */
    struct pawl_lock *lock;
    pawl_event_cb cb; /* NULL if absent or withdrawn */
    void *arg;
    bool has_callback; /* constant, so readable without the mutex */
    bool open;         /* delivery is enabled */
    bool at_risk;
    bool recovered;
    bool expiring;
    bool lost;
    int at_risk_result;
    int lost_result;
};

void pawli_pending_events_init(struct pawli_pending_events *events, struct pawl_lock *lock,
                               pawl_event_cb cb, void *arg);
/* Records @event. Undelivered AT_RISK and RECOVERED events cancel each other. */
void pawli_pending_events_add(struct pawli_pending_events *events, enum pawl_event event,
                              int result);
/* True if an event is pending and can be delivered. */
bool pawli_pending_events_is_due(const struct pawli_pending_events *events);
/* Removes the next event in lifecycle order. Returns false if there is none. */
bool pawli_pending_events_next(struct pawli_pending_events *events, enum pawl_event *ret_event,
                               int *ret_result);

#endif
