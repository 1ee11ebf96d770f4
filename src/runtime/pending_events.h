/* What is to be told to one handle of a lock: events collect here until they are told. */
#ifndef PAWLI_RUNTIME_PENDING_EVENTS_H
#define PAWLI_RUNTIME_PENDING_EVENTS_H

#include <stdbool.h>

#include <pawl.h>

#include "util/list.h"

/* Embedded in the handle, so that telling needs no memory. */
struct pawli_pending_events {
    struct pawli_list link; /* in the notifier's notes */
    struct pawl_lock *lock;
    pawl_event_cb cb; /* NULL: withdrawn, or none */
    void *arg;
    bool listens; /* there was one */
    bool open;    /* the user has the handle; before that nothing is told */
    bool at_risk;
    bool recovered;
    bool expiring;
    bool lost;
    int at_risk_result;
    int lost_result;
};

void pawli_pending_events_init(struct pawli_pending_events *note, struct pawl_lock *lock,
                               pawl_event_cb cb, void *arg);
/* @event happened; AT_RISK and RECOVERED that meet before they were told cancel out. */
void pawli_pending_events_add(struct pawli_pending_events *note, enum pawl_event event, int result);
/* Is there something to tell, and somebody to be told? */
bool pawli_pending_events_is_due(const struct pawli_pending_events *note);
/* Take the next event, in the order in which they happen to a hold; false: there is none. */
bool pawli_pending_events_next(struct pawli_pending_events *note, enum pawl_event *ret_event,
                               int *ret_result);

#endif
