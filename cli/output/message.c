/* Messages on stderr, and whether stdout took what was printed. Asks no store. */
#include "output/message.h"

#include <errno.h>
#include <poll.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <jansson.h>
#include <pawl.h>

#include "output/exit_codes.h"
#include "output/printable.h"
#include "output/i18n.h"

#define MESSAGE_TEXT 2048

static bool as_json;
static bool be_quiet;
static struct late_messages *kept; /* NULL: wait for the reader */

void message_init(bool json, bool quiet)
{
    as_json = json;
    be_quiet = quiet;
}

void message_keep_late(struct late_messages *late)
{
    kept = late;
}

bool message_is_late(void)
{
    return kept != NULL && atomic_load(&kept->n) > 0;
}

static void keep_line(const char *line, size_t len)
{
    size_t at = atomic_fetch_add(&kept->n, len);

    if (at < sizeof kept->text && len < sizeof kept->text - at)
        memcpy(kept->text + at, line, len);
}

/* One write, so that lines of several processes on one terminal do not mix. */
static void write_line(const char *line, size_t len)
{
    struct pollfd room = { STDERR_FILENO, POLLOUT, 0 };

    while (len > 0) {
        ssize_t n;

        /* Not in write(): whoever shares the terminal or the pipe may have made it non-blocking. */
        if (poll(&room, 1, kept == NULL ? -1 : 0) == 0 && kept != NULL) {
            keep_line(line, len);
            return;
        }
        n = write(STDERR_FILENO, line, len);
        if (n < 0 && (errno == EINTR || errno == EAGAIN))
            continue;
        if (n <= 0)
            return;
        line += n;
        len -= (size_t)n;
    }
}

void message_write_late(void)
{
    const char *text = kept->text;

    kept = NULL;
    write_line(text, strlen(text));
}

static void say_text(const char *text)
{
    char line[MESSAGE_TEXT * 2 + 32]; /* in JSON a quote or a backslash takes two */
    int n;

    if (as_json) {
        json_t *object = json_pack("{s:s}", "message", text);
        char *dump = object == NULL ? NULL : json_dumps(object, JSON_COMPACT);

        n = snprintf(line, sizeof line, "%s\n", dump == NULL ? "{}" : dump);
        free(dump);
        json_decref(object);
    } else {
        n = snprintf(line, sizeof line, "pawl: %s\n", text);
    }
    if (n > 0)
        write_line(line, (size_t)n);
}

/* An argument that is repeated in a message may hold anything. Names have been made printable
 * before, so backslashes stay as they are. */
__attribute__((format(printf, 1, 0))) static void say_list(const char *fmt, va_list ap)
{
    char raw[MESSAGE_TEXT];
    char text[MESSAGE_TEXT];

    (void)vsnprintf(raw, sizeof raw, fmt, ap);
    (void)printable_message(raw, text, sizeof text);
    say_text(text);
}

void print_error(const char *fmt, ...)
{
    va_list ap;

    va_start(ap, fmt);
    say_list(fmt, ap);
    va_end(ap);
}

void print_notice(const char *fmt, ...)
{
    va_list ap;

    if (be_quiet)
        return;
    va_start(ap, fmt);
    say_list(fmt, ap);
    va_end(ap);
}

void print_help_hint(const char *command)
{
    if (!as_json)
        print_error(_("try: pawl %s%s--help"), command, command[0] == '\0' ? "" : " ");
}

int usage_error(const char *command, const char *fmt, ...)
{
    va_list ap;

    va_start(ap, fmt);
    say_list(fmt, ap);
    va_end(ap);
    print_help_hint(command);
    return EXIT_USAGE;
}

const char *result_text(int result)
{
    return i18n_translate(pawl_strerror(result));
}

const char *permission_hint(void)
{
    return _("is --prefix the one that this user may use? pawl acl prints the rights");
}

int print_failure(const char *what, int result)
{
    const char *detail = result < 0 ? pawl_error_detail() : "";

    if (what[0] == '\0')
        what = "''"; /* an empty name */
    if (result == PAWL_ENOPERM)
        print_error("%s: %s (%s); %s", what, result_text(result), detail, permission_hint());
    else if (detail[0] != '\0')
        print_error("%s: %s (%s)", what, result_text(result), detail);
    else
        print_error("%s: %s", what, result_text(result));
    return exit_code_for(result);
}

int flush_output(int rc)
{
    if (fflush(stdout) == 0 && !ferror(stdout))
        return rc;
    print_error(_("cannot write the output: %s"), strerror(errno));
    return EXIT_REFUSED;
}

bool is_smart_terminal(int fd)
{
    const char *term = getenv("TERM");

    return term != NULL && term[0] != '\0' && strcmp(term, "dumb") != 0 && isatty(fd) == 1;
}

bool use_color(int fd)
{
    const char *no = getenv("NO_COLOR");

    return (no == NULL || no[0] == '\0') && is_smart_terminal(fd);
}
