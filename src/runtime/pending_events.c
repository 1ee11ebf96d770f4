#include "runtime/pending_events.h"

#include <string.h>

void pawli_pending_events_init(struct pawli_pending_events *events, struct pawl_lock *lock,
                               pawl_event_cb cb, void *arg)
{
    memset(events, 0, sizeof *events);
    pawli_list_init(&events->link);
    events->lock = lock;
    events->cb = cb;
    events->has_callback = cb != NULL;
    events->arg = arg;
}

void pawli_pending_events_add(struct pawli_pending_events *events, enum pawl_event event,
                              int result)
{
    switch (event) {
    case PAWL_EVENT_AT_RISK:
        events->at_risk = !events->recovered;
        events->recovered = false;
        events->at_risk_result = result;
        break;
    case PAWL_EVENT_RECOVERED:
        events->recovered = !events->at_risk;
        events->at_risk = false;
        break;
    case PAWL_EVENT_EXPIRING:
        events->expiring = true;
        break;
    case PAWL_EVENT_LOST:
        events->lost = true;
        events->lost_result = result;
        break;
    }
}

bool pawli_pending_events_is_due(const struct pawli_pending_events *events)
{
    bool any = events->at_risk || events->recovered || events->expiring || events->lost;

    return any && events->open && events->cb != NULL;
}

bool pawli_pending_events_next(struct pawli_pending_events *events, enum pawl_event *ret_event,
                               int *ret_result)
{
    *ret_result = 0;
    if (events->at_risk) {
        events->at_risk = false;
        *ret_event = PAWL_EVENT_AT_RISK;
        *ret_result = events->at_risk_result;
    } else if (events->recovered) {
        events->recovered = false;
        *ret_event = PAWL_EVENT_RECOVERED;
    } else if (events->expiring) {
        events->expiring = false;
        *ret_event = PAWL_EVENT_EXPIRING;
        *ret_result = PAWL_EXPIRING;
    } else if (events->lost) {
        events->lost = false;
        *ret_event = PAWL_EVENT_LOST;
        *ret_result = events->lost_result;
    } else {
        return false;
    }
    return true;
}
