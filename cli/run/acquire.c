/* The supervisor of pawl run until the lock is granted: whose owner to use, asking, being stopped
 * and going on, giving up. */
#include <string.h>

#include "sys/clock.h"
#include "output/exit_codes.h"
#include "output/message.h"
#include "output/printable.h"
#include "run/supervisor.h"
#include "output/i18n.h"
#include "output/wait_status.h"

#define SAY_AFTER_NS (WAITING_SAY_AFTER_MS * MS)
#define LOOK_AGAIN_NS (200 * MS)

static int64_t wait_left_ms(const struct supervisor *k)
{
    int64_t passed = (boot_ns() - k->asked_ns) / MS;

    if (k->run->terms.wait_ms == PAWL_FOREVER)
        return PAWL_FOREVER;
    return passed < k->run->terms.wait_ms ? k->run->terms.wait_ms - passed : 0;
}

static int wait_failed(const struct supervisor *k, int result)
{
    char name[NAME_TEXT];
    int code = exit_code_for(result);

    (void)printable(k->run->key, k->run->key_len, name, sizeof name);
    if (code == EXIT_BUSY && k->run->skip_if_busy) {
        print_notice(_("'%s' is held by somebody else; skipping the job"), name);
        return 0;
    }
    /* The exit code says it as well, and cron mails every line. */
    if (code != EXIT_BUSY || !k->run->opt.quiet)
        (void)print_failure(name, result);
    return run_exit(k->run, code);
}

/* Or was the lock free? Then a look at /proc would cost more than it is worth. */
static bool had_to_wait(const struct supervisor *k)
{
    struct pawl_stats stats = { .size = sizeof stats };

    return pawl_client_stats(k->client, &stats) == PAWL_OK && stats.waits > 0;
}

static void asked(void *arg, int result, struct pawl_lock *lock)
{
    struct supervisor *k = arg;
    /* Granted and lost before we could take it: this process stood still. */
    bool missed = result == PAWL_EINDETERMINATE && wait_left_ms(k) != 0;

    k->ask_id = 0;
    if (k->ended_by != 0 || k->socket < 0) {
        k->lock = lock;
        k->code = k->ended_by != 0 ? 128 + k->ended_by : run_exit(k->run, EXIT_LOST);
        supervisor_release(k);
        return;
    }
    /* Nobody starts a job while we are stopped, also by a signal that cannot be seen. */
    if ((lock != NULL || missed) && had_to_wait(k) && tree_is_stopped(k->shared->front))
        k->paused = true;
    if (result == PAWL_CANCELED || missed || (lock != NULL && k->paused)) {
        pawl_lock_free(lock);
        supervisor_ask(k);
    } else if (result == PAWL_OK) {
        k->lock = lock;
        if (k->run->owner != NULL)
            waiting_gap(lock);
        supervisor_granted(k);
    } else {
        supervisor_finish(k, wait_failed(k, result));
    }
}

/* --- a run inside a run ------------------------------------------------------------------- */

static bool is_retryable(int result)
{
    enum pawl_class class = pawl_result_class(result);

    return class == PAWL_CLASS_UNAVAILABLE || class == PAWL_CLASS_RETRYABLE ||
           class == PAWL_CLASS_INDETERMINATE;
}

static void say_trouble(struct supervisor *k, int result)
{
    k->told_busy = true;
    waiting_note(k->run->key, k->run->key_len, result, NULL);
}

/* An inherited owner counts only while it holds the lock. Else two programs that inherited it, and
 * outlived that run, would both enter. */
static void holder_seen(void *arg, int result, struct pawl_lock_info *info)
{
    struct supervisor *k = arg;
    const char *outer = k->run->outer;
    int rc;

    if (k->state != SUPERVISOR_LOOKING) {
        pawl_lock_info_free(info);
        return;
    }
    k->again_ns = 0;
    if (result < 0 && is_retryable(result) && wait_left_ms(k) != 0) {
        k->again_ns = boot_ns() + LOOK_AGAIN_NS;
        if (!k->told_busy && boot_ns() - k->asked_ns > SAY_AFTER_NS)
            say_trouble(k, result);
        return;
    }
    if (result < 0) {
        supervisor_finish(k, wait_failed(k, result));
        return;
    }
    rc = result == PAWL_OK && strcmp(info->owner, outer) == 0
             ? pawl_owner_parse(outer, &k->owner)
             : pawl_owner_new(k->run->label, &k->owner);
    pawl_lock_info_free(info);
    if (rc < 0)
        supervisor_finish(k, run_exit(k->run, print_failure(_("the owner"), rc)));
    else
        supervisor_ask(k);
}

static void look_at_holder(struct supervisor *k)
{
    int rc = pawl_inspect_async(k->client, k->run->key, k->run->key_len, holder_seen, k);

    k->state = SUPERVISOR_LOOKING;
    /* The answer may take longer than the wait; a single try has no limit of its own. */
    k->again_ns = wait_left_ms(k) > 0 ? k->asked_ns + k->run->terms.wait_ms * MS : 0;
    if (rc < 0)
        supervisor_finish(k, wait_failed(k, rc));
}

void supervisor_ask_again(struct supervisor *k)
{
    int rc;

    if (k->state != SUPERVISOR_LOOKING || k->again_ns == 0 || boot_ns() < k->again_ns)
        return;
    if (wait_left_ms(k) != 0) {
        look_at_holder(k);
        return;
    }
    rc = pawl_client_ready(k->client, 0);
    supervisor_finish(k, wait_failed(k, rc < 0 ? rc : PAWL_EINDETERMINATE));
}

void supervisor_ask(struct supervisor *k)
{
    struct pawl_lock_options o = PAWL_LOCK_OPTIONS_INIT;
    int rc;

    if (k->asked_ns == 0)
        k->asked_ns = boot_ns();
    if (k->paused) {
        k->state = SUPERVISOR_PAUSED;
        return;
    }
    if (k->owner == NULL) {
        look_at_holder(k);
        return;
    }
    terms_put(&k->run->terms, &o);
    o.wait_ms = wait_left_ms(k);
    o.owner = k->owner;
    o.flags = PAWL_CONFIRM | (k->run->no_renew ? PAWL_NO_RENEW : 0u);
    k->state = SUPERVISOR_ASKING;
    rc = pawl_lock_acquire_async(k->client, k->run->key, k->run->key_len, &o, asked, k, &k->ask_id);
    if (rc < 0)
        supervisor_finish(k, wait_failed(k, rc));
}

/* --- signals ------------------------------------------------------------------------------- */

void supervisor_go_on(struct supervisor *k)
{
    k->paused = false;
    if (k->state == SUPERVISOR_PAUSED)
        supervisor_ask(k);
}

void supervisor_signal_waiting(struct supervisor *k, int sig)
{
    if (sig == SIGCONT) {
        supervisor_go_on(k);
        return;
    }
    if (signals_ignored(k->signals, sig) || (sig != SIGTSTP && !signal_terminates(sig)))
        return;
    if (sig == SIGTSTP) {
        /* Whoever is stopped must not be granted a lock and keep others out. */
        k->paused = true;
        supervisor_tell_stopped(k, sig);
    } else {
        k->ended_by = sig;
    }
    if (k->ask_id != 0)
        (void)pawl_cancel(k->client, k->ask_id);
    else if (k->ended_by != 0)
        supervisor_finish(k, 128 + sig);
}

/* --- what for ------------------------------------------------------------------------------ */

static void tried(void *arg, int result, struct pawl_lock *lock)
{
    struct supervisor *k = arg;

    if (k->state == SUPERVISOR_ASKING && result < 0)
        say_trouble(k, result);
    pawl_lock_free(lock);
}

/* Free, and yet not ours: the server refuses to write (memory or disk full, replicas missing), and
 * the wait goes on. One try without a wait, as somebody else, tells the reason. */
static void ask_for_reason(struct supervisor *k)
{
    struct pawl_lock_options o = PAWL_LOCK_OPTIONS_INIT;
    struct pawl_owner *owner = NULL;

    if (pawl_owner_new("pawl", &owner) < 0)
        return;
    o.owner = owner;
    o.wait_ms = 0;
    (void)pawl_lock_acquire_async(k->client, k->run->key, k->run->key_len, &o, tried, k, NULL);
    pawl_owner_free(owner);
}

static void looked(void *arg, int result, struct pawl_lock_info *info)
{
    struct supervisor *k = arg;

    if (k->state == SUPERVISOR_ASKING && result == PAWL_NOT_LOCKED)
        ask_for_reason(k);
    else if (k->state == SUPERVISOR_ASKING)
        waiting_note(k->run->key, k->run->key_len, result, info);
    pawl_lock_info_free(info);
}

int supervisor_say_waiting(struct supervisor *k)
{
    int64_t left = k->asked_ns + SAY_AFTER_NS - boot_ns();

    if (k->told_busy || k->state != SUPERVISOR_ASKING)
        return -1;
    if (left > 0)
        return (int)(left / MS) + 1;
    k->told_busy = true;
    (void)pawl_inspect_async(k->client, k->run->key, k->run->key_len, looked, k);
    return -1;
}
