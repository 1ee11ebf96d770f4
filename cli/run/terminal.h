/* The terminal as pawl found it, for when a job was ended before it could tidy up. */
#ifndef CLI_RUN_TERMINAL_H
#define CLI_RUN_TERMINAL_H

#include <stdbool.h>
#include <termios.h>

struct terminal {
    struct termios modes;
    bool ours; /* there is one, our process group was in its foreground, and stdout is no pipe */
};

void terminal_note(struct terminal *ret_terminal);
/* Its modes and its foreground as they were, unless others are in the foreground now. Signals are
 * blocked, else this would stop us. */
void terminal_give_back(const struct terminal *terminal);

#endif
