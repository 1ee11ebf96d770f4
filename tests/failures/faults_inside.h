/* What the wrapped calls ask before they are made; see faults.h. */
#ifndef TESTS_FAILURES_FAULTS_INSIDE_H
#define TESTS_FAILURES_FAULTS_INSIDE_H

#include "failures/faults.h"

/* Count this call as a point of @fault, and say whether it has it. */
bool faults_strike(enum fault fault, const char *call, const void *from);

#define STRIKES(fault)                                                                             \
    faults_strike((fault), __func__ + sizeof "__wrap", __builtin_return_address(0))

#endif
