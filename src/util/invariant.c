/* The switch for the internal checks. The build compiles this file twice: without PAWLI_CHECKED for
 * the released library, and with it for tests. */
#include "util/invariant.h"

#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>

#ifdef PAWLI_CHECKED
const bool pawli_check_invariants = true;
#else
const bool pawli_check_invariants = false;
#endif

_Noreturn void pawli_invariant_failed(const char *file, int line, const char *message)
{
    /* This function is never called while the checks are off. Telling the compiler so removes the
     * code below, and the released library does not even import abort(). */
    if (!pawli_check_invariants)
        __builtin_unreachable();
    (void)fprintf(stderr, "%s:%d: %s\n", file, line, message);
    abort();
}
