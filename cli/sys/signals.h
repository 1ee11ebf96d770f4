/* Receives signals through a signalfd. */
#ifndef CLI_SYS_SIGNALS_H
#define CLI_SYS_SIGNALS_H

#include <signal.h>
#include <stdbool.h>
#include <sys/signalfd.h>

/* The signal state at startup, which the job inherits. */
struct signals {
    sigset_t mask;
    struct sigaction action[NSIG];
    int fd; /* signalfd */
};

/* Blocks all signals except faults and opens the signalfd. Returns 0, or -1 with errno set. */
int signals_init(struct signals *s);
/* Restores the startup state. Async-signal-safe. */
void signals_restore(const struct signals *s);
/* True if @sig was ignored at startup, for example by nohup. */
bool signals_ignored(const struct signals *s, int sig);
/* True if the default action of @sig terminates a process. */
bool signal_terminates(int sig);
/* True for a SIGPIPE or SIGXFSZ caused by this process's own write. */
bool signal_from_own_write(const struct signalfd_siginfo *si);

#endif
