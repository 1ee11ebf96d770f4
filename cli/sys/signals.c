/* Receives signals through a signalfd. */
#include "sys/signals.h"

#include <stddef.h>
#include <unistd.h>

/* SIGABRT is not listed: service managers send it to get a core dump of the job. */
static bool is_fault(int sig)
{
    return sig == SIGSEGV || sig == SIGBUS || sig == SIGFPE || sig == SIGILL || sig == SIGTRAP ||
           sig == SIGSYS;
}

int signals_init(struct signals *s)
{
    sigset_t all;

    for (int sig = 1; sig < NSIG; sig++)
        (void)sigaction(sig, NULL, &s->action[sig]);
    sigfillset(&all);
    for (int sig = 1; sig < NSIG; sig++)
        if (is_fault(sig))
            sigdelset(&all, sig);
    (void)sigprocmask(SIG_BLOCK, &all, &s->mask);
    /* If SIGCHLD stayed ignored, the kernel would discard the job's exit status. */
    (void)sigaction(SIGCHLD, &(struct sigaction){ .sa_handler = SIG_DFL }, NULL);
    s->fd = signalfd(-1, &all, SFD_CLOEXEC | SFD_NONBLOCK);
    return s->fd < 0 ? -1 : 0;
}

void signals_restore(const struct signals *s)
{
    (void)sigaction(SIGCHLD, &s->action[SIGCHLD], NULL);
    (void)sigprocmask(SIG_SETMASK, &s->mask, NULL);
}

bool signals_ignored(const struct signals *s, int sig)
{
    return sig > 0 && sig < NSIG && s->action[sig].sa_handler == SIG_IGN;
}

bool signal_terminates(int sig)
{
    switch (sig) {
    case SIGCHLD:
    case SIGCONT:
    case SIGURG:
    case SIGWINCH:
    case SIGTSTP:
    case SIGTTIN:
    case SIGTTOU:
        return false;
    default:
        return true;
    }
}

bool signal_from_own_write(const struct signalfd_siginfo *si)
{
    return (si->ssi_signo == SIGPIPE || si->ssi_signo == SIGXFSZ) &&
           si->ssi_pid == (uint32_t)getpid();
}
