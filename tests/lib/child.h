/* Runs a helper process with pipes to its stdin and stdout. */
#ifndef TESTS_LIB_CHILD_H
#define TESTS_LIB_CHILD_H

#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <sys/types.h>

struct child {
    pid_t pid; /* 0 once reaped */
    int to;
    int from;
    char text[4096]; /* buffered output */
    size_t len;
    char line[1024]; /* the last line of child_expect() */
};

/* Searches PATH for @argv[0]. @env is one extra "NAME=value", or NULL. */
struct child *child_start(const char *const argv[], const char *env);
void child_send(struct child *c, const char *format, ...) __attribute__((format(printf, 2, 3)));
/* Returns the next line that begins with @start, or fails the test after @ms. */
const char *child_expect(struct child *c, const char *start, int64_t ms);
void child_pause(struct child *c);  /* sends SIGSTOP and waits until stopped */
void child_resume(struct child *c); /* SIGCONT */
/* Closes stdin and waits for exit. Returns the exit code, or 128 + signal. */
int child_end(struct child *c, int64_t ms);
/* SIGKILL if it still runs, then frees. NULL is allowed. */
void child_free(struct child *c);

#endif
