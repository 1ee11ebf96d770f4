/* Checks of the library's internal rules. They are on in the sanitizer builds and in all tests that
 * link the library's internals, such as the simulators. They are off in the library that users get,
 * which must never abort its host. */
#ifndef PAWLI_UTIL_INVARIANT_H
#define PAWLI_UTIL_INVARIANT_H

#include <stdbool.h>

/* Whether the internal checks are on. The value is chosen at link time, so that the simulators run
 * the same object code as users do. Test it with `if`, not `#if`. */
#define PAWL_CHECK_INVARIANTS ((bool)pawli_check_invariants)

/* If checks are on and @condition is false, prints it and aborts. @number refers to the list of
 * invariants at the top of the module. @condition must have no side effects. */
#define PAWL_INVARIANT(number, condition)                                                          \
    PAWLI_CHECK(condition, "invariant " #number " is violated: " #condition)

/* If checks are on and @condition is false, prints it and aborts. Use it for a local rule without a
 * number, such as the precondition of a function. */
#define PAWL_ASSERT(condition) PAWLI_CHECK(condition, "assertion failed: " #condition)

#define PAWLI_CHECK(condition, message)                                                            \
    (PAWL_CHECK_INVARIANTS && !(condition) ? pawli_invariant_failed(__FILE__, __LINE__, message)   \
                                           : (void)0)

extern const bool pawli_check_invariants;

_Noreturn void pawli_invariant_failed(const char *file, int line, const char *message);

#endif
