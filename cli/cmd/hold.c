/* pawl acquire, release and hold: for scripts that cannot wrap what they protect. */
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/pidfd.h>
#include <sys/signalfd.h>
#include <sys/stat.h>
#include <unistd.h>

#include "output/hints.h"
#include "sys/clock.h"
#include "cmd/commands.h"
#include "support/duration.h"
#include "output/exit_codes.h"
#include "output/lock_info.h"
#include "output/message.h"
#include "output/printable.h"
#include "sys/process.h"
#include "common/scan.h"
#include "sys/signals.h"
#include "common/lock_options.h"
#include "output/i18n.h"
#include "output/wait_status.h"

enum { OPT_LABEL = OPT_BEHIND_TERMS, OPT_OWNER, OPT_FOR_PID, OPT_BACKGROUND };

struct hand {
    struct options *opt;
    const char *key;
    const char *label;
    const char *owner_text;
    struct pawl_owner *owner;
    struct pawl_client *client;
    struct signals signals;
    struct terms terms;
    int64_t pid;
    bool background;
    bool waiting; /* for the lock */
    int report;   /* in the background, to the process that was started; -1: there is none */
};

/* clang-format off */
#define TAKING_LONG                                                                               \
    COMMON_LONG,                                                                                  \
    TERMS_LONG,                                                                                   \
    { "label", required_argument, NULL, OPT_LABEL },                                              \
    { "owner", required_argument, NULL, OPT_OWNER }

static const struct option acquire_longs[] = { TAKING_LONG, { NULL, 0, NULL, 0 } };
static const struct option release_longs[] = {
    COMMON_LONG,
    { "owner", required_argument, NULL, OPT_OWNER },
    { NULL, 0, NULL, 0 }
};
static const struct option hold_longs[] = {
    TAKING_LONG,
    { "for-pid", required_argument, NULL, OPT_FOR_PID },
    { "background", no_argument, NULL, OPT_BACKGROUND },
    { NULL, 0, NULL, 0 }
};
/* clang-format on */

static int take_option(void *hand, int c, char *arg)
{
    struct hand *h = hand;

    switch (c) {
    case OPT_LABEL:
        h->label = arg;
        return 0;
    case OPT_OWNER:
        h->owner_text = arg;
        return 0;
    case OPT_BACKGROUND:
        h->background = true;
        return 0;
    case OPT_FOR_PID:
        return options_number(h->opt, "--for-pid", arg, 1, 4194304, &h->pid);
    default:
        return terms_take(&h->terms, h->opt, c, arg);
    }
}

/* OPTIONS_DONE or an exit code. */
static int take_arguments(struct hand *h, struct options *opt, const struct option *longs, int argc,
                          char **argv, int n_args)
{
    int rc;

    *h = (struct hand){ .opt = opt, .report = -1 };
    terms_init(&h->terms);
    rc = options_parse(opt, argc, argv, longs, take_option, h);
    if (rc != OPTIONS_DONE)
        return rc;
    if (argc - optind < 1 || argc - optind > n_args)
        return usage_error(opt->command, _("one lock name is needed"));
    h->key = argv[optind];
    if (argc - optind == 2)
        h->owner_text = argv[optind + 1];
    rc = terms_finish(&h->terms, opt);
    if (rc == 0)
        rc = options_finish(opt);
    return rc == 0 ? OPTIONS_DONE : rc;
}

static int open_all(struct hand *h)
{
    int rc = h->owner_text != NULL ? pawl_owner_parse(h->owner_text, &h->owner)
                                   : pawl_owner_new(h->label, &h->owner);

    if (rc < 0)
        return print_failure(h->owner_text != NULL ? _("the owner") : _("the label"), rc);
    return options_client(h->opt, &h->client);
}

static void close_all(struct hand *h)
{
    pawl_client_close(h->client);
    pawl_owner_free(h->owner);
}

/* Why not; if it is somebody's, how to see whose. */
static int refused(const struct hand *h, int result)
{
    char name[NAME_TEXT];
    char command[ADVICE_TEXT];

    (void)printable(h->key, strlen(h->key), name, sizeof name);
    if (result != PAWL_BUSY && result != PAWL_TIMEOUT)
        return print_failure(name, result);
    print_error(_("%s: another owner holds the lock. Who: %s"), name,
                advice_command(h->opt, "show", h->key, command, sizeof command));
    return exit_code_for(result);
}

/* The exit code if a signal came that ends us, else 0. */
static int ended_by_signal(const struct signals *signals)
{
    struct signalfd_siginfo si;

    while (read(signals->fd, &si, sizeof si) == (ssize_t)sizeof si)
        if (signal_terminates((int)si.ssi_signo) && !signals_ignored(signals, (int)si.ssi_signo) &&
            !signal_from_own_write(&si))
            return 128 + (int)si.ssi_signo;
    return 0;
}

/* Where the answer to the request for the lock arrives. */
struct asked {
    size_t pending;
    int result;
    struct pawl_lock *lock;
};

static void answered(void *arg, int result, struct pawl_lock *lock)
{
    struct asked *a = arg;

    a->pending = 0;
    a->result = result;
    a->lock = lock;
}

static void looked(void *arg, int result, struct pawl_lock_info *info)
{
    const struct hand *h = arg;

    if (h->waiting && result != PAWL_NOT_LOCKED)
        waiting_note(h->key, strlen(h->key), result, info);
    pawl_lock_info_free(info);
}

/* Until the answer is there; or until a signal, or the end of the process that the lock is for, or
 * of the one that waits for our report, makes it pointless. Returns the exit code that follows, 0
 * for the lock. */
static int await_answer(struct hand *h, struct asked *a, uint64_t id, int pid_fd)
{
    struct pollfd fds[] = { { pawl_client_fd(h->client), POLLIN, 0 },
                            { h->signals.fd, POLLIN, 0 },
                            { pid_fd, POLLIN, 0 },
                            { h->report, 0, 0 } };
    int64_t say_at = boot_ns() / MS + WAITING_SAY_AFTER_MS;
    int code = 0;

    h->waiting = true;
    while (a->pending > 0 && code == 0) {
        int64_t left = say_at - boot_ns() / MS;

        if (say_at != 0 && left <= 0) {
            (void)pawl_inspect_async(h->client, h->key, strlen(h->key), looked, h);
            say_at = 0;
        }
        (void)poll(fds, 4, say_at == 0 ? -1 : (int)left);
        (void)pawl_client_dispatch(h->client);
        code = ended_by_signal(&h->signals);
        if (code == 0 && (fds[2].revents != 0 || fds[3].revents != 0)) {
            if (fds[2].revents != 0)
                print_error(_("process %lld has ended; the lock is not taken for it"),
                            (long long)h->pid);
            code = EXIT_NO;
        }
    }
    h->waiting = false;
    if (a->pending > 0)
        (void)pawl_cancel(h->client, id);
    client_wait(h->client, &a->pending, 0);
    return code != 0 ? code : a->result == PAWL_OK ? 0 : refused(h, a->result);
}

/* @pid_fd: -1 if the lock is for no process. */
static int take_lock(struct hand *h, unsigned flags, int pid_fd, struct pawl_lock **ret_lock)
{
    struct pawl_lock_options o = PAWL_LOCK_OPTIONS_INIT;
    struct asked asked = { .pending = 1 };
    uint64_t id = 0;
    int rc;

    waiting_name(h->opt->prefix, h->key);
    terms_put(&h->terms, &o);
    o.owner = h->owner;
    o.flags = flags | PAWL_CONFIRM;
    rc = pawl_lock_acquire_async(h->client, h->key, strlen(h->key), &o, answered, &asked, &id);
    if (rc < 0)
        return refused(h, rc);
    rc = await_answer(h, &asked, id, pid_fd);
    if (rc != 0) {
        pawl_lock_free(asked.lock);
        return rc;
    }
    if (h->owner_text != NULL)
        waiting_gap(asked.lock);
    *ret_lock = asked.lock;
    return 0;
}

/* @handle is NULL if the caller gets no hold to release; then the owner is printed. */
static int print_handle(const struct hand *h, const struct pawl_lock *lock, const char *handle)
{
    json_t *o;

    if (!h->opt->json) {
        (void)printf("%s\n", handle != NULL ? handle : pawl_owner_text(h->owner));
        return flush_output(EXIT_OK);
    }
    o = json_object();
    json_set_key(o, h->key, strlen(h->key));
    (void)json_object_set_new(o, "owner", json_string(pawl_owner_text(h->owner)));
    if (handle != NULL)
        (void)json_object_set_new(o, "handle", json_string(handle));
    (void)json_object_set_new(o, "token", json_integer((json_int_t)pawl_lock_token(lock)));
    (void)json_object_set_new(o, "lease_ms", json_integer(h->terms.lease_ms));
    return flush_output(json_print(o, EXIT_OK));
}

/* No lease goes past the maximum hold. Who renews by hand counts on the whole of it. */
static void tell_less(struct hand *h, struct pawl_lock *lock)
{
    int64_t most_ms = pawl_lock_max_hold_remaining_ms(lock);
    int64_t left_ms = pawl_lock_remaining_ms(lock);
    char name[NAME_TEXT];
    char text[512];
    char left[DURATION_TEXT];

    if (most_ms == PAWL_UNLIMITED || most_ms >= h->terms.lease_ms ||
        left_ms >= h->terms.lease_ms / 4 * 3)
        return;
    h->terms.lease_ms = left_ms;
    (void)snprintf(text, sizeof text,
                   _("its maximum hold is near or over: no renewal goes past it; "
                     "it ends in %s at the latest"),
                   duration_text(left_ms, left, sizeof left));
    print_notice("%s: %s", printable(h->key, strlen(h->key), name, sizeof name), text);
}

/* Entering again leaves the maximum hold as it was set when the lock was taken. Who asks for more
 * here would else find one day that the lock has gone, and its process works on. */
static void tell_end(const struct hand *h, struct pawl_lock *lock)
{
    int64_t most_ms = pawl_lock_max_hold_remaining_ms(lock);
    char name[NAME_TEXT];
    char left[DURATION_TEXT];

    if (pawl_lock_hold_count(lock) < 2 || most_ms == PAWL_UNLIMITED ||
        (h->terms.max_hold_ms != PAWL_UNLIMITED && most_ms >= h->terms.max_hold_ms / 4 * 3))
        return;
    print_notice(_("%s: the maximum hold is the one with which it was first taken: it ends in %s"),
                 printable(h->key, strlen(h->key), name, sizeof name),
                 duration_text(most_ms, left, sizeof left));
}

/* Attaches to the hold that --owner names. A plain owner names none: PAWL_NOT_OWNER. */
static int attach_handle(const struct hand *h, struct pawl_lock **ret_lock)
{
    struct pawl_lock_options o = PAWL_LOCK_OPTIONS_INIT;

    if (h->owner_text == NULL || strcmp(h->owner_text, pawl_owner_text(h->owner)) == 0)
        return PAWL_NOT_OWNER;
    o.flags = PAWL_NO_RENEW;
    return pawl_lock_attach(h->client, h->key, strlen(h->key), h->owner_text, &o, ret_lock);
}

/* Releases the hold that --owner names. Other holds of the same owner remain. */
static int release_handle(const struct hand *h)
{
    struct pawl_lock *lock = NULL;
    int rc = attach_handle(h, &lock);

    if (lock != NULL)
        rc = pawl_lock_release(lock);
    pawl_lock_free(lock);
    return rc == PAWL_LOST_REVOKED ? PAWL_OK : rc;
}

/* Prints the handle of *@lock and detaches it. If --owner is a handle that still holds the lock,
 * this was a manual renewal, which leaves no second hold. That handle is not printed again: a
 * nested script would release its caller's hold with it. */
static int export_hold(const struct hand *h, struct pawl_lock **lock)
{
    char handle[PAWL_EXPORT_SIZE];
    struct pawl_lock *renewed = NULL;
    int rc = attach_handle(h, &renewed);
    int code;

    pawl_lock_detach(renewed);
    if (rc == PAWL_OK)
        return print_handle(h, *lock, NULL);
    if (rc == PAWL_NOT_OWNER)
        rc = pawl_lock_export(*lock, handle, sizeof handle);
    code = rc == PAWL_OK ? print_handle(h, *lock, handle) : refused(h, rc);
    if (code == EXIT_OK) {
        pawl_lock_detach(*lock);
        *lock = NULL;
    }
    return code;
}

int command_acquire(struct options *opt, int argc, char **argv)
{
    struct pawl_lock *lock = NULL;
    struct hand h;
    int code = take_arguments(&h, opt, acquire_longs, argc, argv, 1);

    if (code != OPTIONS_DONE)
        return code;
    code = signals_init(&h.signals);
    if (code == 0)
        code = open_all(&h);
    if (code == 0)
        code = take_lock(&h, PAWL_NO_RENEW, -1, &lock);
    if (code == 0 && pawl_lock_hold_count(lock) > 1)
        tell_less(&h, lock);
    if (code == 0)
        code = export_hold(&h, &lock);
    pawl_lock_free(lock);
    close_all(&h);
    return code;
}

/* Explains why nothing was released, and returns the exit code. */
static int report_not_held(const struct hand *h)
{
    struct pawl_lock_info *info = NULL;
    char name[NAME_TEXT];
    char command[ADVICE_TEXT];
    int rc = pawl_inspect(h->client, h->key, strlen(h->key), &info);
    bool same_owner = rc == PAWL_OK && strcmp(info->owner, pawl_owner_text(h->owner)) == 0;

    pawl_lock_info_free(info);
    if (rc != PAWL_OK)
        return refused(h, rc);
    print_error(same_owner
                    ? _("%s: not released: each hold needs the handle that its 'pawl acquire' "
                        "printed. See: %s")
                    : _("%s: another owner holds it, not the one given; nothing was done. Who: %s"),
                printable(h->key, strlen(h->key), name, sizeof name),
                advice_command(h->opt, "show", h->key, command, sizeof command));
    return EXIT_NO;
}

int command_release(struct options *opt, int argc, char **argv)
{
    struct hand h;
    int code = take_arguments(&h, opt, release_longs, argc, argv, 2);
    int rc;

    if (code != OPTIONS_DONE)
        return code;
    if (h.owner_text == NULL)
        return usage_error("release", _("the handle that 'pawl acquire' printed is needed"));
    code = open_all(&h);
    if (code == 0) {
        rc = release_handle(&h);
        if (rc == PAWL_NOT_OWNER)
            code = report_not_held(&h);
        else if (rc == PAWL_STILL_HELD)
            print_notice("%s", result_text(rc));
        else if (rc != PAWL_OK)
            code = refused(&h, rc);
    }
    close_all(&h);
    return code;
}

/* Until the process ends, the lock is lost, or somebody ends us. A service manager ends all
 * processes at once, and this one may still be at work: then the lease is the lock's end, as after
 * pawl acquire. So it is where an operator revoked the lock: given back, it would pass on now. */
static int keep(struct hand *h, struct pawl_lock *lock, int pid_fd)
{
    struct pollfd fds[] = { { pid_fd, POLLIN, 0 },
                            { pawl_lock_fd(lock), POLLIN, 0 },
                            { h->signals.fd, POLLIN, 0 } };
    int code = EXIT_OK;
    int rc;

    while (code == EXIT_OK && fds[0].revents == 0) {
        if (poll(fds, 3, -1) < 0 && errno != EINTR)
            code = EXIT_REFUSED;
        if (fds[1].revents != 0)
            code = refused(h, pawl_lock_check(lock));
        else
            code = ended_by_signal(&h->signals);
        if (code != EXIT_OK && code != EXIT_MAX_HOLD && poll(fds, 1, 0) == 0)
            _exit(code);
    }
    /* This command keeps a hold of its own, so no copy of the handle can free the lock under it. */
    rc = release_handle(h);
    if (code == EXIT_OK && rc < 0)
        code = refused(h, rc);
    rc = pawl_lock_release(lock);
    /* The process ended by itself, but somebody else may have been in before; or the next one must
     * wait for the lease. */
    if (code == EXIT_OK && (rc < 0 || pawl_is_lost(rc)))
        code = refused(h, rc);
    return code;
}

/* Go on in a child, which reports once it has the lock. There IN_BACKGROUND is returned; in the
 * process that was started, the exit code. */
#define IN_BACKGROUND (-1)
static int go_to_background(struct hand *h)
{
    unsigned char answer;
    int report[2];
    pid_t pid = -1;

    if (pipe2(report, O_CLOEXEC) == 0)
        pid = fork();
    if (pid < 0) {
        print_error(_("cannot go to the background: %s"), strerror(errno));
        return EXIT_REFUSED;
    }
    if (pid > 0) {
        close(report[1]);
        if (read(report[0], &answer, 1) == 1)
            return answer;
        print_error(_("the process in the background was killed"));
        return EXIT_REFUSED;
    }
    close(report[0]);
    h->report = report[1];
    (void)setsid();
    return IN_BACKGROUND;
}

/* Then let go of all that a caller might wait for: a lock of flock(1), the end of a pipe, a folder
 * to unmount. Returns @code, or another one if nobody is there any more to hear it. */
static int report(const struct hand *h, struct inherited_fds *fds, int code)
{
    unsigned char answer = (unsigned char)code;
    struct stat err;
    bool told;

    if (chdir("/") < 0)
        print_error("/: %s", strerror(errno));
    told = write(h->report, &answer, 1) == 1;
    close(h->report);
    inherited_fds_close(fds);
    if (fstat(STDERR_FILENO, &err) == 0 && (S_ISFIFO(err.st_mode) || S_ISSOCK(err.st_mode)))
        (void)dup2(STDOUT_FILENO, STDERR_FILENO);
    return told ? code : EXIT_NO;
}

/* 0, or an exit code after the message. */
static int open_process(int64_t pid, int *ret_fd)
{
    int fd = pidfd_open((pid_t)pid, 0);
    int error = errno;

    /* The number of one that has ended stays that of its group while others are in it. */
    if (fd < 0 && error == EINVAL && kill((pid_t)pid, 0) < 0 && errno == ESRCH)
        error = ESRCH;
    if (fd < 0 && error == ESRCH)
        return usage_error("hold", _("process %lld: %s"), (long long)pid, strerror(error));
    /* As ps -L and top -H list them. Newer kernels say ENOENT. */
    if (fd < 0 && (error == EINVAL || error == ENOENT))
        return usage_error("hold", _("%lld is a thread, not a process"), (long long)pid);
    if (fd < 0) {
        print_error(_("this system lets nobody watch a process (pidfd_open: %s)"), strerror(error));
        return EXIT_REFUSED;
    }
    *ret_fd = fd;
    return 0;
}

int command_hold(struct options *opt, int argc, char **argv)
{
    static struct inherited_fds fds; /* of use in the background only, so never freed elsewhere */
    static struct late_messages late;
    struct pawl_lock *lock = NULL;
    struct hand h;
    int code = take_arguments(&h, opt, hold_longs, argc, argv, 1);
    int pid_fd = -1;

    if (code != OPTIONS_DONE)
        return code;
    if (h.pid == 0)
        return usage_error("hold", _("--for-pid PID is needed"));
    inherited_fds_init(&fds);
    code = open_process(h.pid, &pid_fd);
    if (code != 0)
        return code;
    if (h.background && (code = go_to_background(&h)) != IN_BACKGROUND)
        return code;
    /* A reader that does not read, as a terminal after Ctrl-S, must not keep the lock held. */
    message_keep_late(&late);
    code = signals_init(&h.signals);
    if (code == 0)
        code = open_all(&h);
    if (code == 0)
        code = take_lock(&h, 0u, pid_fd, &lock);
    if (code == 0)
        tell_end(&h, lock);
    if (code == 0)
        code = print_handle(&h, lock, NULL);
    if (h.background)
        code = report(&h, &fds, code);
    if (code == 0)
        code = keep(&h, lock, pid_fd);
    pawl_lock_free(lock);
    close_all(&h);
    /* Now there is time for a slow reader, and a signal may end that. */
    if (message_is_late()) {
        (void)sigaction(SIGPIPE, &(struct sigaction){ .sa_handler = SIG_IGN }, NULL);
        signals_restore(&h.signals);
        message_write_late();
    }
    return code;
}
