/* Makes libpq available. With its two dozen dependencies, libpq takes longer to load than the rest
 * of a short program, so libpawl.so loads it only for a PostgreSQL client (linux/lazy_libpq.c). The
 * static library, from which the self-contained libraries are made too, links it (libpq.c). */
#ifndef PAWLI_PLATFORM_LIBPQ_H
#define PAWLI_PLATFORM_LIBPQ_H

#include "platform/trust_store.h"

struct pawli_libpq {
    const char *error; /* why libpq cannot be used, or NULL */
    /* A function inside libpq, for pawli_openssl_function(). The address of a PQ function would not
     * do, because it may be that of a forwarding function in libpawl. */
    pawli_function inside;
};

/* Call this before any function of libpq, and call none after an error. Thread-safe. */
struct pawli_libpq pawli_libpq_load(void);

#endif
