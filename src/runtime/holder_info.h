/* Who this process is, for operators who look at a lock. */
#ifndef PAWLI_RUNTIME_HOLDER_INFO_H
#define PAWLI_RUNTIME_HOLDER_INFO_H

#include <stddef.h>

/* "host pid start boot": host name (at most 64 bytes, not printable ones as '?'), process id, its
 * start in ticks since boot, and the first 8 digits of the boot id; in a container '.' and the last
 * 7 hex digits of the number of its PID namespace follow. What cannot be found is "-".
 * At most 113 bytes. Above 64, Redis stores the lock in its larger hash encoding. */
void pawli_holder_info(char *ret_text, size_t len);

#endif
