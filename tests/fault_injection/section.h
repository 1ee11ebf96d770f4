/* What a holder does with the judge's resource: claim, read, change, write. */
#ifndef TESTS_FAULT_INJECTION_SECTION_H
#define TESTS_FAULT_INJECTION_SECTION_H

#include <stdbool.h>
#include <stdint.h>

#include "judge.h"

struct section {
    int judge;
    struct judge_ask ask;
    int64_t fenced;
    int64_t unfenced;
    bool claimed;
};

/* Enters with @token and @owner, claims, and reads both registers. */
void section_begin(struct section *s, int judge, const char *key, uint64_t token,
                   const char *owner);

/* Adds one to both registers, and leaves. @held: what the lock said just before. A careful user
 * without fencing writes only then; the fenced write is tried always, for the judge to refuse. */
void section_end(struct section *s, bool held);

#endif
