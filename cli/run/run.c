/* pawl run: its options, and the start of its two processes. */
#include "run/run.h"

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
#include "output/help.h"
#include "output/message.h"
#include "output/printable.h"
#include "output/i18n.h"
#include "output/wait_status.h"

#define GO_ON (-1)

enum {
    OPT_NO_RENEW = OPT_BEHIND_TERMS,
    OPT_LABEL,
    OPT_ON_BUSY,
    OPT_EXIT,
    OPT_OWNER,
    OPT_NEW_OWNER,
    OPT_WITH_PARENT,
    OPT_PASS_URL,
    OPT_LEFTOVER,
    OPT_KEEP
};

/* clang-format off */
static const struct option longs[] = {
    COMMON_LONG,
    TERMS_LONG,
    { "grace", required_argument, NULL, OPT_GRACE },
    { "no-renew", no_argument, NULL, OPT_NO_RENEW },
    { "label", required_argument, NULL, OPT_LABEL },
    { "on-busy", required_argument, NULL, OPT_ON_BUSY },
    { "exit", required_argument, NULL, OPT_EXIT },
    { "owner", required_argument, NULL, OPT_OWNER },
    { "new-owner", no_argument, NULL, OPT_NEW_OWNER },
    { "with-parent", no_argument, NULL, OPT_WITH_PARENT },
    { "pass-url", no_argument, NULL, OPT_PASS_URL },
    { "leftover", required_argument, NULL, OPT_LEFTOVER },
    { "keep-for-daemon", no_argument, NULL, OPT_KEEP },
    { NULL, 0, NULL, 0 }
};
/* clang-format on */

int run_exit(const struct run *run, int code)
{
    return run->exit_for[code & 255] >= 0 ? run->exit_for[code & 255] : code;
}

/* "75" is for busy, as with flock -E; "busy=75,lost=3" names them. */
static int take_exits(struct run *run, const char *text)
{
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
                               _("--exit: '%s' is neither a code from 0 to 255 nor NAME=CODE; "
                                 "names: busy, unreachable, denied, lost, max-hold, refused, "
                                 "unknown, usage"),
                               text);
        run->exit_for[code] = (int)value;
        p = *end == ',' ? end + 1 : end;
    } while (*p != '\0');
    return 0;
}

static int take_word(struct run *run, int code, const char *arg)
{
    if (code == OPT_ON_BUSY && (strcmp(arg, "fail") == 0 || strcmp(arg, "skip") == 0)) {
        run->on_busy = true;
        run->skip_if_busy = arg[0] == 's';
        return 0;
    }
    if (code == OPT_ON_BUSY)
        return usage_error("run", _("--on-busy is 'fail' or 'skip', not '%s'"), arg);
    if (strcmp(arg, "stop") == 0)
        run->leftover = LEFTOVER_STOP;
    else if (strcmp(arg, "wait") == 0)
        run->leftover = LEFTOVER_WAIT;
    else if (strcmp(arg, "leave") == 0)
        run->leftover = LEFTOVER_LEAVE;
    else
        return usage_error("run", _("--leftover is 'stop', 'wait' or 'leave', not '%s'"), arg);
    return 0;
}

static int take_option(struct run *run, int code, char *arg)
{
    switch (code) {
    case OPT_NO_RENEW:
        run->no_renew = true;
        return 0;
    case OPT_LABEL:
        run->label = arg;
        return 0;
    case OPT_OWNER:
        run->owner = arg;
        return 0;
    case OPT_NEW_OWNER:
        run->new_owner = true;
        return 0;
    case OPT_WITH_PARENT:
        run->with_parent = true;
        return 0;
    case OPT_PASS_URL:
        run->pass_url = true;
        return 0;
    case OPT_KEEP:
        run->leftover = LEFTOVER_WAIT;
        return 0;
    case 'n':
        run->terms.wait_ms = 0;
        return 0;
    case 'E':
    case OPT_EXIT:
        return take_exits(run, arg);
    case OPT_ON_BUSY:
    case OPT_LEFTOVER:
        return take_word(run, code, arg);
    default:
        return terms_take(&run->terms, &run->opt, code == 'w' ? OPT_WAIT : code, arg);
    }
}

/* Options may stand before and after KEY, up to "--" or, without one, up to the command. Returns
 * GO_ON, or the exit code with which to end. */
static int take_arguments(struct run *run, int argc, char **argv)
{
    int at = 1;
    int rc;
    int c;

    optind = 0;
    while (at < argc) {
        while ((c = options_next(argc, argv, "+:" COMMON_SHORT "nw:E:", longs)) != -1) {
            rc = options_apply(&run->opt, c, optarg);
            if (rc >= 0)
                return rc;
            rc = rc == OPTION_OTHER ? take_option(run, c, optarg) : 0;
            if (rc != 0)
                return rc;
        }
        at = optind;
        if (run->key != NULL || at >= argc)
            break;
        run->key = argv[at];
        optind = ++at;
        /* After one "--" getopt knows no second one. */
        if (at < argc && strcmp(argv[at], "--") == 0)
            at++;
        else if (at >= argc || argv[at][0] == '-')
            continue;
        break;
    }
    run->argv = argv + at;
    if (run->opt.version)
        return help_version(run->opt.json);
    if (run->key == NULL)
        return usage_error("run", _("the name of the lock is missing"));
    if (at >= argc)
        return usage_error("run", _("the command is missing: pawl run KEY -- COMMAND"));
    return GO_ON;
}

/* The job's name as label, for whoever looks at the lock, unless another was given. */
static void default_label(struct run *run)
{
    const char *slash = strrchr(run->argv[0], '/');
    const char *name = slash == NULL ? run->argv[0] : slash + 1;

    if (run->label == NULL && strlen(name) <= PAWL_LABEL_MAX && is_printable(name, strlen(name)))
        run->label = name;
}

/* A shell that becomes pawl by exec can leave children to it. Their start tells them from the job's
 * processes, but only to a hundredth of a second: so wait for the next one. */
static unsigned long long job_begins(void)
{
    unsigned long long now = process_ticks();
    siginfo_t info;

    if (waitid(P_ALL, 0, &info, WEXITED | WNOHANG | WNOWAIT) < 0)
        return 0;
    while (process_ticks() == now)
        (void)poll(NULL, 0, 1);
    return now + 1;
}

static int start(const struct run *run, const struct signals *signals, struct inherited_fds *fds)
{
    struct run_shared *shared =
        mmap(NULL, sizeof *shared, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    int sockets[2];
    pid_t supervisor;
    int code;

    if (shared == MAP_FAILED ||
        socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, sockets) < 0) {
        print_error(_("cannot start the job: %s"), strerror(errno));
        return run_exit(run, EXIT_REFUSED);
    }
    shared->front = getpid();
    shared->since = job_begins();
    terminal_note(&shared->terminal);
    atomic_init(&shared->ended_by, 0);
    atomic_init(&shared->kill_by_ns, 0);
    atomic_init(&shared->exit_code, -1);
    atomic_init(&shared->stop_code, -1);
    message_keep_late(&shared->late);
    /* Not before: a reader of stderr that has gone, or does not read, must not stop the job. */
    waiting_name(run->opt.prefix, run->key);
    /* If the supervisor is killed, what it kept comes to the front. */
    (void)prctl(PR_SET_CHILD_SUBREAPER, 1);
    supervisor = fork();
    if (supervisor < 0) {
        print_error(_("cannot start the job: %s"), strerror(errno));
        return run_exit(run, EXIT_REFUSED);
    }
    if (supervisor == 0) {
        close(sockets[0]);
        code = supervisor_run(run, signals, fds, sockets[1], shared);
        _exit(code);
    }
    close(sockets[1]);
    inherited_fds_close(fds);
    return front_run(run, signals, supervisor, sockets[0], shared);
}

/* False: it has ended already. By PR_SET_PDEATHSIG the signal would come at the end of the thread
 * that started us, while the program lives on; so that is for systems without pidfds only. */
static bool tie_to_parent(struct run *run, pid_t parent)
{
    run->parent = pidfd_open(parent, 0);
    if (run->parent < 0)
        (void)prctl(PR_SET_PDEATHSIG, SIGTERM);
    return getppid() == parent;
}

int command_run(struct options *opt, int argc, char **argv)
{
    pid_t parent = getppid();
    struct signals signals;
    struct inherited_fds fds;
    struct run run = { .opt = *opt, .parent = -1 };
    int rc;

    terms_init(&run.terms);
    run.terms.wait_ms = PAWL_DEFAULT;
    for (size_t i = 0; i < 256; i++)
        run.exit_for[i] = -1;
    rc = take_arguments(&run, argc, argv);
    if (rc != GO_ON)
        return run_exit(&run, rc);
    /* A wait for ever has no end at which it is busy: the job would run after the other one. */
    if (run.terms.wait_ms == PAWL_DEFAULT)
        run.terms.wait_ms = run.on_busy ? 0 : PAWL_FOREVER;
    rc = terms_finish(&run.terms, &run.opt);
    if (rc == 0)
        rc = options_finish(&run.opt);
    if (rc != 0)
        return run_exit(&run, rc);
    inherited_fds_init(&fds);
    rc = signals_init(&signals);
    if (rc != 0)
        return run_exit(&run, rc);
    run.key_len = strlen(run.key);
    if (run.owner == NULL && !run.new_owner)
        run.outer = job_outer_owner(run.key);
    default_label(&run);
    if (run.with_parent && !tie_to_parent(&run, parent))
        return 128 + SIGTERM;
    /* Its end comes as a TERM: that ends the wait also where others may not. */
    if (run.with_parent)
        signals.action[SIGTERM].sa_handler = SIG_DFL;
    return start(&run, &signals, &fds);
}
