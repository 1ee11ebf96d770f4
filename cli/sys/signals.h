/* Signals as events: all are blocked and read from a descriptor. */
#ifndef CLI_SYS_SIGNALS_H
#define CLI_SYS_SIGNALS_H

#include <signal.h>
#include <stdbool.h>
#include <sys/signalfd.h>

/* How signals were when pawl was started; the job of pawl run gets them back. */
struct signals {
    sigset_t mask; /* blocked at the start */
    struct sigaction action[NSIG];
    int fd; /* signalfd of everything that can be passed on */
};

/* Block and watch all signals but faults.
 * 0 or an exit code after the message. */
int signals_init(struct signals *s);
/* In the job between fork and exec: everything as it was. */
void signals_restore(const struct signals *s);
/* Was it ignored when pawl was started? Then it neither cancels nor ends anything. */
bool signals_ignored(const struct signals *s, int sig);
/* Would it end a program that does nothing about it? */
bool signal_terminates(int sig);
/* Was it raised by a write of our own, to a closed stderr or to a log at the limit of its size?
 * Then nobody wants anything by it. */
bool signal_from_own_write(const struct signalfd_siginfo *si);

#endif
