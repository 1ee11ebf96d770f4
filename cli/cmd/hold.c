/* pawl acquire, release and hold: locking for scripts that cannot use pawl run. */
#include <fcntl.h>
#include <getopt.h>
#include <poll.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include <jansson.h>

#include <pawl.h>
#include <pawl_admin.h>

#include "cmd/commands.h"
#include "common/lock_info.h"
#include "common/lock_request.h"
#include "common/options.h"
#include "output/format.h"
#include "output/message.h"
#include "run/context.h"
#include "run/lease_watch.h"
#include "run/watched.h"
#include "sys/process.h"
#include "sys/signals.h"

struct hold_command {
    struct lock_args args;
    struct lock_request request;
    int signal_fd;
    struct pawl_lock *lock;
    int wait_code;          /* exit code of a failed or interrupted wait, otherwise 0 */
    struct watched watched; /* used only by pawl hold */
    bool background;
    bool has_lease; /* the command line has --lease */
    int status_fd;  /* with --background, the pipe that tells the parent its exit code; else -1 */
};

/* Prints @result and returns its exit code. */
static int report_result(const struct hold_command *h, int result)
{
    if (result == PAWL_EBUSY)
        print_error(_("%s: another owner holds the lock. See: %s"), h->args.display_name,
                    hint_command("show", h->args.name));
    else if (exit_code_for(result) == EXIT_MAX_HOLD)
        print_error("%s: %s", h->args.display_name, loss_text(h->lock, result));
    else
        return print_failure(h->args.display_name, result);
    return exit_code_for(result);
}

static void on_acquired(void *arg, int result, struct pawl_lock *lock)
{
    struct hold_command *h = arg;

    h->lock = lock;
    if (lock != NULL)
        lease_watch_start(&h->watched.lease, &h->request, lock);
    if (h->wait_code != 0 || result == PAWL_OK)
        return;
    if (result == PAWL_EBUSY && h->request.busy_reason != NULL) {
        print_error("%s: %s", h->args.display_name, h->request.busy_reason);
        h->wait_code = h->request.is_stuck ? EXIT_REFUSED : EXIT_BUSY;
    } else {
        h->wait_code = report_result(h, result);
    }
}

static void parse_arguments(struct hold_command *h, const struct option_spec *specs, int argc,
                            char **argv, int n_args)
{
    *h = (struct hold_command){ .request = { .args = &h->args, .done = on_acquired, .arg = h },
                                .status_fd = -1 };
    lock_args_init(&h->args);
    options_parse(argc, argv, specs);
    if (argc - optind < 1 || argc - optind > n_args)
        exit_usage(_("expected exactly one lock name"));
    h->args.name = argv[optind];
    if (argc - optind == 2 && h->args.owner != NULL)
        exit_usage(_("expected exactly one lock name"));
    if (argc - optind == 2)
        h->args.owner = argv[optind + 1];
    h->has_lease = h->args.options.lease_ms != NOT_GIVEN;
    lock_args_finish(&h->args);
    options_finish();
}

/* Waits for the lock, and returns 0 or an exit code. The wait is canceled by a terminating signal,
 * by the exit of the process behind @pid_fd (-1 for none), and with --background by the exit of the
 * parent. */
static int wait_for_lock(struct hold_command *h, int pid_fd)
{
    struct pollfd fds[] = { { pawl_client_fd(h->request.client), POLLIN, 0 },
                            { h->signal_fd, POLLIN, 0 },
                            { pid_fd, POLLIN, 0 },
                            { h->status_fd, 0, 0 } };

    lock_request_start(&h->request);
    while (h->request.state != REQUEST_IDLE) {
        (void)poll(fds, h->wait_code == 0 ? 4 : 1, lock_request_poll_timeout(&h->request));
        (void)pawl_client_dispatch(h->request.client, 0);
        lock_request_tick(&h->request);
        if (h->wait_code != 0)
            continue;
        h->wait_code = signals_exit_code(h->signal_fd);
        if (fds[2].revents != 0)
            print_error(_("process %lld exited before the lock was acquired"),
                        (long long)h->watched.pid);
        if (h->wait_code == 0 && (fds[2].revents != 0 || fds[3].revents != 0))
            h->wait_code = EXIT_NO;
        if (h->wait_code != 0)
            lock_request_cancel(&h->request);
    }
    return h->wait_code;
}

static int open_and_wait(struct hold_command *h, int pid_fd)
{
    int code;

    h->signal_fd = signals_init();
    code = h->signal_fd < 0 ? print_system_error("signalfd") : lock_request_open(&h->request);
    return code == 0 ? wait_for_lock(h, pid_fd) : code;
}

/* Prints @handle, the text that pawl release takes, and returns an exit code. pawl hold releases
 * the lock itself and passes NULL; the owner is then printed instead. */
static int print_handle(const struct hold_command *h, uint64_t token, const char *handle)
{
    const char *owner = pawl_owner_text(h->request.owner);

    if (common_options.json) {
        json_t *object =
            json_pack("{s:s,s:s*,s:I,s:I}", "owner", owner, "handle", handle, "token",
                      (json_int_t)token, "lease_ms", (json_int_t)h->args.options.lease_ms);

        json_set_name(object, h->args.name, strlen(h->args.name));
        json_print(object);
    } else {
        (void)puts(handle != NULL ? handle : owner);
    }
    return flush_output(EXIT_OK);
}

/* Warns and returns true if this acquire has re-entered a lock that must end before three quarters
 * of @wanted_ms have passed. A re-entry does not extend the maximum hold time of the first
 * acquire. */
static bool warn_if_capped(const struct hold_command *h, int64_t wanted_ms)
{
    int64_t left_ms = pawl_lock_max_hold_remaining_ms(h->lock);

    if (pawl_lock_hold_count(h->lock) < 2 || left_ms == PAWL_UNLIMITED ||
        (wanted_ms != PAWL_UNLIMITED && left_ms >= wanted_ms / 4 * 3))
        return false;
    print_notice(_("%s: the original maximum hold still applies; it ends in %s"),
                 h->args.display_name, format_duration(left_ms));
    return true;
}

/* Releases the hold whose handle, as printed by pawl acquire, was given on the command line.
 * Returns PAWL_ENOTHELD if only an owner was given, because an owner does not identify one hold. */
static int release_handle(const struct hold_command *h)
{
    if (h->args.owner == NULL || strcmp(h->args.owner, pawl_owner_text(h->request.owner)) == 0)
        return PAWL_ENOTHELD;
    return pawl_release_detached(h->request.client, h->args.name, h->args.owner);
}

/* Detaches the hold, so that it outlives this process, and prints its handle. If printing fails,
 * nobody could release the hold later, so it is released at once. Returns an exit code. */
static int detach_and_print(struct hold_command *h)
{
    char handle[PAWL_DETACHED_SIZE];
    uint64_t token = pawl_lock_token(h->lock);
    int rc = pawl_lock_detach(h->lock, handle, sizeof handle);
    int code;

    if (rc != PAWL_OK)
        return report_result(h, rc);
    h->lock = NULL;
    code = print_handle(h, token, handle);
    if (code != EXIT_OK && is_failure(rc = pawl_release_detached(h->request.client, NULL, handle)))
        (void)report_result(h, rc);
    return code;
}

int command_acquire(int argc, char **argv)
{
    struct hold_command h;
    const struct option_spec specs[] = { LOCK_OPTIONS(h.args), { 0 } };
    int code;

    parse_arguments(&h, specs, argc, argv, 1);
    if (!h.has_lease)
        exit_usage(_(
            "--lease is required, because nothing renews this lock. Give a time that is longer than the work, or use pawl run or pawl hold, which renew their lock"));
    h.args.options.flags |= PAWL_NO_RENEW;
    code = open_and_wait(&h, -1);
    if (code == 0 && warn_if_capped(&h, h.args.options.lease_ms))
        h.args.options.lease_ms = pawl_lock_remaining_ms(h.lock);
    if (code == 0)
        code = detach_and_print(&h);
    pawl_lock_free(h.lock);
    lock_request_close(&h.request);
    return code;
}

/* Explains why nothing was released, and returns the exit code. */
static int report_not_held(const struct hold_command *h)
{
    struct pawl_lock_info *info = NULL;
    int rc = pawl_inspect(h->request.client, h->args.name, &info);
    bool same_owner = rc == PAWL_OK && info_is_held_by(info, pawl_owner_text(h->request.owner));

    pawl_lock_info_free(info);
    if (rc != PAWL_OK)
        return report_result(h, rc);
    print_error(same_owner
                    ? _("%s: not released: each hold needs the handle that its 'pawl acquire' "
                        "printed. See: %s")
                    : _("%s: not released: another owner holds the lock. See: %s"),
                h->args.display_name, hint_command("show", h->args.name));
    return EXIT_NO;
}

int command_release(int argc, char **argv)
{
    struct hold_command h;
    const struct option_spec specs[] = {
        { "owner", OPTION_STRING, .variable = &h.args.owner },
        { 0 },
    };
    int code, rc;

    parse_arguments(&h, specs, argc, argv, 2);
    if (h.args.owner == NULL)
        exit_usage(_("missing the handle that 'pawl acquire' printed"));
    code = lock_request_open(&h.request);
    if (code == 0) {
        rc = release_handle(&h);
        if (rc == PAWL_ENOTHELD)
            code = report_not_held(&h);
        else if (rc == PAWL_STILL_HELD)
            print_notice("%s", result_text(rc));
        else if (rc != PAWL_OK)
            code = report_result(&h, rc);
    }
    lock_request_close(&h.request);
    return code;
}

/* Keeps the lock until the watched process (--for-pid) exits or has been stopped, and then releases
 * it. If work may still be running after a loss or a revocation, lets the lease expire instead. */
static int hold_until_exit(struct hold_command *h)
{
    int rc = watched_wait(&h->watched, h->signal_fd);
    int code = h->watched.signal_code != 0 ? h->watched.signal_code : exit_code_for(rc);
    bool has_ended = rc == PAWL_OK || watched_stop(&h->watched, rc);

    if (!has_ended && code != EXIT_MAX_HOLD)
        _exit(code);
    /* With --owner HANDLE, there are two holds: the one from pawl acquire, and this command's own,
     * which keeps the lock if the script releases the handle early. Release the first only if the
     * work has ended. Work that continues after the maximum hold time may rely on its lease. */
    rc = has_ended ? release_handle(h) : PAWL_OK;
    if (code == EXIT_OK && is_failure(rc))
        code = report_result(h, rc);
    rc = pawl_lock_release(h->lock);
    if (code == EXIT_OK && (is_failure(rc) || pawl_is_lost(rc)))
        code = report_result(h, rc);
    return code;
}

static bool reenters_enclosing_run(const struct hold_command *h)
{
    const char *outer_owner = job_outer_owner(&h->args);

    return outer_owner != NULL && h->args.owner != NULL && strcmp(outer_owner, h->args.owner) == 0;
}

/* Forks for --background, and returns only in the child. The parent waits until the child has the
 * lock or has failed, and exits with the code that the child sends. */
static void fork_background(struct hold_command *h)
{
    unsigned char status = EXIT_REFUSED;
    int status_pipe[2];
    pid_t pid = pipe2(status_pipe, O_CLOEXEC) == 0 ? fork() : -1;

    if (pid < 0)
        exit_program(print_system_error("--background"));
    if (pid > 0) {
        close(status_pipe[1]);
        if (read(status_pipe[0], &status, 1) != 1)
            print_error(_("the background process was killed"));
        exit_program(status);
    }
    close(status_pipe[0]);
    h->status_fd = status_pipe[1];
    /* pawl run does not wait for a process that has left the session (run/leftovers.h). If this
     * process holds that run's lock too, the run would exit while its lock is still held. */
    (void)(reenters_enclosing_run(h) ? setpgid(0, 0) : setsid());
}

/* Sends the exit code @code to the waiting parent. Then closes the inherited pipes and other
 * descriptors, so that a caller such as $(...) does not wait for this background process. Returns
 * @code, or EXIT_NO if the parent has already exited. */
static int detach_from_parent(struct hold_command *h, int code)
{
    unsigned char status = (unsigned char)code;
    bool sent;

    if (chdir("/") < 0)
        (void)print_system_error("/");
    sent = write(h->status_fd, &status, 1) == 1;
    close(h->status_fd);
    inherited_fds_close();
    watched_detach_stderr(&h->watched);
    return sent ? code : EXIT_NO;
}

int command_hold(int argc, char **argv)
{
    static struct deferred_messages messages;
    struct hold_command h;
    const struct option_spec specs[] = {
        LOCK_OPTIONS(h.args),
        { "for-pid", OPTION_NUMBER, &h.watched.pid, .min = 1, .max = 4194304 },
        { "background", OPTION_FLAG, .variable = &h.background },
        { "grace", OPTION_DURATION, .variable = &h.args.options.grace_ms },
        { "no-stop", OPTION_FLAG, .variable = &h.watched.no_stop },
        { 0 },
    };
    int code;

    parse_arguments(&h, specs, argc, argv, 1);
    if (h.watched.pid == 0)
        exit_usage(_("--for-pid PID is required"));
    inherited_fds_init();
    code = watched_open(&h.watched);
    if (code != 0)
        return code;
    if (h.background)
        fork_background(&h);
    /* Buffer messages if stderr is blocked, as by a full pipe, so that printing cannot delay the
     * release of the lock. */
    message_defer(&messages);
    code = open_and_wait(&h, h.watched.pid_fd);
    if (code == 0)
        (void)warn_if_capped(&h, h.args.options.max_hold_ms);
    if (code == 0)
        code = print_handle(&h, pawl_lock_token(h.lock), NULL);
    if (h.background)
        code = detach_from_parent(&h, code);
    if (code == 0)
        code = hold_until_exit(&h);
    pawl_lock_free(h.lock);
    lock_request_close(&h.request);
    message_flush_deferred();
    return code;
}
