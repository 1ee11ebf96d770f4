/* Generates random IDs and jitter. */
#include "util/random.h"

#include <stddef.h>
#include <stdint.h>

#include "platform/platform.h"
#include "util/hex.h"
#include "util/invariant.h"

#define ID_BYTES (PAWLI_ID_LEN / 2)

int pawli_random_id(char ret_id[PAWLI_ID_LEN + 1])
{
    unsigned char bytes[ID_BYTES];
    int rc = pawli_random_bytes(bytes, sizeof bytes);

    if (rc == 0)
        (void)pawli_hex_encode(ret_id, bytes, ID_BYTES);
    return rc;
}

int pawli_random_two_ids(char ret_a[PAWLI_ID_LEN + 1], char ret_b[PAWLI_ID_LEN + 1])
{
    unsigned char bytes[2 * ID_BYTES];
    int rc = pawli_random_bytes(bytes, sizeof bytes);

    if (rc < 0)
        return rc;
    (void)pawli_hex_encode(ret_a, bytes, ID_BYTES);
    (void)pawli_hex_encode(ret_b, bytes + ID_BYTES, ID_BYTES);
    return 0;
}

uint64_t pawli_jitter(uint64_t *state, uint64_t bound)
{
    uint64_t x = *state;

    PAWL_ASSERT(x != 0 && bound > 0);
    /* xorshift64* (Vigna, "An experimental exploration of Marsaglia's xorshift generators"). The
     * high bits are the most random. Modulo bias is acceptable for jitter. */
    x ^= x >> 12;
    x ^= x << 25;
    x ^= x >> 27;
    *state = x;
    x *= UINT64_C(2685821657736338717);
    return (x ^ (x >> 32)) % bound;
}
