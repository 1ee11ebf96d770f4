/* Generates random IDs and jitter. */
#include "util/random.h"

#include <stddef.h>
#include <stdint.h>

#include "platform/platform.h"
#include "util/invariant.h"

#define ID_BYTES (PAWLI_ID_LEN / 2)

static void format_id(const unsigned char *bytes, char *ret_id)
{
    static const char digits[] = "0123456789abcdef";

    for (size_t i = 0; i < ID_BYTES; i++) {
        ret_id[2 * i] = digits[bytes[i] >> 4];
        ret_id[2 * i + 1] = digits[bytes[i] & 15];
    }
    ret_id[PAWLI_ID_LEN] = '\0';
}

int pawli_random_id(char ret_id[PAWLI_ID_LEN + 1])
{
    unsigned char bytes[ID_BYTES];
    int rc = pawli_random_bytes(bytes, sizeof bytes);

    if (rc == 0)
        format_id(bytes, ret_id);
    return rc;
}

int pawli_random_two_ids(char ret_a[PAWLI_ID_LEN + 1], char ret_b[PAWLI_ID_LEN + 1])
{
    unsigned char bytes[2 * ID_BYTES];
    int rc = pawli_random_bytes(bytes, sizeof bytes);

    if (rc < 0)
        return rc;
    format_id(bytes, ret_a);
    format_id(bytes + ID_BYTES, ret_b);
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
