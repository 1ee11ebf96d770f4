/*
 * The event log: one line per event with a CLOCK_BOOTTIME timestamp. Lines are written whole, so
 * the file stays readable after SIGKILL.
 */
#ifndef TESTS_FAULT_INJECTION_EVENTS_H
#define TESTS_FAULT_INJECTION_EVENTS_H

#include <stdint.h>

int64_t boot_ns(void);

/* Opens @path for appending. Exits on failure. */
void events_open(const char *path);

/* Writes the line "@at_ns KIND ...". Thread-safe. */
void event(int64_t at_ns, const char *format, ...) __attribute__((format(printf, 2, 3)));

/* Prints @what and errno, then exits. */
_Noreturn void die(const char *what);

/* Parses a decimal integer. Exits on failure. */
int64_t number(const char *text);

#endif
