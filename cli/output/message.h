/* Exit codes, and messages on stderr. */
#ifndef CLI_OUTPUT_MESSAGE_H
#define CLI_OUTPUT_MESSAGE_H

#include <stdatomic.h>
#include <stdbool.h>

#include "output/i18n.h"

/* The exit codes of every command except doctor. They are stable and are documented in pawl(1).
 * 245-252 avoid the codes of sysexits (64-78), timeout (124-127), signals (129-192), systemd
 * (200-243) and ssh (255). */
enum cli_exit {
    EXIT_OK = 0,
    EXIT_NO = 1, /* negative result: not locked, not found or not the owner */
    EXIT_NOT_EXECUTABLE = 126,
    EXIT_NOT_FOUND = 127,
    EXIT_USAGE = 245,
    EXIT_BUSY = 246,
    EXIT_UNREACHABLE = 247,
    EXIT_DENIED = 248,
    EXIT_LOST = 249,
    EXIT_MAX_HOLD = 250,
    EXIT_REFUSED = 251, /* the store or the system rejected the operation */
    EXIT_UNKNOWN = 252  /* no reply: the operation may have taken effect */
};

/* True if a request failed, as opposed to answers such as "busy" and "lost". */
bool is_failure(int result);
/* Maps a library result to an exit code. */
int exit_code_for(int result);
/* For --exit: sets what exit_code_mapped() returns for a @reason such as "busy", if it exists. */
bool exit_code_override(const char *reason, int value);
int exit_code_mapped(int code);

/* Flushes stdout and exits with exit_code_mapped(@code). */
_Noreturn void exit_program(int code);
/* Prints the message and a pointer to --help, and exits with EXIT_USAGE. */
_Noreturn void exit_usage(const char *fmt, ...) __attribute__((format(printf, 1, 2)));
/* Returns the result of an allocation, or exits with EXIT_REFUSED if it is NULL. */
void *check_allocation(void *memory) __attribute__((returns_nonnull));

/* @command is the subcommand's name, or NULL. */
void message_init(const char *command, bool json, bool quiet);

/* For a program other than pawl: its name in messages. */
void message_set_program(const char *name);
/* Selects the advice in messages. Only Redis has pawl acl. */
void message_set_store(bool is_redis);

/* Prints "pawl: ..." on stderr, or {"message": ...} with --json. Escapes control characters. */
void print_error(const char *fmt, ...) __attribute__((format(printf, 1, 2)));
/* Like print_error(), but suppressed by --quiet. */
void print_notice(const char *fmt, ...) __attribute__((format(printf, 1, 2)));

/* After message_defer(), messages that would block are stored in @buffer, which may be shared
 * between processes. Messages that do not fit are dropped. */
struct deferred_messages {
    atomic_size_t n;
    char text[8192];
};
void message_defer(struct deferred_messages *buffer);

/* Writes any deferred messages. Restores the signals first, so that one can end a blocked write. */
void message_flush_deferred(void);

/* Whether PAWL_ENOPERM with this detail may come from a Redis ACL, and not from a proxy. */
bool acl_may_help(const char *detail);
/* Returns advice for PAWL_ENOPERM on Redis. */
const char *permission_hint(void);
/* Prints a library result with pawl_error_detail(). Returns the matching exit code. */
int print_failure(const char *what, int result);
/* Like print_failure(), for pawl_list(). */
int print_list_failure(int result);
/* Prints @what and errno. Returns EXIT_REFUSED. */
int print_system_error(const char *what);
/* Returns pawl_strerror() in the user's language. */
const char *result_text(int result);

/* Flushes stdout. Returns @rc, or prints an error and returns EXIT_REFUSED if a write failed. */
int flush_output(int rc);

/* True if stdout is a terminal that supports escape sequences, unless NO_COLOR is set. */
bool use_color(void);

#endif
