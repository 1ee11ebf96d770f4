/* Formats log lines and writes each with one system call. */
#include "log.h"

#include <poll.h>
#include <pthread.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>
#include <time.h>
#include <unistd.h>

#include "src/util/utf8.h"

static const char *const level_names[] = { "ERROR", "WARN", "INFO", "DEBUG" };
static const char *log_name = "-";
static enum log_level max_level = LOG_INFO;

bool log_init(const char *name, const char *level)
{
    log_name = name;
    for (int i = LOG_ERROR; i <= LOG_DEBUG; i++)
        if (strcasecmp(level, level_names[i]) == 0) {
            max_level = (enum log_level)i;
            return true;
        }
    return false;
}

int64_t unix_time_us(void)
{
    struct timespec now;

    (void)clock_gettime(CLOCK_REALTIME, &now);
    return (int64_t)now.tv_sec * 1000000 + now.tv_nsec / 1000;
}

/* A stalled log collector must not block a thread that holds a lock. */
static bool try_write(enum log_level level, const char *message)
{
    struct pollfd out = { STDERR_FILENO, POLLOUT, 0 };
    long long now_us = unix_time_us();
    time_t seconds = (time_t)(now_us / 1000000);
    struct tm tm;
    char date[32];

    (void)strftime(date, sizeof date, "%Y-%m-%dT%H:%M:%S", gmtime_r(&seconds, &tm));
    return poll(&out, 1, 0) > 0 &&
           dprintf(STDERR_FILENO, "%s.%06lldZ us=%lld %s %s %s\n", date, now_us % 1000000, now_us,
                   level_names[level], log_name, message) > 0;
}

/* Replaces each control character and each byte of invalid UTF-8 by '?'. */
static void replace_controls(char *text)
{
    const char *end = text + strlen(text);
    char *out = text;

    while (text < end) {
        uint32_t point;
        size_t n = pawli_utf8_read(text, (size_t)(end - text), &point);

        if (n == 0 || pawli_utf8_is_control(point))
            *out++ = '?';
        else
            out = (char *)memmove(out, text, n) + n;
        text += n > 0 ? n : 1;
    }
    *out = '\0';
}

void log_line(enum log_level level, const char *format, ...)
{
    static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
    static unsigned n_dropped;
    char message[880], note[64];
    va_list args;

    if (level > max_level)
        return;
    va_start(args, format);
    (void)vsnprintf(message, sizeof message, format, args);
    va_end(args);
    replace_controls(message);
    pthread_mutex_lock(&mutex);
    if (n_dropped > 0) {
        (void)snprintf(note, sizeof note, "%u log lines were dropped", n_dropped);
        if (try_write(LOG_WARN, note))
            n_dropped = 0;
    }
    n_dropped += !try_write(level, message);
    pthread_mutex_unlock(&mutex);
}

static void on_pawl_log(void *arg, enum pawl_log_level level, enum pawl_log_kind kind,
                        const char *line)
{
    bool max_hold = kind == PAWL_LOG_KIND_MAX_HOLD_NEAR || kind == PAWL_LOG_KIND_MAX_HOLD_LOST;

    (void)arg;
    log_line((enum log_level)(level - PAWL_LOG_ERROR), "pawl: %s%s", line,
             max_hold ? "; for longer work, raise --max-hold-ms" : "");
}

void log_attach(struct pawl_client_options *options)
{
    options->log = on_pawl_log;
    options->log_level = PAWL_LOG_ERROR + (int)max_level;
}
