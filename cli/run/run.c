/* pawl run: parses the command line and forks the supervisor. See context.h for the design. */
#include <errno.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/pidfd.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include "cmd/commands.h"
#include "output/exit_codes.h"
#include "output/message.h"
#include "output/printable.h"
#include "output/i18n.h"
#include "run/child.h"

/* Returns the exit code with the given name, or -1. */
static int exit_code_by_name(const char *name, size_t len)
{
    /* In the order of enum cli_exit, from EXIT_USAGE. */
    static const char *const names[] = { "usage", "busy",     "unreachable", "denied",
                                         "lost",  "max-hold", "refused",     "unknown" };

    for (size_t i = 0; i < sizeof names / sizeof names[0]; i++)
        if (strlen(names[i]) == len && memcmp(names[i], name, len) == 0)
            return EXIT_USAGE + (int)i;
    return -1;
}

/* Parses "busy=75,lost=3". A bare code applies to "busy", like flock -E. */
static int apply_exit(void *arg, const char *text)
{
    uint8_t *exit_map = arg;
    const char *p = text;
    char *end;

    do {
        size_t name_len = strcspn(p, "=,");
        int code = EXIT_BUSY;
        long value;

        if (p[name_len] == '=') {
            code = exit_code_by_name(p, name_len);
            p += name_len + 1;
        }
        value = strtol(p, &end, 10);
        if (code < EXIT_USAGE || end == p || (*end != '\0' && *end != ',') || value < 0 ||
            value > 255)
            return usage_error("run",
                               _("--exit: '%s' is neither a code from 0 to 255 nor REASON=CODE; "
                                 "reasons: busy, unreachable, denied, lost, max-hold, refused, "
                                 "unknown, usage"),
                               text);
        exit_map[code] = (uint8_t)value;
        p = *end == ',' ? end + 1 : end;
    } while (*p != '\0');
    return 0;
}

static int apply_on_busy(void *arg, const char *text)
{
    struct run *run = arg;

    run->on_busy_given = true;
    run->skip_if_busy = strcmp(text, "skip") == 0;
    if (!run->skip_if_busy && strcmp(text, "fail") != 0)
        return usage_error("run", _("--on-busy must be 'fail' or 'skip', not '%s'"), text);
    return 0;
}

/* @text is NULL for --keep-for-daemon. */
static int apply_leftover(void *arg, const char *text)
{
    enum leftover *leftover = arg;

    if (text == NULL || strcmp(text, "wait") == 0)
        *leftover = LEFTOVER_WAIT;
    else if (strcmp(text, "stop") == 0)
        *leftover = LEFTOVER_STOP;
    else if (strcmp(text, "leave") == 0)
        *leftover = LEFTOVER_LEAVE;
    else
        return usage_error("run", _("--leftover must be 'stop', 'wait' or 'leave', not '%s'"),
                           text);
    return 0;
}

static int apply_no_wait(void *wait_ms, const char *text)
{
    (void)text;
    *(int64_t *)wait_ms = 0;
    return 0;
}

/* Options may appear before and after the lock name. Returns OPTIONS_DONE or an exit code. */
static int parse_arguments(struct run *run, int argc, char **argv)
{
    static const char letters[] = "nsw:E:";
    const struct option_spec specs[] = {
        LOCK_OPTIONS(run->lock),
        { NULL, OPTION_FLAG, &run->lock.options.wait_ms, .letter = 'n', .apply = apply_no_wait },
        { "grace", OPTION_DURATION, .variable = &run->lock.options.grace_ms },
        { "no-renew", OPTION_FLAG, .variable = &run->no_renew },
        { "on-busy", OPTION_STRING, run, .apply = apply_on_busy },
        { "exit", OPTION_STRING, run->exit_map, .letter = 'E', .apply = apply_exit },
        { "new-owner", OPTION_FLAG, .variable = &run->new_owner },
        { "with-parent", OPTION_FLAG, .variable = &run->with_parent },
        { "pass-url", OPTION_FLAG, .variable = &run->pass_url },
        { "leftover", OPTION_STRING, &run->leftover, .apply = apply_leftover },
        { "keep-for-daemon", OPTION_FLAG, &run->leftover, .apply = apply_leftover },
        { 0 },
    };
    int rc = options_parse_leading(&run->opt, argc, argv, letters, specs);

    if (rc != OPTIONS_DONE)
        return rc;
    if (optind >= argc)
        return usage_error("run", _("the lock name is missing"));
    argc -= optind;
    argv += optind;
    run->lock.name = argv[0];
    rc = options_parse_leading(&run->opt, argc, argv, letters, specs);
    if (rc == OPTIONS_DONE && optind >= argc)
        return usage_error("run", _("the command is missing: pawl run NAME -- COMMAND"));
    run->argv = argv + optind;
    return rc;
}

static void set_default_label(struct run *run)
{
    const char *slash = strrchr(run->argv[0], '/');
    const char *name = slash == NULL ? run->argv[0] : slash + 1;

    if (run->lock.label == NULL && strlen(name) <= PAWL_LABEL_MAX &&
        is_printable(name, strlen(name)))
        run->lock.label = name;
}

/* After "exec pawl", the shell's children belong to this process but not to the job. Start times
 * distinguish them, so wait for the next clock tick if there are any. */
static unsigned long long job_start_ticks(void)
{
    unsigned long long now = process_ticks();
    siginfo_t info;

    if (waitid(P_ALL, 0, &info, WEXITED | WNOHANG | WNOWAIT) < 0)
        return 0;
    while (process_ticks() == now)
        (void)poll(NULL, 0, 1);
    return now + 1;
}

static int fork_supervisor(const struct run *run, const struct signals *signals,
                           struct inherited_fds *fds)
{
    struct run_shared *shared =
        mmap(NULL, sizeof *shared, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    int sockets[2];
    pid_t supervisor;

    if (shared == MAP_FAILED || socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, sockets) < 0)
        return job_start_failed(run, errno);
    shared->frontend = getpid();
    shared->start_ticks = job_start_ticks();
    terminal_save(&shared->terminal);
    atomic_init(&shared->exit_signal, 0);
    atomic_init(&shared->kill_by_ns, 0);
    atomic_init(&shared->exit_code, -1);
    atomic_init(&shared->stop_code, -1);
    message_defer(&shared->messages);
    /* Adopt the job's processes if the supervisor is killed. */
    (void)prctl(PR_SET_CHILD_SUBREAPER, 1);
    supervisor = fork();
    if (supervisor < 0)
        return job_start_failed(run, errno);
    if (supervisor == 0) {
        close(sockets[0]);
        _exit(supervisor_run(run, signals, fds, sockets[1], shared));
    }
    close(sockets[1]);
    inherited_fds_close(fds);
    return frontend_run(run, signals, supervisor, sockets[0], shared);
}

/* Returns false if the parent has already exited. PR_SET_PDEATHSIG is only a fallback, because it
 * fires when the parent thread exits, not the parent process. */
static bool watch_parent(struct run *run, pid_t parent)
{
    run->parent_fd = pidfd_open(parent, 0);
    if (run->parent_fd < 0)
        (void)prctl(PR_SET_PDEATHSIG, SIGTERM);
    return getppid() == parent;
}

int command_run(struct options *opt, int argc, char **argv)
{
    pid_t parent = getppid();
    struct signals signals;
    struct inherited_fds fds;
    struct run run = { .opt = *opt, .parent_fd = -1 };
    int rc;

    lock_args_init(&run.lock);
    run.lock.options.wait_ms = NOT_GIVEN;
    for (size_t i = 0; i < 256; i++)
        run.exit_map[i] = (uint8_t)i;
    rc = parse_arguments(&run, argc, argv);
    if (rc != OPTIONS_DONE)
        return run_exit(&run, rc);
    if (run.no_renew)
        run.lock.options.flags |= PAWL_NO_RENEW;
    /* --on-busy would have no effect with an unlimited wait. */
    if (run.lock.options.wait_ms == NOT_GIVEN)
        run.lock.options.wait_ms = run.on_busy_given ? 0 : PAWL_FOREVER;
    rc = lock_args_finish(&run.lock, &run.opt);
    if (rc == 0)
        rc = options_finish(&run.opt);
    if (rc != 0)
        return run_exit(&run, rc);
    inherited_fds_init(&fds);
    if (signals_init(&signals) < 0)
        return run_exit(&run, print_system_error("signalfd"));
    if (run.lock.owner == NULL && !run.new_owner)
        run.outer_owner = job_outer_owner(run.lock.name);
    set_default_label(&run);
    if (run.with_parent && !watch_parent(&run, parent))
        return 128 + SIGTERM;
    /* The parent's exit arrives as SIGTERM, which must end the wait even if it was ignored. */
    if (run.with_parent)
        signals.action[SIGTERM].sa_handler = SIG_DFL;
    return fork_supervisor(&run, &signals, &fds);
}
