/* Events of one handle that were not told yet; see note.h. Knows no thread. */
#include "runtime/pending_events.h"

#include <string.h>

void pawli_pending_events_init(struct pawli_pending_events *note, struct pawl_lock *lock,
                               pawl_event_cb cb, void *arg)
{
    memset(note, 0, sizeof *note);
    pawli_list_init(&note->link);
    note->lock = lock;
    note->cb = cb;
    note->listens = cb != NULL;
    note->arg = arg;
}

void pawli_pending_events_add(struct pawli_pending_events *note, enum pawl_event event, int result)
{
    switch (event) {
    case PAWL_EVENT_AT_RISK:
        note->at_risk = !note->recovered;
        note->recovered = false;
        note->at_risk_result = result;
        break;
    case PAWL_EVENT_RECOVERED:
        note->recovered = !note->at_risk;
        note->at_risk = false;
        break;
    case PAWL_EVENT_EXPIRING:
        note->expiring = true;
        break;
    case PAWL_EVENT_LOST:
        note->lost = true;
        note->lost_result = result;
        break;
    }
}

bool pawli_pending_events_is_due(const struct pawli_pending_events *note)
{
    bool any = note->at_risk || note->recovered || note->expiring || note->lost;

    return any && note->open && note->cb != NULL;
}

bool pawli_pending_events_next(struct pawli_pending_events *note, enum pawl_event *ret_event,
                               int *ret_result)
{
    *ret_result = 0;
    if (note->at_risk) {
        note->at_risk = false;
        *ret_event = PAWL_EVENT_AT_RISK;
        *ret_result = note->at_risk_result;
    } else if (note->recovered) {
        note->recovered = false;
        *ret_event = PAWL_EVENT_RECOVERED;
    } else if (note->expiring) {
        note->expiring = false;
        *ret_event = PAWL_EVENT_EXPIRING;
        *ret_result = PAWL_EXPIRING;
    } else if (note->lost) {
        note->lost = false;
        *ret_event = PAWL_EVENT_LOST;
        *ret_result = note->lost_result;
    } else {
        return false;
    }
    return true;
}
