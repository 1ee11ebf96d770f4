/* Injects allocation and getrandom() failures. List the test under failing_tests in meson.build. */
#ifndef TESTS_UNIT_FAILING_H
#define TESTS_UNIT_FAILING_H

#include <stddef.h>
#include <sys/types.h>

/* Fails one allocation after @n successful ones. -1 disables injection. */
void failing_alloc_after(int n);

/* Outcomes of the next getrandom() calls. Later calls behave normally. */
enum failing_random { RANDOM_INTERRUPTED, RANDOM_SHORT, RANDOM_REFUSED };
void failing_random_set(const enum failing_random *what, size_t n);

#endif
