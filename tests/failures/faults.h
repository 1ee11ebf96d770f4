/* Calls that fail when told to: allocations and system calls of libpawl and of the libraries that
 * work for it (libevent, hiredis, OpenSSL). The programs of this folder are linked with --wrap, so
 * that every such call goes through faults_memory.c and faults_calls.c. */
#ifndef TESTS_FAILURES_FAULTS_H
#define TESTS_FAILURES_FAULTS_H

#include <stdbool.h>
#include <stddef.h>

/* Only calls to which it can happen count as points. */
enum fault {
    FAULT_MEMORY,     /* no memory */
    FAULT_REFUSED,    /* a system call fails with an error that it may have */
    FAULT_SHORT,      /* one byte is read or written, whatever was asked for */
    FAULT_INTERRUPTED /* EINTR */
};

/* From now on point number @n (from 1) has @fault. @onwards: and all after it; an interrupted call
 * is then let through when it is made again, since a signal does not last. */
void faults_arm(enum fault fault, bool onwards, unsigned n);

struct faults_seen {
    unsigned n_points; /* calls since the arming to which it could have happened */
    bool hit;          /* it did happen */
    bool felt;         /* and calls may fail; what is short or interrupted is done again */
    const char *call;  /* the first that was hit; else "" */
    size_t from;       /* where in the program it was called: for addr2line */
};
struct faults_seen faults_disarm(void);
struct faults_seen faults_look(void);

/* Calls by this thread do not count and do not fail, until it is turned off as often. For what the
 * test itself does meanwhile. */
void faults_spare(bool on);

/* Blocks of memory that are allocated now. */
long faults_blocks(void);

/* OpenSSL's allocations too. Before anything else. */
void faults_init(void);

#endif
