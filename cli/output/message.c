/* Exit codes, and messages on stderr. */
#include "output/message.h"

#include <errno.h>
#include <poll.h>
#include <signal.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <jansson.h>

#include <pawl.h>

#include "output/i18n.h"
#include "output/printable.h"
#include "support/config.h"
#include "sys/signals.h"

#define MESSAGE_TEXT_SIZE 2048

static const char *program_name = "pawl";
static const char *command_name;
static bool as_json;
static bool be_quiet;
static bool uses_redis;
/* The buffer for messages while stderr is full. If it is NULL, writing a message may block. */
static struct deferred_messages *deferred;

/* The reasons that --exit accepts. They must be in the order of enum cli_exit, starting with
 * EXIT_USAGE. */
static const char *const exit_reasons[] = { "usage", "busy",     "unreachable", "denied",
                                            "lost",  "max-hold", "refused",     "unknown" };
static int exit_map[] = { EXIT_USAGE, EXIT_BUSY,     EXIT_UNREACHABLE, EXIT_DENIED,
                          EXIT_LOST,  EXIT_MAX_HOLD, EXIT_REFUSED,     EXIT_UNKNOWN };

bool is_failure(int result)
{
    return result < 0 && pawl_result_class(result) != PAWL_CLASS_NOT_HELD;
}

int exit_code_for(int result)
{
    if (result == PAWL_OK || result == PAWL_STILL_HELD)
        return EXIT_OK;
    if (result == PAWL_EBUSY)
        return EXIT_BUSY;
    if (result == PAWL_ELOST_MAX_HOLD || result == PAWL_EXPIRING)
        return EXIT_MAX_HOLD;
    if (pawl_is_lost(result))
        return EXIT_LOST;
    if (!is_failure(result))
        return EXIT_NO;
    switch (pawl_result_class(result)) {
    case PAWL_CLASS_USAGE:
        /* A key that holds other data, or is locked in an incompatible mode, is not a usage error
         * of this command: its command line is valid. */
        return result == PAWL_EWRONGTYPE || result == PAWL_EMODE ? EXIT_REFUSED : EXIT_USAGE;
    case PAWL_CLASS_UNAVAILABLE:
        return EXIT_UNREACHABLE;
    case PAWL_CLASS_DENIED:
        return EXIT_DENIED;
    case PAWL_CLASS_INDETERMINATE:
        return EXIT_UNKNOWN;
    default:
        return EXIT_REFUSED;
    }
}

bool exit_code_override(const char *reason, int value)
{
    for (size_t i = 0; i < sizeof exit_map / sizeof exit_map[0]; i++) {
        if (strcmp(exit_reasons[i], reason) == 0) {
            exit_map[i] = value;
            return true;
        }
    }
    return false;
}

int exit_code_mapped(int code)
{
    return code >= EXIT_USAGE && code <= EXIT_UNKNOWN ? exit_map[code - EXIT_USAGE] : code;
}

void exit_program(int code)
{
    exit(exit_code_mapped(flush_output(code)));
}

void *check_allocation(void *memory)
{
    if (memory == NULL)
        exit_program(print_system_error("malloc"));
    return memory;
}

void message_init(const char *command, bool json, bool quiet)
{
    command_name = command;
    as_json = json;
    be_quiet = quiet;
}

void message_set_program(const char *name)
{
    program_name = name;
}

void message_set_store(bool is_redis)
{
    uses_redis = is_redis;
}

void message_defer(struct deferred_messages *buffer)
{
    deferred = buffer;
}

static void defer_line(const char *line, size_t len)
{
    size_t at = atomic_fetch_add(&deferred->n, len);

    if (at < sizeof deferred->text && len < sizeof deferred->text - at)
        memcpy(deferred->text + at, line, len);
}

/* Writes the line in one call if possible, so that output from several processes does not mix. */
static void write_line(const char *line, size_t len)
{
    struct pollfd writable = { STDERR_FILENO, POLLOUT, 0 };

    while (len > 0) {
        ssize_t n;

        /* Wait in poll() instead of in write(), because another process may have made stderr
         * non-blocking. After message_defer(), do not wait at all, and buffer the line instead. */
        if (poll(&writable, 1, deferred == NULL ? -1 : 0) == 0 && deferred != NULL) {
            defer_line(line, len);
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

void message_flush_deferred(void)
{
    const char *text = deferred->text;

    deferred = NULL;
    if (text[0] == '\0')
        return;
    (void)sigaction(SIGPIPE, &(struct sigaction){ .sa_handler = SIG_IGN }, NULL);
    signals_restore();
    write_line(text, strlen(text));
}

/* Prints one message on stderr, as text or JSON. It must be thread-safe, because the library's log
 * thread also calls it. So it uses local buffers instead of format_text(). */
__attribute__((format(printf, 1, 0))) static void print_formatted(const char *fmt, va_list ap)
{
    char raw[MESSAGE_TEXT_SIZE], text[MESSAGE_TEXT_SIZE];
    char line[MESSAGE_TEXT_SIZE * 2 + 32]; /* JSON escaping can double the length */

    (void)vsnprintf(raw, sizeof raw, fmt, ap);
    (void)printable_message(raw, text, sizeof text);
    if (as_json) {
        json_t *object = json_pack("{s:s}", "message", text);
        char *dump = json_dumps(object, JSON_COMPACT);

        (void)snprintf(line, sizeof line, "%s\n", dump == NULL ? "{}" : dump);
        free(dump);
        json_decref(object);
    } else {
        (void)snprintf(line, sizeof line, "%s: %s\n", program_name, text);
    }
    write_line(line, strlen(line));
}

void print_error(const char *fmt, ...)
{
    va_list ap;

    va_start(ap, fmt);
    print_formatted(fmt, ap);
    va_end(ap);
}

void print_notice(const char *fmt, ...)
{
    va_list ap;

    if (be_quiet)
        return;
    va_start(ap, fmt);
    print_formatted(fmt, ap);
    va_end(ap);
}

void exit_usage(const char *fmt, ...)
{
    va_list ap;

    va_start(ap, fmt);
    print_formatted(fmt, ap);
    va_end(ap);
    if (!as_json)
        print_error(_("try: %s %s%s--help"), program_name, command_name == NULL ? "" : command_name,
                    command_name == NULL ? "" : " ");
    exit_program(EXIT_USAGE);
}

const char *result_text(int result)
{
    return i18n_translate(pawl_strerror(result));
}

const char *permission_hint(void)
{
    return _("check that this user may access the --prefix; pawl acl prints the "
             "required permissions");
}

bool acl_may_help(const char *detail)
{
    return uses_redis && strstr(detail, "script_check_enable") == NULL &&
           strstr(detail, "a proxy ") == NULL;
}

int print_failure(const char *what, int result)
{
    const char *detail = is_failure(result) ? pawl_error_detail() : "";

    if (what[0] == '\0')
        what = "''";
    if (result == PAWL_ENOPERM && acl_may_help(detail))
        print_error("%s: %s (%s); %s", what, result_text(result), detail, permission_hint());
    else if (detail[0] != '\0')
        print_error("%s: %s (%s)", what, result_text(result), detail);
    else
        print_error("%s: %s", what, result_text(result));
    return exit_code_for(result);
}

int print_list_failure(int result)
{
    int code = print_failure(_("cannot list locks"), result);

    if (result == PAWL_ENOPERM && uses_redis)
        print_error(_("on Redis, listing needs the permissions from pawl acl --operator"));
    return code;
}

int print_system_error(const char *what)
{
    print_error("%s: %s", what, strerror(errno));
    return EXIT_REFUSED;
}

int flush_output(int rc)
{
    if (fflush(stdout) == 0 && !ferror(stdout))
        return rc;
    print_error(_("cannot write the output: %s"), strerror(errno));
    clearerr(stdout); /* so that the next flush does not report the same error again */
    return EXIT_REFUSED;
}

bool use_color(void)
{
    const char *term = getenv_nonempty("TERM");

    return getenv_nonempty("NO_COLOR") == NULL && term != NULL && strcmp(term, "dumb") != 0 &&
           isatty(STDOUT_FILENO) == 1;
}
