/* pawl watch: the locks, live; on a terminal full screen, elsewhere one line per event. */
#include <errno.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/signalfd.h>
#include <termios.h>
#include <time.h>
#include <unistd.h>

#include "sys/clock.h"
#include "cmd/commands.h"
#include "support/duration.h"
#include "output/exit_codes.h"
#include "output/message.h"
#include "sys/signals.h"
#include "output/table.h"
#include "output/i18n.h"
#include "cmd/watch.h"

enum { OPT_EVERY = OPT_OWN, OPT_PLAIN, OPT_STRINGS };

struct watch {
    struct options *opt;
    const char *pattern;
    int64_t every_ms;
    bool plain;
    bool strings;
    bool stop;
    bool told; /* in lines, once for each outage */
    int ended_by;
    int code; /* of writing the lines */
    struct eyes eyes;
    struct scan now;
    struct watch_events events;
    bool trouble; /* the last poll failed; eyes.why tells */
    struct termios saved;
};

/* One poll; the events since the one before. A store that is away is shown, not an end. */
static int look(struct watch *w)
{
    struct scan next = { .strings = w->strings };
    int rc = scan_locks(&next, &w->eyes, w->pattern);

    w->trouble = rc < 0;
    if (rc < 0) {
        scan_done(&next);
        return rc;
    }
    watch_compare(&w->events, &w->now, &next);
    scan_done(&w->now);
    w->now = next;
    return 0;
}

static void clock_text(char *buf, size_t len)
{
    time_t now = time(NULL);
    struct tm tm;

    if (localtime_r(&now, &tm) == NULL || strftime(buf, len, "%H:%M:%S", &tm) == 0)
        (void)snprintf(buf, len, "?");
}

/* --- full screen --------------------------------------------------------------------------- */

/* A serial line, and some containers' terminals, do not know their size and say 0. */
static struct winsize screen_size(void)
{
    struct winsize size = { 0 };

    (void)ioctl(STDOUT_FILENO, TIOCGWINSZ, &size);
    size.ws_row = size.ws_row == 0 ? 24 : size.ws_row < 4 ? 4 : size.ws_row;
    size.ws_col = size.ws_col == 0 ? 80 : size.ws_col;
    return size;
}

/* Everything in one write: over ssh half a screen is ugly. "\033[K" ends each line, so that
 * nothing of the one before stays. */
static void draw(struct watch *w)
{
    struct winsize size = screen_size();
    /* On a small screen the locks matter more than what was. */
    size_t n_events = size.ws_row < 17 ? (size.ws_row - 1u) / 3 : 5;
    size_t n_locks = size.ws_row - 2u - n_events;
    char *text = NULL;
    size_t len = 0;
    char when[16];
    char title[1024];
    FILE *out = open_memstream(&text, &len);

    if (out == NULL)
        return;
    clock_text(when, sizeof when);
    (void)snprintf(title, sizeof title, "pawl watch %s  %s  %zu  %s", w->pattern, when, w->now.n,
                   w->trouble ? w->eyes.why : _("q: quit"));
    table_line(out, title, size.ws_col);
    table_head(out, size.ws_col);
    for (size_t i = 0; i < w->now.n && i < n_locks; i++)
        table_row(out, &w->now.rows[i], size.ws_col, use_color(STDOUT_FILENO));
    for (size_t i = w->now.n; i < n_locks; i++)
        (void)fputc('\n', out);
    watch_forget(&w->events, n_events);
    for (size_t i = 0; i < n_events; i++)
        table_line(out, watch_event_text(&w->events, i), size.ws_col);
    if (fclose(out) == 0) {
        text[len - 1] = '\0'; /* a newline in the last row would scroll */
        (void)fputs("\033[H", stdout);
        for (const char *at = text; *at != '\0'; at++)
            (void)fputs(*at == '\n' ? "\033[K\r\n" : (char[]){ *at, '\0' }, stdout);
        (void)fputs("\033[K\033[J", stdout);
        (void)fflush(stdout);
    }
    free(text);
}

static void screen_on(struct watch *w)
{
    struct termios raw;

    (void)tcgetattr(STDIN_FILENO, &w->saved);
    raw = w->saved;
    raw.c_lflag &= ~(tcflag_t)(ICANON | ECHO);
    (void)tcsetattr(STDIN_FILENO, TCSANOW, &raw);
    (void)fputs("\033[?1049h\033[?25l\033[2J", stdout);
}

static void screen_off(const struct watch *w)
{
    (void)fputs("\033[?25h\033[?1049l", stdout);
    (void)fflush(stdout);
    (void)tcsetattr(STDIN_FILENO, TCSANOW, &w->saved);
}

/* --- lines --------------------------------------------------------------------------------- */

static void print_lines(struct watch *w)
{
    for (size_t i = 0; i < w->events.n; i++)
        watch_print(&w->events, i, w->opt->json);
    watch_forget(&w->events, 0);
    if (w->trouble && !w->told)
        print_error("%s", w->eyes.why);
    w->told = w->trouble;
    w->code = flush_output(0);
    w->stop = w->stop || w->code != 0;
}

/* --- the loop ------------------------------------------------------------------------------ */

static void take_signals(struct watch *w, const struct signals *signals)
{
    struct signalfd_siginfo si;

    while (read(signals->fd, &si, sizeof si) == (ssize_t)sizeof si) {
        int sig = (int)si.ssi_signo;

        if (sig == SIGTSTP && !w->plain) {
            screen_off(w);
            (void)raise(SIGSTOP);
            screen_on(w);
        } else if (signal_terminates(sig) && !signals_ignored(signals, sig)) {
            w->stop = true;
            w->ended_by = sig;
        }
    }
}

static void take_keys(struct watch *w)
{
    char key;

    /* Also at the end of input: a terminal that has hung up is readable for ever. */
    if (read(STDIN_FILENO, &key, 1) != 1 || key == 'q' || key == 'Q')
        w->stop = true;
}

static int64_t now_ms(void)
{
    return boot_ns() / MS;
}

static void loop(struct watch *w, const struct signals *signals)
{
    int64_t next = now_ms();

    while (!w->stop) {
        /* Of stdout only that its reader has gone, which without events no write would tell. */
        struct pollfd fds[] = { { signals->fd, POLLIN, 0 },
                                { w->plain ? STDOUT_FILENO : STDIN_FILENO, w->plain ? 0 : POLLIN,
                                  0 } };
        int64_t left;

        if (now_ms() >= next) {
            int64_t begun = now_ms();
            int64_t took;

            (void)look(w);
            took = now_ms() - begun;
            /* Among millions of keys a look takes long: a fifth of the time is enough. */
            next = begun + took + (took * 4 > w->every_ms ? took * 4 : w->every_ms);
        }
        if (w->plain)
            print_lines(w);
        else
            draw(w);
        left = next - now_ms();
        (void)poll(fds, 2, left < 0 ? 0 : (int)left);
        take_signals(w, signals);
        if (w->plain && (fds[1].revents & POLLERR) != 0) {
            w->stop = true;
            w->ended_by = SIGPIPE;
        } else if (fds[1].revents != 0 && !w->plain) {
            take_keys(w);
        }
    }
}

static int watch(struct watch *w)
{
    struct signals signals;
    int code = signals_init(&signals);
    int rc;

    if (code != 0)
        return code;
    w->plain =
        w->plain || w->opt->json || !is_smart_terminal(STDOUT_FILENO) || isatty(STDIN_FILENO) != 1;
    rc = look(w);
    if (rc < 0) {
        /* What does not work at the start is an answer; what fails later is waited for. */
        print_error("%s", w->eyes.why);
        code = exit_code_for(rc);
    } else {
        if (!w->plain)
            screen_on(w);
        loop(w, &signals);
        if (!w->plain)
            screen_off(w);
        code = w->ended_by != 0 ? 128 + w->ended_by : w->code;
    }
    scan_done(&w->now);
    watch_events_done(&w->events);
    eyes_close(&w->eyes);
    return code;
}

static int take_option(void *watch, int code, char *value)
{
    struct watch *w = watch;

    if (code == OPT_EVERY)
        return options_duration(w->opt, "--every", value, &w->every_ms);
    w->plain = w->plain || code == OPT_PLAIN;
    w->strings = w->strings || code == OPT_STRINGS;
    return 0;
}

int command_watch(struct options *opt, int argc, char **argv)
{
    /* clang-format off */
    static const struct option longs[] = {
        COMMON_LONG,
        { "every", required_argument, NULL, OPT_EVERY },
        { "plain", no_argument, NULL, OPT_PLAIN },
        { "strings", no_argument, NULL, OPT_STRINGS },
        { NULL, 0, NULL, 0 }
    };
    /* clang-format on */
    struct watch w = { .opt = opt, .eyes.opt = opt, .pattern = "*", .every_ms = 1000 };
    char text[DURATION_TEXT];
    int rc = options_parse(opt, argc, argv, longs, take_option, &w);

    if (rc != OPTIONS_DONE)
        return rc;
    if (w.every_ms < 100 || w.every_ms > 3600000)
        return usage_error("watch", _("--every is from 100ms to 1h, not %s"),
                           duration_text(w.every_ms, text, sizeof text));
    if (argc - optind > 1)
        return usage_error("watch", _("one pattern at most; quote it: '%s'"), "order:*");
    if (argc > optind)
        w.pattern = argv[optind];
    rc = options_finish(opt);
    return rc != 0 ? rc : watch(&w);
}
