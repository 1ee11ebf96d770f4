/* The supervisor of pawl run: starts the job once the lock is granted, passes signals to it, and
 * gives the lock back when all of the job's processes are gone. */
#include "run/supervisor.h"

#include <errno.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/pidfd.h>
#include <sys/prctl.h>
#include <sys/signalfd.h>
#include <sys/socket.h>
#include <sys/timerfd.h>
#include <sys/wait.h>
#include <unistd.h>

#include "sys/clock.h"
#include "output/exit_codes.h"
#include "output/message.h"
#include "output/i18n.h"

void supervisor_finish(struct supervisor *k, int code)
{
    k->code = code;
    k->state = SUPERVISOR_DONE;
}

static void tell_front(const struct supervisor *k, enum run_word word, int value)
{
    struct run_message m = { (uint8_t)word, (uint8_t)value, 0 };

    /* Without a terminal the job has a group of its own, and there is no shell to tell. */
    if (k->terminal && k->socket >= 0)
        (void)send(k->socket, &m, sizeof m, MSG_NOSIGNAL);
}

void supervisor_tell_stopped(struct supervisor *k, int sig)
{
    tell_front(k, RUN_STOPPED, sig);
}

/* Until the job is told to stop: at the maximum hold, or before the end of a lease that nobody
 * renews. */
static int64_t time_left_ms(const struct supervisor *k)
{
    int64_t left = pawl_lock_max_hold_remaining_ms(k->lock);
    int64_t lease = k->run->terms.lease_ms;

    lease -= supervisor_before_end_ns(k, lease * MS) / MS;
    return k->run->no_renew && (left == PAWL_UNLIMITED || lease < left) ? lease : left;
}

void supervisor_granted(struct supervisor *k)
{
    int64_t now = boot_ns(); /* before we ask for how long */
    int64_t valid_ns = now + pawl_lock_remaining_ms(k->lock) * MS;
    char **env = job_environment(k->run, k->lock, time_left_ms(k));
    int code = run_exit(k->run, EXIT_REFUSED);
    pid_t group = !k->terminal ? 0 : k->front_group > 0 ? k->front_group : -1;

    /* With a terminal the job belongs to the front's group, so that Ctrl-C, Ctrl-Z, fg and
     * pipelines work as without pawl. Without one it gets a group of its own, so that a signal to
     * pawl's group reaches it once, through pawl, and not twice. See open_all() for -1. */
    if (env == NULL)
        print_error(_("cannot start the job: %s"), strerror(ENOMEM));
    else
        code = job_start(k->run, k->signals, env, group, valid_ns, &k->job);
    free(env);
    if (code != 0) {
        k->code = code;
        supervisor_release(k);
        return;
    }
    tell_front(k, RUN_STARTED, 0);
    k->state = SUPERVISOR_RUNNING;
    /* Closing a file may wait for its server: from now on the front knows until when the job may
     * live. */
    supervisor_look(k);
    inherited_fds_close(k->fds);
}

/* --- releasing ---------------------------------------------------------------------------- */

static void released(void *arg, int result)
{
    struct supervisor *k = arg;
    int code = k->code;

    /* What was revoked is told as lost at once, and given back behind that: the close waits. */
    k->given_back = result >= 0 && result != PAWL_LOST_REVOKED;
    if (pawl_is_lost(result) && code < 0) {
        /* The job ended by itself, but somebody else may have been in before. */
        (void)print_failure(_("the job ended, but the lock was lost before"), result);
        code = run_exit(k->run, exit_code_for(result));
    } else if (result < 0) {
        (void)print_failure(_("the job ended, but the release was not confirmed"), result);
    } else if (result == PAWL_STILL_HELD && k->run->outer == NULL && k->run->owner == NULL) {
        /* The next one waits, and sees nobody at work. */
        print_notice(
            _("the job ended, but its owner took the lock again (pawl acquire in the job?): it "
              "stays held until that is given back or the lease ends"));
    }
    supervisor_finish(k, code >= 0 ? code : k->job_code);
}

void supervisor_release(struct supervisor *k)
{
    k->state = SUPERVISOR_RELEASING;
    if (k->lock == NULL || pawl_lock_release_async(k->lock, released, k) < 0)
        supervisor_finish(k, k->code >= 0 ? k->code : k->job_code);
}

/* --- the job's processes ------------------------------------------------------------------- */

static void job_ended(struct supervisor *k, int status)
{
    bool had_lock = job_say_error(k->run, &k->job);

    k->job.pid = 0;
    k->ended_by = WIFSIGNALED(status) ? WTERMSIG(status) : 0;
    k->job_code = k->ended_by != 0 ? 128 + k->ended_by : WEXITSTATUS(status);
    if (!had_lock && k->code < 0)
        k->code = k->job_code;
}

/* Everything that ended, orphans too, which come to us because we are a subreaper. */
static void reap(struct supervisor *k)
{
    int status;
    pid_t pid;

    while ((pid = waitpid(-1, &status, WNOHANG | WUNTRACED | WCONTINUED)) > 0) {
        if (WIFSTOPPED(status)) {
            if (pid == k->job.pid)
                supervisor_tell_stopped(k, WSTOPSIG(status));
        } else if (WIFCONTINUED(status)) {
            /* Continued by somebody else than the shell: the front goes on too. */
            if (pid == k->job.pid && k->terminal && getppid() == k->shared->front)
                (void)kill(k->shared->front, SIGCONT);
        } else if (pid == k->job.pid) {
            job_ended(k, status);
        }
    }
    if (k->state != SUPERVISOR_RUNNING && k->state != SUPERVISOR_STOPPING &&
        k->state != SUPERVISOR_LINGERING)
        return;
    if (pid < 0 && errno == ECHILD)
        supervisor_release(k);
    else if (k->job.pid == 0 && k->state == SUPERVISOR_RUNNING &&
             k->run->leftover == LEFTOVER_LEAVE)
        supervisor_release(k);
    else if (k->job.pid == 0 && k->state == SUPERVISOR_RUNNING)
        supervisor_linger(k);
}

/* --- signals ------------------------------------------------------------------------------- */

/* The job's pid is not reused as long as we have not waited for it. A job that left the front's
 * group, as timeout(1) and setsid(1) do, got nothing from the terminal. That tells a whole group,
 * and all that it stopped must go on again. */
static void pass_on(const struct supervisor *k, int sig, bool job_has_it)
{
    pid_t job = k->job.pid;
    pid_t group = getpgid(job);

    if (!job_has_it || group != k->front_group)
        (void)kill(group == job && (job_has_it || sig == SIGCONT) ? -job : job, sig);
}

static void take_signal(struct supervisor *k, int sig, bool job_has_it)
{
    switch (k->state) {
    case SUPERVISOR_LOOKING:
    case SUPERVISOR_ASKING:
    case SUPERVISOR_PAUSED:
        supervisor_signal_waiting(k, sig);
        return;
    case SUPERVISOR_RUNNING:
        if (k->job.pid > 0)
            pass_on(k, sig, job_has_it);
        /* Who wants it to end does not mean: once somebody continues it. */
        if (k->job.pid > 0 && sig == SIGTERM && tree_is_stopped(k->job.pid))
            (void)kill(k->job.pid, SIGCONT);
        return;
    case SUPERVISOR_LINGERING:
        /* Who waits for a daemon and is told to end, does not wait any more. Anything else is for
         * the daemon itself: the end of the login that started it must not end it. Nor must the
         * Ctrl-C of a script that started us by '&': there the shell has INT ignored. Ctrl-Z may
         * have stopped the daemon, and only a shell that sees us stop continues it. */
        if (k->kill_ns == 0) {
            if (signals_ignored(k->signals, sig))
                return;
            if (sig == SIGTSTP)
                supervisor_tell_stopped(k, sig);
            if (sig == SIGINT || sig == SIGQUIT || sig == SIGTERM) {
                k->ended_by = sig;
                supervisor_stop(k, 128 + sig, strsignal(sig));
            }
            return;
        }
        /* fall through */
    case SUPERVISOR_STOPPING:
        if (signal_terminates(sig) || sig == SIGCONT)
            (void)tree_signal(getpid(), 0, sig);
        return;
    default:
        /* Releasing: at most a second more, and the job's own code is the answer. */
        return;
    }
}

static void take_signals(struct supervisor *k)
{
    struct signalfd_siginfo si;

    while (read(k->signals->fd, &si, sizeof si) == (ssize_t)sizeof si) {
        /* In the front's group, see open_all(): the front has it too, and passes it on. */
        bool front_has_it = si.ssi_code == SI_KERNEL && getpgrp() == k->front_group;

        if (si.ssi_signo == SIGCHLD)
            reap(k);
        else if (!front_has_it && !signal_from_own_write(&si))
            take_signal(k, (int)si.ssi_signo, false);
    }
}

/* The front was killed: nobody waits for the job's result, and whoever killed it wanted the job
 * gone. */
static void front_gone(struct supervisor *k)
{
    k->socket = -1;
    if (k->ask_id != 0)
        (void)pawl_cancel(k->client, k->ask_id);
    else if (k->state == SUPERVISOR_PAUSED || k->state == SUPERVISOR_LOOKING)
        supervisor_finish(k, EXIT_LOST);
    else if (k->state == SUPERVISOR_RUNNING || k->state == SUPERVISOR_LINGERING) {
        supervisor_stop(k, EXIT_LOST, _("pawl itself was killed"));
        k->kill_ns = boot_ns();
    }
}

/* What is stopped when its shell ends would stay so, and hold the lock. The kernel ends such a
 * group by a hangup, but not this one: to it we look like a shell that the job still has. */
static void shell_ended(struct supervisor *k)
{
    close(k->shell);
    k->shell = -1;
    if (getppid() != k->shared->front || !tree_is_stopped(k->shared->front))
        return;
    (void)kill(-k->front_group, SIGHUP);
    (void)kill(-k->front_group, SIGCONT);
}

static void take_words(struct supervisor *k)
{
    struct run_message m;
    ssize_t n;

    while ((n = recv(k->socket, &m, sizeof m, MSG_DONTWAIT)) == (ssize_t)sizeof m)
        if (m.word == RUN_SIGNAL)
            take_signal(k, m.value, m.job_has_it != 0);
        else if (m.word == RUN_GOES_ON)
            supervisor_go_on(k);
    if (n == 0 || (n < 0 && errno != EAGAIN && errno != EINTR))
        front_gone(k);
}

/* --- the loop ------------------------------------------------------------------------------ */

static void one_turn(struct supervisor *k)
{
    struct pollfd fds[] = {
        { k->shell, POLLIN, 0 },
        { k->signals->fd, POLLIN, 0 },
        { k->socket, POLLIN, 0 },
        { k->timer, POLLIN, 0 },
        { pawl_client_fd(k->client), POLLIN, 0 },
        /* Readable for good once lost: no news while the job is being stopped. */
        { k->state == SUPERVISOR_RUNNING || (k->state == SUPERVISOR_LINGERING && k->kill_ns == 0)
              ? pawl_lock_fd(k->lock)
              : -1,
          POLLIN, 0 },
    };

    supervisor_look(k);
    (void)poll(fds, sizeof fds / sizeof fds[0], supervisor_say_waiting(k));
    /* The lock before everything else: after a suspend the first thing to know is that it went. */
    supervisor_look(k);
    if (fds[0].revents != 0)
        shell_ended(k);
    take_signals(k);
    if (k->socket >= 0)
        take_words(k);
    supervisor_ask_again(k);
    if (k->state != SUPERVISOR_DONE)
        (void)pawl_client_dispatch(k->client);
    reap(k);
}

static int open_all(struct supervisor *k)
{
    int rc = 0;

    /* Gone before we looked: the number may be somebody else's. */
    if (getppid() != k->shared->front)
        return EXIT_LOST;
    k->front_group = getpgrp();
    k->terminal = has_terminal();
    if (k->terminal && k->front_group > 1)
        k->shell = pidfd_open(tree_find_shell(), 0);
    /* A group of our own: Ctrl-C and a KILL of the group are not for us. But one from outside of
     * our PID namespace (unshare, nsenter) has no number here, 0: who leaves it cannot put the job
     * into it, which then could not read the terminal. */
    if (!k->terminal || k->front_group > 0)
        (void)setpgid(0, 0);
    (void)prctl(PR_SET_CHILD_SUBREAPER, 1);
    k->timer = timerfd_create(CLOCK_BOOTTIME, TFD_CLOEXEC | TFD_NONBLOCK);
    if (k->timer < 0) {
        print_error(_("cannot start the job: %s"), strerror(errno));
        return EXIT_REFUSED;
    }
    if (k->run->owner != NULL)
        rc = pawl_owner_parse(k->run->owner, &k->owner);
    else if (k->run->outer == NULL)
        rc = pawl_owner_new(k->run->label, &k->owner);
    if (rc < 0)
        return print_failure(k->run->owner != NULL ? _("the owner") : _("the label"), rc);
    return options_client(&k->run->opt, &k->client);
}

int supervisor_run(const struct run *run, const struct signals *signals, struct inherited_fds *fds,
                   int socket, struct run_shared *shared)
{
    struct supervisor k = { .run = run,
                            .signals = signals,
                            .fds = fds,
                            .shared = shared,
                            .socket = socket,
                            .shell = -1,
                            .timer = -1,
                            .state = SUPERVISOR_PAUSED,
                            .code = -1 };
    int code = open_all(&k);

    if (code != 0) {
        code = run_exit(run, code);
    } else {
        supervisor_ask(&k);
        while (k.state != SUPERVISOR_DONE)
            one_turn(&k);
        code = k.code;
    }
    atomic_store(&shared->kill_by_ns, 0);
    atomic_store(&shared->ended_by, k.ended_by);
    atomic_store(&shared->exit_code, code);
    /* Else it ends with the process, which is faster. */
    if (!k.given_back) {
        pawl_lock_free(k.lock);
        pawl_client_close(k.client);
        pawl_owner_free(k.owner);
    }
    return code;
}
