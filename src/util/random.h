/* Cryptographically secure IDs, and a fast generator for jitter. */
#ifndef PAWLI_UTIL_RANDOM_H
#define PAWLI_UTIL_RANDOM_H

#include <stdint.h>

#include "platform/platform.h"

#define PAWLI_ID_LEN 32 /* hex digits of 128 bits */

/* Writes 32 random lower-case hex digits and a NUL. Returns 0 or PAWL_ESYSTEM. */
int pawli_random_id(char ret_id[PAWLI_ID_LEN + 1]);
/* Generates two IDs with one system call. Random bytes are never buffered, because a cloned virtual
 * machine would reuse them. */
int pawli_random_two_ids(char ret_a[PAWLI_ID_LEN + 1], char ret_b[PAWLI_ID_LEN + 1]);

/* Returns a fast pseudo-random number in [0, bound), for jitter and not for secrets. *state must
 * not be 0, and @bound must be positive. */
uint64_t pawli_jitter(uint64_t *state, uint64_t bound);

#endif
