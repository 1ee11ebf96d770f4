/* Receives signals through a signalfd. */
#ifndef CLI_SYS_SIGNALS_H
#define CLI_SYS_SIGNALS_H

#include <signal.h>
#include <stdbool.h>
#include <sys/signalfd.h>

/* Blocks all signals except faults such as SIGSEGV, and returns a signalfd that receives them, or
 * -1 with errno set. */
int signals_init(void);
/* Reads one pending signal, or returns false if there is none. Skips a SIGPIPE or SIGXFSZ that this
 * process's own write has caused. */
bool signals_read(int fd, struct signalfd_siginfo *ret_info);
/* Reads the pending signals. Returns 128 + N if a terminating signal N is among them, otherwise 0.
 */
int signals_exit_code(int fd);
/* Restores the signal mask and the SIGCHLD action from before signals_init(), so that the job
 * inherits the original ones. Async-signal-safe. */
void signals_restore(void);
/* True if @sig was ignored at startup, for example by nohup. */
bool signal_was_ignored(int sig);
/* True if the default action of @sig terminates a process. */
bool signal_terminates(int sig);

#endif
