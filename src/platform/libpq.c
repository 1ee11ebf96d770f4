/* A libpq that is linked needs no loading. See libpq.h. */
#include "platform/libpq.h"

#include <libpq-fe.h>

#include "backends.h"
#include "platform/trust_store.h"

#ifdef PAWL_LAZY_LIBPQ
/* libpawl.so contains the whole static library, and replaces this function. */
__attribute__((weak))
#endif
struct pawli_libpq
pawli_libpq_load(void)
{
    return (struct pawli_libpq){ .inside = (pawli_function)PQsslStruct };
}
