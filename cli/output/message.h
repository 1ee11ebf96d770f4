/* What the program says: messages on stderr, the end of what it printed, colour. */
#ifndef CLI_OUTPUT_MESSAGE_H
#define CLI_OUTPUT_MESSAGE_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stddef.h>

/* How messages look; set once after the options are known. */
void message_init(bool json, bool quiet);

/* "pawl: ..." on stderr, in one write; as {"message": ...} with --json. */
void print_error(const char *fmt, ...) __attribute__((format(printf, 1, 2)));
/* The same, but not with --quiet. */
void print_notice(const char *fmt, ...) __attribute__((format(printf, 1, 2)));
/* A usage error: the message, and where help is. Returns EXIT_USAGE. */
int usage_error(const char *command, const char *fmt, ...) __attribute__((format(printf, 2, 3)));

/* For processes that must not wait for whoever reads stderr, a pager or a terminal after Ctrl-S:
 * from now on, what cannot be written at once is kept in @late, which processes may share. Past its
 * size it is dropped. */
struct late_messages {
    atomic_size_t n;
    char text[8192];
};
void message_keep_late(struct late_messages *late);
/* Has any been kept? */
bool message_is_late(void);
/* Write them, as slowly as they are read, and wait for the reader from now on. */
void message_write_late(void);

/* Where help for @command is. */
void print_help_hint(const char *command);
/* What to do where a right is missing. To Redis a name without its prefix is a missing right. */
const char *permission_hint(void);
/* What failed and why, from a result of the library and its detail. Returns its exit code. */
int print_failure(const char *what, int result);
/* The sentence of a result in the user's language. */
const char *result_text(int result);

/* End of anything that printed on stdout: a full disk or a closed pipe is a failure, not a
 * success. Returns @rc, or EXIT_REFUSED after a message. */
int flush_output(int rc);

/* Is it a terminal that can do more than print lines? */
bool is_smart_terminal(int fd);
/* May this descriptor get colours? A terminal that is not dumb, and no NO_COLOR. */
bool use_color(int fd);

#endif
