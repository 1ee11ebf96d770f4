/* Receives signals through a signalfd. */
#include "sys/signals.h"

#include <signal.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <unistd.h>

static sigset_t original_mask;
static struct sigaction original_actions[NSIG];

int signals_init(void)
{
    /* The signals that stay unblocked. SIGABRT is not among them, so that it is forwarded: service
     * managers send it to get a core dump of the job. */
    static const int faults[] = { SIGSEGV, SIGBUS, SIGFPE, SIGILL, SIGTRAP, SIGSYS };
    sigset_t all;

    for (int sig = 1; sig < NSIG; sig++)
        (void)sigaction(sig, NULL, &original_actions[sig]);
    sigfillset(&all);
    for (size_t i = 0; i < sizeof faults / sizeof faults[0]; i++)
        sigdelset(&all, faults[i]);
    (void)sigprocmask(SIG_BLOCK, &all, &original_mask);
    /* pawl may have been started with SIGCHLD ignored. Reset that, or the kernel would discard the
     * job's exit status. */
    (void)sigaction(SIGCHLD, &(struct sigaction){ .sa_handler = SIG_DFL }, NULL);
    return signalfd(-1, &all, SFD_CLOEXEC | SFD_NONBLOCK);
}

bool signals_read(int fd, struct signalfd_siginfo *ret_info)
{
    while (read(fd, ret_info, sizeof *ret_info) == (ssize_t)sizeof *ret_info)
        if ((ret_info->ssi_signo != SIGPIPE && ret_info->ssi_signo != SIGXFSZ) ||
            ret_info->ssi_pid != (uint32_t)getpid())
            return true;
    return false;
}

int signals_exit_code(int fd)
{
    struct signalfd_siginfo si;

    while (signals_read(fd, &si))
        if (signal_terminates((int)si.ssi_signo) && !signal_was_ignored((int)si.ssi_signo))
            return 128 + (int)si.ssi_signo;
    return 0;
}

void signals_restore(void)
{
    (void)sigaction(SIGCHLD, &original_actions[SIGCHLD], NULL);
    (void)sigprocmask(SIG_SETMASK, &original_mask, NULL);
}

bool signal_was_ignored(int sig)
{
    return sig > 0 && sig < NSIG && original_actions[sig].sa_handler == SIG_IGN;
}

bool signal_terminates(int sig)
{
    return sig != SIGCHLD && sig != SIGCONT && sig != SIGURG && sig != SIGWINCH && sig != SIGTSTP &&
           sig != SIGTTIN && sig != SIGTTOU;
}
