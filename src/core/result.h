/* Results inside the library, and the thread-local message of pawl_error_detail(). */
#ifndef PAWLI_CORE_RESULT_H
#define PAWLI_CORE_RESULT_H

#include <stdbool.h>

#include <pawl.h>

/* The status of a connection or a store during its first connection attempt. */
#define PAWLI_CONNECTING 50

/* True if a request failed. "Busy", "not held" and "lost" are negative too, but the store replied
 * to those requests. */
static inline bool pawli_is_error(int result)
{
    return result < 0 && pawl_result_class(result) != PAWL_CLASS_NOT_HELD;
}

#define PAWLI_DETAIL_LEN 256
/* The detail of a reply timeout, on every store. */
#define PAWLI_NO_REPLY "no reply: the server is slow or unreachable (see command_timeout)"

void pawli_set_detail(const char *format, ...) __attribute__((format(printf, 1, 2)));

/* Returns @rc. Any result but 0 becomes the message, so that a stale error is not shown with it. */
int pawli_status(int rc);

/* Set the message and return @rc. They are inline so that static analyzers see the result. */
#define pawli_fail(rc, ...) (pawli_set_detail(__VA_ARGS__), (rc))
static inline int pawli_fail_text(int rc, const char *text)
{
    return pawli_fail(rc, "%s", text);
}

#endif
