/* Helpers for returning result codes, and for setting the thread-local text of
 * pawl_error_detail(). */
#ifndef PAWLI_CORE_RESULT_H
#define PAWLI_CORE_RESULT_H

#include <stdbool.h>

#include <pawl.h>

/* The status of a connection or a store during its first connection attempt. */
#define PAWLI_CONNECTING 50

/* Returns whether @result is a real error. Results such as "busy", "not held" and "lost" are also
 * negative, but they describe the lock and not a failed request. */
static inline bool pawli_is_error(int result)
{
    return result < 0 && pawl_result_class(result) != PAWL_CLASS_NOT_HELD;
}

#define PAWLI_DETAIL_LEN 256
/* The text of pawl_error_detail() when a request times out. All backends use it. */
#define PAWLI_NO_REPLY "no reply: the server is slow or unreachable (see command_timeout)"

void pawli_set_detail(const char *format, ...) __attribute__((format(printf, 1, 2)));

/* Returns @rc. Unless it is 0, also sets pawl_error_detail() to the standard text for @rc, so that
 * the caller does not see the detail of an earlier error. */
int pawli_status(int rc);

/* Converts the result @rc of a call that only reads, after pawl_error_detail() has been set. A read
 * has no effect, so its failure must not say that the request may have been executed. */
int pawli_read_result(int rc);

/* pawli_fail() and pawli_fail_text() set pawl_error_detail() and return @rc. They are defined in
 * the header so that static analyzers can see the returned value. */
#define pawli_fail(rc, ...) (pawli_set_detail(__VA_ARGS__), (rc))
static inline int pawli_fail_text(int rc, const char *text)
{
    return pawli_fail(rc, "%s", text);
}

#endif
