/* What worker, visit and judge write down: one line per event, stamped with CLOCK_BOOTTIME, whole
 * lines only, so that a SIGKILL at any moment leaves a file that can be read. */
#ifndef TESTS_FAULT_INJECTION_EVENTS_H
#define TESTS_FAULT_INJECTION_EVENTS_H

#include <stdint.h>

int64_t boot_ns(void);

/* Appends to @path; ends the program if it cannot. */
void events_open(const char *path);

/* Writes "@at_ns KIND ..." and a newline. Threads: any. */
void event(int64_t at_ns, const char *format, ...) __attribute__((format(printf, 2, 3)));

/* Prints the reason to stderr and ends the program. */
_Noreturn void die(const char *what);

/* The number in @text; ends the program if it is none. */
int64_t number(const char *text);

#endif
