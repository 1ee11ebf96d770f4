/* The front of pawl run: passes signals to the supervisor and stops with the job. It holds no
 * connection; it ends the job only if the supervisor cannot. */
#include <poll.h>
#include <sys/signalfd.h>
#include <sys/socket.h>
#include <sys/timerfd.h>
#include <sys/wait.h>
#include <unistd.h>

#include "sys/clock.h"
#include "output/exit_codes.h"
#include "output/message.h"
#include "run/run.h"
#include "output/i18n.h"

struct front {
    const struct run *run;
    const struct signals *signals;
    struct run_shared *shared;
    pid_t supervisor; /* 0 once it has been waited for */
    int socket;
    int timer;
    int parent;    /* see struct run; -1 once it has ended */
    bool with_job; /* the job is in our process group */
};

static void tell_supervisor(struct front *f, enum run_word word, int sig, bool job_has_it)
{
    struct run_message m = { (uint8_t)word, (uint8_t)sig, job_has_it };

    (void)send(f->socket, &m, sizeof m, MSG_NOSIGNAL);
}

/* All children: the supervisor, and orphans if we are process 1 or the supervisor is gone. */
static void reap(struct front *f)
{
    pid_t pid;

    while ((pid = waitpid(-1, NULL, WNOHANG)) > 0)
        if (pid == f->supervisor)
            f->supervisor = 0;
}

/* What a terminal sends, it sends to the whole foreground group. But its hangup goes to the leader
 * of the session alone; and other signals of the kernel, as that of an alarm set before pawl was
 * started, to one process. */
static bool is_for_group(const struct signalfd_siginfo *si)
{
    if (si->ssi_code != SI_KERNEL)
        return false;
    switch (si->ssi_signo) {
    case SIGINT:
    case SIGQUIT:
    case SIGTSTP:
    case SIGTTIN:
    case SIGTTOU:
    case SIGWINCH:
        return true;
    case SIGHUP:
    case SIGCONT:
        return getsid(0) != getpid();
    default:
        return false;
    }
}

/* A supervisor that is frozen takes nothing, and waiting for it would let the deadline pass. So a
 * signal for which there is no room is not taken either: the system keeps one of each kind. */
static bool has_room(const struct front *f)
{
    struct pollfd p = { f->socket, POLLOUT, 0 };

    return f->socket < 0 || poll(&p, 1, 0) != 0;
}

static void take_signals(struct front *f)
{
    struct signalfd_siginfo si;

    while (has_room(f) && read(f->signals->fd, &si, sizeof si) == (ssize_t)sizeof si) {
        int sig = (int)si.ssi_signo;

        if (sig == SIGCHLD)
            reap(f);
        else if (!signal_from_own_write(&si))
            tell_supervisor(f, RUN_SIGNAL, sig, f->with_job && is_for_group(&si));
    }
}

/* Do as the job did, so that the shell sees it. If that is to stop, goes on when the shell
 * continues us. */
static void act_as_job(int sig)
{
    struct sigaction was;
    sigset_t only;

    sigemptyset(&only);
    sigaddset(&only, sig);
    (void)sigaction(sig, &(struct sigaction){ .sa_handler = SIG_DFL }, &was);
    (void)raise(sig);
    (void)sigprocmask(SIG_UNBLOCK, &only, NULL);
    (void)sigprocmask(SIG_BLOCK, &only, NULL);
    (void)sigaction(sig, &was, NULL);
}

/* Where nobody could continue it, as below ssh -t, the kernel lets Ctrl-Z stop no program. But for
 * it our supervisor looks like a shell that could. */
static void stopped(int sig)
{
    if (sig != SIGTSTP || tree_find_shell() != 0)
        act_as_job(sig);
    else
        (void)kill(0, SIGCONT);
}

static void take_words(struct front *f)
{
    struct run_message m;
    ssize_t n;

    /* RUN_TIME needs nothing: the timer is set anew after every word. */
    while ((n = recv(f->socket, &m, sizeof m, MSG_DONTWAIT)) == (ssize_t)sizeof m) {
        if (m.word == RUN_STARTED) {
            /* A Ctrl-C from before the job was in the group is not lost. */
            take_signals(f);
            f->with_job = true;
        } else if (m.word == RUN_STOPPED) {
            stopped(m.value);
            tell_supervisor(f, RUN_GOES_ON, 0, false);
        }
    }
    if (n == 0)
        f->socket = -1; /* closed by exit; poll() leaves negative numbers out */
}

static void arm(struct front *f)
{
    int64_t at = atomic_load(&f->shared->kill_by_ns);
    struct itimerspec when = { { 0, 0 }, { at / 1000000000, at % 1000000000 } };

    (void)timerfd_settime(f->timer, TFD_TIMER_ABSTIME, &when, NULL);
}

static void end_job(pid_t root, unsigned long long since)
{
    if (!tree_kill(root, since))
        print_error(
            _("processes of the job may be left: they do not end by KILL, or /proc does not show "
              "them"));
}

/* As if whoever ended it had ended us too. */
static void parent_ended(struct front *f)
{
    f->parent = -1;
    (void)kill(getpid(), SIGTERM);
}

/* The supervisor did not move the time on: it is frozen, or starved; or it said why it stops the
 * job, whose processes take long to end, or cannot be killed. The lease may pass on now. */
static void check_deadline(struct front *f)
{
    int64_t at = atomic_load(&f->shared->kill_by_ns);
    int code = atomic_load(&f->shared->stop_code);

    if (f->supervisor <= 0 || at == 0 || boot_ns() < at)
        return;
    if (code < 0) {
        print_error(_("the process that holds the lock does not answer; stopping the job"));
        code = run_exit(f->run, EXIT_LOST);
    }
    end_job(f->supervisor, 0);
    atomic_store(&f->shared->kill_by_ns, 0);
    atomic_store(&f->shared->exit_code, code);
    atomic_store(&f->shared->ended_by, SIGKILL);
    (void)kill(f->supervisor, SIGKILL); /* ours and not waited for: no reused number */
}

/* The supervisor ended without a word: killed. What it left behind is ours now. */
static int without_supervisor(struct front *f)
{
    print_error(_("the process that holds the lock was killed; stopping the job"));
    end_job(getpid(), f->shared->since);
    atomic_store(&f->shared->ended_by, SIGKILL);
    reap(f);
    return run_exit(f->run, EXIT_LOST);
}

/* A shell that runs a script goes on with its next command unless this one died of Ctrl-C. */
static void die_as_job(const struct run_shared *shared, int code)
{
    if (code == 128 + SIGINT && atomic_load(&shared->ended_by) == SIGINT && has_terminal())
        act_as_job(SIGINT);
}

int front_run(const struct run *run, const struct signals *signals, pid_t supervisor, int socket,
              struct run_shared *shared)
{
    struct front f = { run, signals, shared, supervisor, socket, -1, run->parent, false };
    int code;

    f.timer = timerfd_create(CLOCK_BOOTTIME, TFD_CLOEXEC | TFD_NONBLOCK);
    while (f.supervisor > 0) {
        bool room = has_room(&f);
        struct pollfd fds[] = { { room ? signals->fd : -1, POLLIN, 0 },
                                { f.socket, room ? POLLIN : POLLIN | POLLOUT, 0 },
                                { f.timer, POLLIN, 0 },
                                { f.parent, POLLIN, 0 } };

        arm(&f);
        /* If the system had no timer for us, look often. */
        (void)poll(fds, 4, f.timer < 0 ? 50 : -1);
        if (fds[3].revents != 0)
            parent_ended(&f);
        take_signals(&f);
        if (f.socket >= 0)
            take_words(&f);
        check_deadline(&f);
    }
    code = atomic_load(&shared->exit_code);
    if (code < 0)
        code = without_supervisor(&f);
    /* A shell does this for a program that died of a signal, but we do not die. */
    if (atomic_load(&shared->ended_by) != 0)
        terminal_give_back(&shared->terminal);
    /* Job and lock are gone: now there is time for a slow reader, and a signal may end that. */
    if (message_is_late()) {
        (void)sigaction(SIGPIPE, &(struct sigaction){ .sa_handler = SIG_IGN }, NULL);
        signals_restore(signals);
        message_write_late();
    }
    die_as_job(shared, code);
    return code;
}
