/* Stops the job's processes. See job_tree.h. */
#include "run/job_tree.h"

#include <signal.h>
#include <stdbool.h>
#include <stdint.h>
#include <sys/param.h>
#include <unistd.h>

#include "output/message.h"
#include "run/context.h"
#include "run/lease_watch.h"
#include "sys/clock.h"
#include "sys/process.h"

#define KILL_REPEAT_NS (20 * NS_PER_MS)
#define KILL_WARNING_NS (2000 * NS_PER_MS)
#define LEFTOVER_DRAIN_NS (1000 * NS_PER_MS)

/* Schedules SIGKILL for the end of the grace period, or earlier if the job would otherwise outlive
 * the lease. */
static void schedule_kill(struct job_tree *tree, int64_t grace_ns, int64_t now_ns)
{
    tree->kill_ns = MAX(lease_watch_kill_time_ns(tree->lease, now_ns + grace_ns), now_ns);
}

/* Sends @sig to all processes of the job, and returns their number. If /proc cannot be read,
 * signals only the job's main process and returns -1. */
static int signal_job(const struct job_tree *tree, int sig)
{
    int n = tree_signal(getpid(), 0, sig);

    if (n < 0 && tree->pid > 0)
        (void)kill(tree->pid, sig);
    return n;
}

void job_tree_stop(struct job_tree *tree)
{
    tree->term_ns = 0;
    (void)signal_job(tree, SIGTERM);
    schedule_kill(tree, lease_watch_grace_ns(tree->lease), boot_ns());
}

void job_tree_skip_grace(struct job_tree *tree)
{
    tree->kill_ns = boot_ns();
}

static void kill_job(struct job_tree *tree)
{
    if (signal_job(tree, SIGKILL) != 0 && !tree->kill_warning_printed &&
        boot_ns() > tree->kill_ns + KILL_WARNING_NS) {
        print_error(_("waiting for job processes that survived SIGKILL (another user's, or "
                      "blocked on I/O) or are not visible in /proc"));
        tree->kill_warning_printed = true;
    }
}

static void terminate_leftovers(struct job_tree *tree)
{
    int n = signal_job(tree, SIGTERM);

    tree->term_ns = 0;
    schedule_kill(tree, tree->run->lock.options.grace_ms * NS_PER_MS, boot_ns());
    /* Print this even with --quiet, because the exit code does not show that a part of the job was
     * stopped. */
    if (n > 0)
        print_error(_("the job left %d processes behind; stopping them"), n);
}

void job_tree_stop_leftovers(struct job_tree *tree, bool may_drain)
{
    int64_t now_ns = boot_ns();

    if (!may_drain) {
        terminate_leftovers(tree);
        return;
    }
    /* Wait up to 1 s before sending SIGTERM. Bash exits without waiting for filters such as
     * >(gzip >FILE), which need time to finish writing. */
    schedule_kill(tree, tree->run->lock.options.grace_ms * NS_PER_MS, now_ns);
    tree->term_ns = now_ns + MIN((tree->kill_ns - now_ns) / 2, LEFTOVER_DRAIN_NS);
}

int64_t job_tree_check(struct job_tree *tree, int64_t now_ns)
{
    if (tree->kill_ns == 0)
        return INT64_MAX;
    /* A step of the wall clock can also shorten the lease while the job is being stopped. */
    if (tree->kill_ns > now_ns)
        schedule_kill(tree, tree->kill_ns - now_ns, now_ns);
    if (tree->term_ns != 0 && now_ns >= tree->term_ns)
        terminate_leftovers(tree);
    if (now_ns < tree->kill_ns)
        return tree->term_ns != 0 ? tree->term_ns : tree->kill_ns;
    /* Repeat SIGKILL until every process has exited. */
    kill_job(tree);
    return now_ns + KILL_REPEAT_NS;
}
