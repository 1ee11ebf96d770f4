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
/* These implement --exit. exit_code_override() replaces the exit code for a @reason such as "busy"
 * with @value, and returns false if the reason is unknown. exit_code_mapped() applies the
 * replacements to @code. */
bool exit_code_override(const char *reason, int value);
int exit_code_mapped(int code);

/* Flushes stdout and exits with @code, or with the code that --exit has put in its place. */
_Noreturn void exit_program(int code);
/* Prints the message and a pointer to --help, and exits with EXIT_USAGE. */
_Noreturn void exit_usage(const char *fmt, ...) __attribute__((format(printf, 1, 2)));
/* Returns the result of an allocation, or exits with EXIT_REFUSED if it is NULL. */
void *check_allocation(void *memory) __attribute__((returns_nonnull));

/* Applies --json and --quiet to later messages. @command is the subcommand that a usage error
 * refers to, or NULL. */
void message_init(const char *command, bool json, bool quiet);

/* Sets the program name that begins each message. The default is "pawl". */
void message_set_program(const char *name);
/* Sets whether the store is Redis. Only then does a permission error suggest pawl acl. */
void message_set_store(bool is_redis);

/* Prints "pawl: ..." on stderr, or {"message": ...} with --json. Escapes control characters. */
void print_error(const char *fmt, ...) __attribute__((format(printf, 1, 2)));
/* Like print_error(), but suppressed by --quiet. */
void print_notice(const char *fmt, ...) __attribute__((format(printf, 1, 2)));

/* A buffer for messages that cannot be written to stderr without blocking. It is used after
 * message_defer(), so that a full pipe cannot stall a process that holds a lock. It may be in
 * memory that several processes share. Messages that do not fit are dropped. */
struct deferred_messages {
    atomic_size_t n;
    char text[8192];
};
void message_defer(struct deferred_messages *buffer);

/* Writes the messages that were buffered since message_defer(), and may block. It unblocks signals
 * first, so that Ctrl-C can still end the program if stderr stays full. */
void message_flush_deferred(void);

/* Returns true if a PAWL_ENOPERM with the message @detail could be fixed by changing a Redis ACL.
 * That is not so for other stores, or if a proxy has refused the command. */
bool acl_may_help(const char *detail);
/* Returns advice for PAWL_ENOPERM on Redis. */
const char *permission_hint(void);
/* Prints a library result with pawl_error_detail(). Returns the matching exit code. */
int print_failure(const char *what, int result);
/* Prints why pawl_list() has failed, with a hint at the permissions that listing needs. Returns the
 * exit code. */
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
