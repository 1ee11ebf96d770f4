/* pawl watch: poll the locks. Full screen on a terminal, otherwise one line per event. */
#include <inttypes.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <termios.h>
#include <time.h>
#include <unistd.h>

#include "cmd/commands.h"
#include "common/client.h"
#include "output/exit_codes.h"
#include "output/i18n.h"
#include "output/lock_info.h"
#include "output/message.h"
#include "output/printable.h"
#include "output/table.h"
#include "support/duration.h"
#include "sys/clock.h"
#include "sys/signals.h"

enum { OPT_EVERY = OPT_OWN, OPT_PLAIN, OPT_STRINGS };

#define RECENT_EVENTS 5
#define EVENT_SIZE (2 * NAME_TEXT + 128)
#define KEEP_RUNNING (-1) /* In place of an exit code. */

struct watch {
    struct options *opt;
    const char *pattern;
    unsigned list_flags;
    int64_t interval_ms;
    bool plain;
    struct pawl_client *client;
    struct pawl_lock_list *list;            /* From the last successful poll. */
    char error[512];                        /* "" if the last poll succeeded. */
    char events[RECENT_EVENTS][EVENT_SIZE]; /* Ring buffer. */
    size_t n_events;
    struct termios saved_terminal;
};

static int64_t unix_ms(void)
{
    struct timespec now;

    (void)clock_gettime(CLOCK_REALTIME, &now);
    return (int64_t)now.tv_sec * 1000 + now.tv_nsec / MS;
}

static void emit_event(struct watch *w, const char *event, const struct pawl_lock_info *lock,
                       const struct pawl_owner_info *holder)
{
    char *line = w->events[w->n_events++ % RECENT_EVENTS];
    char time[32], name[NAME_TEXT], owner[NAME_TEXT], held[DURATION_TEXT], grant[64] = "";

    (void)owner_summary(holder, owner, sizeof owner);
    if (w->opt->json) {
        json_t *object = json_pack(
            "{s:s,s:I,s:s,s:I,s:I}", "event", event, "time_ms", (json_int_t)unix_ms(), "holder",
            owner, "token", (json_int_t)holder->token, "held_ms", (json_int_t)holder->held_ms);

        json_set_key(object, lock->name, lock->name_len);
        (void)json_print(object, 0);
        return;
    }
    if (holder->held_ms >= 0)
        (void)snprintf(grant, sizeof grant, " %s (%" PRIu64 ")",
                       duration_text(holder->held_ms, held, sizeof held), holder->token);
    (void)snprintf(line, EVENT_SIZE, "%s %s '%s' %s%s", time_text(unix_ms(), time, sizeof time),
                   i18n_translate(event), printable(lock->name, lock->name_len, name, sizeof name),
                   owner, grant);
    if (w->plain)
        (void)puts(line);
}

/* Either snapshot may be NULL. A new holder of an exclusive lock is one event, not two. */
static void emit_changes(struct watch *w, const struct pawl_lock_info *before,
                         const struct pawl_lock_info *after)
{
    bool handoff = before != NULL && after != NULL && before->limit == 1 && after->limit == 1;

    for (size_t i = 0; before != NULL && !handoff && i < before->holders_len; i++)
        if (lock_find_holder(after, before->holders[i]) == NULL)
            emit_event(w, N_("gone"), before, before->holders[i]);
    for (size_t i = 0; after != NULL && i < after->holders_len; i++) {
        const struct pawl_owner_info *holder = after->holders[i];
        const struct pawl_owner_info *previous = lock_find_holder(before, holder);

        if (w->list == NULL)
            emit_event(w, N_("held"), after, holder);
        else if (previous == NULL)
            emit_event(w, handoff ? N_("handed-over") : N_("granted"), after, holder);
        else if (holder->revoked && !previous->revoked)
            emit_event(w, N_("revoked"), after, holder);
    }
}

/* After a failure, the previous list stays on display. */
static int poll_locks(struct watch *w)
{
    struct pawl_lock_list *next = NULL, *previous = w->list;
    int rc = pawl_list(w->client, w->pattern, w->list_flags, 0, &next);

    if (rc < 0) {
        if (previous == NULL || (w->plain && w->error[0] == '\0'))
            (void)print_list_failure(rc);
        (void)snprintf(w->error, sizeof w->error, "%s (%s)", result_text(rc), pawl_error_detail());
        return rc;
    }
    if (previous != NULL && previous->n_locks > 0) {
        /* Undo table_sort(): list_find() needs name order. */
        qsort(previous->locks, previous->n_locks, sizeof *previous->locks, info_compare_names);
        for (size_t i = 0; i < previous->n_locks; i++)
            if (list_find(next, previous->locks[i]) == NULL)
                emit_changes(w, previous->locks[i], NULL);
    }
    table_sort(next);
    for (size_t i = 0; i < next->n_locks; i++)
        emit_changes(w, list_find(previous, next->locks[i]), next->locks[i]);
    pawl_lock_list_free(previous);
    w->list = next;
    w->error[0] = '\0';
    return 0;
}

static void render_screen(const struct watch *w, FILE *out)
{
    struct winsize size = { 0 };
    size_t rows, event_rows, first_event;
    char time[32], title[1024];
    int columns;

    /* Serial consoles and some containers report a size of 0. */
    (void)ioctl(STDOUT_FILENO, TIOCGWINSZ, &size);
    rows = size.ws_row == 0 ? 24u : size.ws_row < 4 ? 4u : size.ws_row;
    columns = size.ws_col == 0 ? 80 : size.ws_col;
    event_rows = (rows - 1) / 3 < RECENT_EVENTS ? (rows - 1) / 3 : RECENT_EVENTS;
    first_event = w->n_events > event_rows ? w->n_events - event_rows : 0;

    (void)snprintf(title, sizeof title, "pawl watch %s  %s  %zu  %s", w->pattern,
                   time_text(unix_ms(), time, sizeof time), w->list->n_locks,
                   w->error[0] != '\0' ? w->error : _("q: quit"));
    table_line(out, title, columns);
    table_header(out, columns);
    for (size_t i = 0; i < rows - 2 - event_rows; i++) {
        if (i < w->list->n_locks)
            table_row(out, w->list->locks[i], columns, use_color(STDOUT_FILENO));
        else
            (void)fputc('\n', out);
    }
    for (size_t i = 0; i < event_rows; i++)
        table_line(out, w->events[(first_event + i) % RECENT_EVENTS], columns);
}

/* Overwrites each line and erases its remainder. Clearing the screen first would flicker. */
static void draw_screen(const struct watch *w)
{
    char *text = NULL;
    size_t len = 0;
    FILE *out = open_memstream(&text, &len);

    if (out == NULL)
        return;
    render_screen(w, out);
    if (fclose(out) == 0 && len > 0) {
        text[len - 1] = '\0'; /* A newline in the last row would scroll. */
        (void)fputs("\033[H", stdout);
        for (char *rest = text; rest != NULL;) {
            const char *line = strsep(&rest, "\n");

            (void)printf("%s\033[K%s", line, rest != NULL ? "\r\n" : "\033[J");
        }
    }
    free(text);
}

static void enter_full_screen(struct watch *w)
{
    struct termios raw;

    if (w->plain)
        return;
    (void)tcgetattr(STDIN_FILENO, &w->saved_terminal);
    raw = w->saved_terminal;
    raw.c_lflag &= ~(tcflag_t)(ICANON | ECHO);
    (void)tcsetattr(STDIN_FILENO, TCSANOW, &raw);
    (void)fputs("\033[?1049h\033[?25l\033[2J", stdout);
}

static void leave_full_screen(const struct watch *w)
{
    if (w->plain)
        return;
    (void)fputs("\033[?25h\033[?1049l", stdout);
    (void)fflush(stdout);
    (void)tcsetattr(STDIN_FILENO, TCSANOW, &w->saved_terminal);
}

/* Waits for a signal, a key, or a closed output pipe. Returns an exit code or KEEP_RUNNING. */
static int handle_input(struct watch *w, const struct signals *signals, int timeout_ms)
{
    struct pollfd fds[] = {
        { signals->fd, POLLIN, 0 },
        { w->plain ? -1 : STDIN_FILENO, POLLIN, 0 },
        { w->plain ? STDOUT_FILENO : -1, 0, 0 },
    };
    struct signalfd_siginfo info;
    char key;

    (void)poll(fds, 3, timeout_ms);
    while (read(signals->fd, &info, sizeof info) == (ssize_t)sizeof info) {
        int sig = (int)info.ssi_signo;

        if (sig == SIGTSTP) {
            leave_full_screen(w);
            (void)raise(SIGSTOP);
            enter_full_screen(w);
        } else if (signal_terminates(sig) && !signals_ignored(signals, sig)) {
            return 128 + sig;
        }
    }
    if (fds[1].revents != 0 && (read(STDIN_FILENO, &key, 1) != 1 || key == 'q' || key == 'Q'))
        return EXIT_OK;
    return fds[2].revents != 0 ? 128 + SIGPIPE : KEEP_RUNNING;
}

static int run_loop(struct watch *w, const struct signals *signals)
{
    int64_t next_poll_ms = boot_ns() / MS + w->interval_ms;
    int code = KEEP_RUNNING;

    enter_full_screen(w);
    while (code == KEEP_RUNNING) {
        int64_t now_ms = boot_ns() / MS;
        int64_t wait_ms = next_poll_ms - now_ms;

        if (wait_ms <= 0) {
            (void)poll_locks(w);
            /* On a large store, spend at most a fifth of the time scanning. */
            wait_ms = 4 * (boot_ns() / MS - now_ms);
            wait_ms = wait_ms > w->interval_ms ? wait_ms : w->interval_ms;
            next_poll_ms = boot_ns() / MS + wait_ms;
        }
        if (!w->plain)
            draw_screen(w);
        code = flush_output(KEEP_RUNNING);
        if (code == KEEP_RUNNING)
            code = handle_input(w, signals, (int)wait_ms);
    }
    leave_full_screen(w);
    return code;
}

static int parse_option(void *arg, int code, char *value)
{
    struct watch *w = arg;

    if (code == OPT_EVERY)
        return options_duration(w->opt, "--every", value, &w->interval_ms);
    if (code == OPT_STRINGS)
        w->list_flags |= PAWL_LIST_AMBIGUOUS;
    w->plain |= code == OPT_PLAIN;
    return 0;
}

int command_watch(struct options *opt, int argc, char **argv)
{
    static const struct option longs[] = {
        COMMON_LONG,
        { "every", required_argument, NULL, OPT_EVERY },
        { "plain", no_argument, NULL, OPT_PLAIN },
        { "strings", no_argument, NULL, OPT_STRINGS },
        { NULL, 0, NULL, 0 },
    };
    struct watch w = { .opt = opt, .interval_ms = 1000 };
    struct signals signals;
    char text[DURATION_TEXT];
    int rc = options_parse(opt, argc, argv, longs, parse_option, &w);

    if (rc != OPTIONS_DONE)
        return rc;
    if (w.interval_ms < 100 || w.interval_ms > 3600000)
        return usage_error("watch", _("--every must be from 100ms to 1h, not %s"),
                           duration_text(w.interval_ms, text, sizeof text));
    if (argc - optind > 1)
        return usage_error("watch", _("expected at most one pattern; quote it, as in 'order:*'"));
    w.pattern = argc > optind ? argv[optind] : "*";
    if ((rc = options_finish(opt)) != 0 || (rc = signals_init(&signals)) != 0 ||
        (rc = options_client(opt, &w.client)) != 0)
        return rc;
    w.plain |= opt->json || !is_smart_terminal(STDOUT_FILENO) || isatty(STDIN_FILENO) != 1;
    /* Only a failure of the first poll is fatal. */
    rc = poll_locks(&w);
    rc = rc < 0 ? exit_code_for(rc) : run_loop(&w, &signals);
    pawl_lock_list_free(w.list);
    pawl_client_close(w.client);
    return rc;
}
