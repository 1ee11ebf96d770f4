/* The critical section: a read-modify-write on the resource server. */
#ifndef TESTS_FAULT_INJECTION_SECTION_H
#define TESTS_FAULT_INJECTION_SECTION_H

#include <stdbool.h>
#include <stdint.h>

#include "resource.h"

struct section {
    int resource;
    struct resource_request request;
    int64_t fenced;
    int64_t unfenced;
    bool claimed;
};

/* Enters with @token and @owner, claims, and reads both registers. */
void section_begin(struct section *s, int resource, const char *key, uint64_t token,
                   const char *owner);

/*
 * Increments both registers and leaves. The unfenced write happens only if @held, the result of the
 * last lock check. The fenced write is attempted regardless, to exercise fencing.
 */
void section_end(struct section *s, bool held);

#endif
