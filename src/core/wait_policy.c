/* Decides which errors an acquire retries, when it times out, and with which result. */
#include "core/wait_policy.h"

#include <stdbool.h>
#include <stdint.h>

#include <pawl.h>

#include "platform/libc.h"
#include "platform/platform.h"

bool pawli_wait_retries(int error, bool try_once, bool maybe_granted)
{
    /* A retry cannot fix an unsupported version. Retry only to resolve a possible earlier grant. */
    if (error == PAWL_EVERSION)
        return maybe_granted;
    switch (pawl_result_class(error)) {
    case PAWL_CLASS_INDETERMINATE:
        return true;
    case PAWL_CLASS_RETRYABLE:
    case PAWL_CLASS_UNAVAILABLE:
        return error != PAWL_EQUEUEFULL && (!try_once || maybe_granted);
    default:
        return false;
    }
}

bool pawli_wait_found_no_server(int error)
{
    return error == PAWL_ECONNECT || error == PAWL_ERESOLVE || error == PAWL_ETLS ||
           error == PAWL_ENOTPRIMARY;
}

int64_t pawli_wait_deadline_ns(int64_t deadline_ns, int64_t attempt_until_ns, bool found_busy,
                               int error, bool searches, bool maybe_granted)
{
    if (found_busy || (error != 0 && !pawli_wait_retries(error, !searches, maybe_granted)))
        return deadline_ns;
    return MAX(deadline_ns, attempt_until_ns);
}

int64_t pawli_wait_probe_ns(int64_t deadline_ns, int64_t replied_ns)
{
    int64_t probe_ns = deadline_ns - PAWLI_PROBE_NS;

    return deadline_ns == PAWLI_NEVER || replied_ns >= probe_ns ? PAWLI_NEVER : probe_ns;
}

int pawli_wait_timeout_result(const struct pawli_wait_status *status, int64_t now_ns)
{
    bool stalled =
        status->pending_since_ns <= now_ns - 2 * status->round_trip_ns - PAWLI_STALLED_NS;

    if (status->error == 0)
        return status->saw_busy && !stalled ? PAWL_EBUSY : PAWL_EINDETERMINATE;
    /* If the store may have granted the lock, do not return an error such as PAWL_ECONNECT, whose
     * class promises the caller that the request was not executed. */
    if (status->maybe_granted && pawl_result_class(status->error) != PAWL_CLASS_INDETERMINATE)
        return PAWL_EINDETERMINATE;
    return status->error;
}
