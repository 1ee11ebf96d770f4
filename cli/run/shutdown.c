/* Ending the job in time: when to look at the lock, TERM, grace, KILL. Starts and releases
 * nothing. */
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/timerfd.h>
#include <unistd.h>

#include "sys/clock.h"
#include "output/exit_codes.h"
#include "output/message.h"
#include "run/supervisor.h"
#include "output/i18n.h"

#define STUCK_NS (2000 * MS)
#define LAST_WORDS_NS (1000 * MS)

/* min(grace, a third of the lease), as the library counts it. */
static int64_t grace_ns(const struct supervisor *k, int64_t span_ns)
{
    int64_t grace = k->run->terms.grace_ms * MS;

    return grace < span_ns / 3 ? grace : span_ns / 3;
}

/* What is kept back for KILL to do its work before the lease can pass on. */
static int64_t reserve_ns(int64_t span_ns)
{
    return span_ns / 10 < 500 * MS ? span_ns / 10 : 500 * MS;
}

int64_t supervisor_before_end_ns(const struct supervisor *k, int64_t span_ns)
{
    return grace_ns(k, span_ns) + reserve_ns(span_ns);
}

static bool has_processes(const struct supervisor *k)
{
    return k->state == SUPERVISOR_RUNNING || k->state == SUPERVISOR_STOPPING ||
           k->state == SUPERVISOR_LINGERING;
}

/* The front kills what is left at half of the reserve, should this process be frozen by then. The
 * time is rounded to milliseconds, and moves to and fro by one: that need not wake the front. */
static void tell_front(struct supervisor *k, int64_t kill_by)
{
    struct run_message m = { RUN_TIME, 0, 0 };
    int64_t before = atomic_exchange(&k->shared->kill_by_ns, kill_by);

    if (k->socket >= 0 && kill_by != 0 &&
        (before == 0 || kill_by < before - reserve_ns(k->span_ns) / 4))
        (void)send(k->socket, &m, sizeof m, MSG_NOSIGNAL | MSG_DONTWAIT);
}

static void arm(struct supervisor *k, int64_t at)
{
    struct itimerspec when = { { 0, 0 }, { at / 1000000000, at % 1000000000 } };

    (void)timerfd_settime(k->timer, TFD_TIMER_ABSTIME, &when, NULL);
}

/* The lock is gone or must be given up; @result says why. */
static void must_stop(struct supervisor *k, int result)
{
    int code = result == PAWL_EXPIRING || result == PAWL_LOST_MAX_HOLD ? EXIT_MAX_HOLD : EXIT_LOST;
    bool more = result == PAWL_LOST_UNREACHABLE && k->why_late[0] != '\0';
    char why[512];

    (void)snprintf(why, sizeof why, "%s%s%s%s", result_text(result), more ? " (" : "",
                   more ? k->why_late : "", more ? ")" : "");
    supervisor_stop(k, run_exit(k->run, code), why);
}

static void answered(void *arg, int result, struct pawl_lock_info *info)
{
    struct supervisor *k = arg;

    (void)snprintf(k->why_late, sizeof k->why_late, "%s", result < 0 ? pawl_error_detail() : "");
    pawl_lock_info_free(info);
}

/* "Not reached" may be a cut line or a new password: who reads the message should know which. */
static void ask_why_late(struct supervisor *k, bool late)
{
    if (late && !k->asked_why) {
        k->why_late[0] = '\0';
        (void)pawl_inspect_async(k->client, k->run->key, k->run->key_len, answered, k);
    }
    k->asked_why = late;
}

/* Why nothing moves the end of the lease on any more. */
static int why_short(const struct supervisor *k, int64_t before_end)
{
    int64_t left_ms = pawl_lock_max_hold_remaining_ms(k->lock);
    /* The store's answers take now more and now less time, so the last lease may end a little
     * before the maximum. Without a grace that would be called a loss. */
    int64_t early = k->run->no_renew ? 0 : reserve_ns(k->span_ns);

    /* The lease is never renewed past the maximum hold. */
    if (left_ms != PAWL_UNLIMITED && left_ms * MS <= before_end + early)
        return PAWL_EXPIRING;
    return k->run->no_renew ? PAWL_LOST_EXPIRED : PAWL_LOST_UNREACHABLE;
}

/* Running: is it time to stop, or when to look again? */
static int64_t next_look(struct supervisor *k, int64_t now)
{
    int64_t before_end = supervisor_before_end_ns(k, k->span_ns);
    int64_t half = k->span_ns / 2;
    int result = pawl_lock_check(k->lock);

    if (result != PAWL_OK && result != PAWL_UNCONFIRMED && result > 0) {
        must_stop(k, result);
        return k->kill_ns;
    }
    if (now >= k->valid_ns - before_end) {
        must_stop(k, why_short(k, before_end));
        return k->kill_ns;
    }
    /* A renewal comes after a third of the lease; at half of it it is late, so look then. */
    ask_why_late(k, now >= k->valid_ns - half);
    return now < k->valid_ns - half ? k->valid_ns - half : k->valid_ns - before_end;
}

/* The latest moment for KILL: the end of what is certainly ours, less the reserve. */
static int64_t kill_time(const struct supervisor *k, int64_t grace_ns, int64_t now)
{
    int64_t latest = k->valid_ns - reserve_ns(k->span_ns);
    int64_t at = now + grace_ns;

    at = at < latest ? at : latest;
    return at > now ? at : now;
}

/* What the job has left behind, and does not end by itself. From here on it has the whole grace. */
static void stop_leftovers(struct supervisor *k)
{
    int n = tree_signal(getpid(), 0, SIGTERM);

    k->term_ns = 0;
    k->kill_ns = kill_time(k, k->run->terms.grace_ms * MS, boot_ns());
    if (n > 0)
        print_notice(
            _("the job left %d processes behind; stopping them (--keep-for-daemon holds the lock "
              "for them)"),
            n);
}

void supervisor_look(struct supervisor *k)
{
    int64_t now = boot_ns();
    int64_t left = k->lock == NULL ? 0 : pawl_lock_remaining_ms(k->lock);
    int64_t at = 0;

    if (!has_processes(k)) {
        tell_front(k, 0);
        arm(k, k->again_ns);
        return;
    }
    if (left > 0)
        k->valid_ns = now + left * MS;
    if (left * MS > k->span_ns)
        k->span_ns = left * MS;
    if (k->state == SUPERVISOR_RUNNING)
        at = next_look(k, now);
    else if (k->state == SUPERVISOR_LINGERING && k->run->leftover == LEFTOVER_WAIT)
        at = next_look(k, now);
    else
        at = k->term_ns != 0 ? k->term_ns : k->kill_ns;
    if (k->term_ns != 0 && now >= k->term_ns) {
        stop_leftovers(k);
        at = k->kill_ns;
    }
    /* Once it is being stopped, the loop comes back often until all are gone. */
    if (k->state != SUPERVISOR_RUNNING && k->kill_ns != 0 && now >= k->kill_ns) {
        supervisor_kill(k);
        at = now + 20 * MS;
    }
    tell_front(k, k->valid_ns - reserve_ns(k->span_ns) / 2);
    arm(k, at);
}

void supervisor_stop(struct supervisor *k, int code, const char *why)
{
    int64_t now = boot_ns();
    int64_t grace = grace_ns(k, k->span_ns);
    int n;

    if (k->state == SUPERVISOR_STOPPING)
        return;
    /* At the maximum hold the lock is given up when the grace ends: be done before. */
    grace = grace > 2 * reserve_ns(k->span_ns) ? grace - reserve_ns(k->span_ns) : grace / 2;
    k->state = SUPERVISOR_STOPPING;
    k->term_ns = 0;
    k->code = code;
    atomic_store(&k->shared->stop_code, code);
    n = tree_signal(getpid(), 0, SIGTERM);
    if (n < 0 && k->job.pid > 0)
        (void)kill(k->job.pid, SIGTERM);
    k->kill_ns = kill_time(k, grace, now);
    print_error(_("stopping the job: %s"), why);
}

void supervisor_kill(struct supervisor *k)
{
    int n = tree_signal(getpid(), 0, SIGKILL);

    /* Without /proc: the job itself, which is ours and not waited for. */
    if (n < 0 && k->job.pid > 0)
        (void)kill(k->job.pid, SIGKILL);
    if (n != 0 && !k->told_stuck && boot_ns() > k->kill_ns + STUCK_NS) {
        print_error(
            _("processes of the job do not end by KILL (another user's, or waiting for a disk), or "
              "/proc does not show them; waiting for their end"));
        k->told_stuck = true;
    }
}

void supervisor_linger(struct supervisor *k)
{
    int64_t now = boot_ns();
    int64_t left;

    k->state = SUPERVISOR_LINGERING;
    if (k->run->leftover == LEFTOVER_WAIT) {
        print_notice(
            _("the job has ended; the lock stays held for the processes that it left behind"));
        return;
    }
    k->kill_ns = kill_time(k, k->run->terms.grace_ms * MS, now);
    /* Bash does not wait for a filter at the end of its output, as >(gzip >FILE). That reads the
     * rest of the pipe and ends by itself; TERM would cut the file short. */
    left = (k->kill_ns - now) / 2;
    k->term_ns = now + (left < LAST_WORDS_NS ? left : LAST_WORDS_NS);
    if (k->ended_by != 0)
        stop_leftovers(k);
}
