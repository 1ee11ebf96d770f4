/*
 * Fuzzes the mapping from lock names to keys. All keys of a lock must be in one hash slot, and
 * different names must not collide. Input: prefix, NUL, name.
 */
#include <pawl.h>

#include "backend/redis/protocol/keys.h"
#include "fuzz.h"

/* An independent implementation of the Redis Cluster hash slot. */
static unsigned slot_of(const char *key, size_t len)
{
    const char *open = len == 0 ? NULL : memchr(key, '{', len);
    const char *close = open == NULL ? NULL : memchr(open + 1, '}', (size_t)(key + len - open - 1));
    unsigned crc = 0;

    if (close != NULL && close > open + 1) {
        key = open + 1;
        len = (size_t)(close - key);
    }
    for (size_t i = 0; i < len; i++) {
        crc ^= (unsigned)(unsigned char)key[i] << 8;
        for (int bit = 0; bit < 8; bit++)
            crc = ((crc & 0x8000u) != 0 ? crc << 1 ^ 0x1021u : crc << 1) & 0xffffu;
    }
    return crc % 16384;
}

/*
 * Checks the format PREFIX "pawl:" KIND ":{" TAG "}", followed by ":" KEY if @whole. TAG has no
 * braces, so the name can be recovered and collisions are impossible.
 */
static void check_aux_key(const struct pawli_key *key, const char *aux_key, size_t len, char kind,
                          int whole)
{
    const char *at = aux_key + key->prefix_len;
    size_t rest = len - key->prefix_len;
    const char *close;

    FUZZ_CHECK(len > key->prefix_len && aux_key[len] == '\0');
    FUZZ_CHECK(memcmp(aux_key, key->name, key->prefix_len) == 0);
    FUZZ_CHECK(rest > 9 && memcmp(at, "pawl:", 5) == 0 && at[5] == kind && at[6] == ':');
    FUZZ_CHECK(at[7] == '{');
    close = memchr(at, '}', rest);
    FUZZ_CHECK(close != NULL && close > at + 8 && close <= at + 12);
    FUZZ_CHECK(slot_of(aux_key, len) == key->slot);
    rest -= (size_t)(close + 1 - at);
    if (!whole) {
        FUZZ_CHECK(rest == 0);
        return;
    }
    FUZZ_CHECK(rest == 1 + key->name_len - key->prefix_len && close[1] == ':');
    FUZZ_CHECK(memcmp(close + 2, key->name + key->prefix_len, rest - 1) == 0);
}

static int is_reserved(const char *prefix, const uint8_t *name, size_t len)
{
    char whole[5];
    size_t prefix_len = strnlen(prefix, 5);
    size_t take = len < 5 - prefix_len ? len : 5 - prefix_len;

    if (len >= 5 && memcmp(name, "pawl:", 5) == 0)
        return 1;
    memcpy(whole, prefix, prefix_len);
    memcpy(whole + prefix_len, name, take);
    return prefix_len + take == 5 && memcmp(whole, "pawl:", 5) == 0;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    struct fuzz_input in = { data, len };
    char *prefix = fuzz_text(&in, '\0');
    struct pawli_key *key = NULL;
    int rc;

    if (pawli_prefix_check(prefix) < 0)
        prefix[0] = '\0';
    rc = pawli_key_new(prefix, in.at, in.left, &key);
    if (in.left == 0 || strlen(prefix) + in.left > PAWL_NAME_MAX ||
        is_reserved(prefix, in.at, in.left)) {
        FUZZ_CHECK(rc == PAWL_ENAME && key == NULL && strncmp(pawl_error_detail(), "name", 4) == 0);
        free(prefix);
        return 0;
    }
    FUZZ_CHECK(rc == 0 && key->prefix_len == strlen(prefix));
    FUZZ_CHECK(key->name_len == key->prefix_len + in.left);
    FUZZ_CHECK(memcmp(key->name, prefix, key->prefix_len) == 0);
    FUZZ_CHECK(memcmp(key->name + key->prefix_len, in.at, in.left) == 0);
    FUZZ_CHECK(key->slot == slot_of(key->name, key->name_len));
    check_aux_key(key, key->queue, key->queue_len, 'q', 1);
    check_aux_key(key, key->counter, key->counter_len, 'f', 0);
    free(key);
    free(prefix);
    return 0;
}
