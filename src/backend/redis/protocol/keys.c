/* Computes hash slots and auxiliary key names. */
#include "backend/redis/protocol/keys.h"

#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <pawl.h>

#include "core/lock_name.h"
#include "core/result.h"
#include "platform/libc.h"

/* The most that an auxiliary key adds to the length of the lock's key, including its NUL. */
#define AUXILIARY_EXTRA sizeof "pawl:q:{abcd}:"

/* CRC16-XMODEM, half a byte at a time: fast enough for names of up to 512 bytes. */
static uint16_t crc16(const unsigned char *data, size_t len)
{
    static const uint16_t table[16] = { 0x0000, 0x1021, 0x2042, 0x3063, 0x4084, 0x50a5,
                                        0x60c6, 0x70e7, 0x8108, 0x9129, 0xa14a, 0xb16b,
                                        0xc18c, 0xd1ad, 0xe1ce, 0xf1ef };
    unsigned crc = 0;

    for (size_t i = 0; i < len; i++) {
        crc = ((crc << 4) ^ table[((crc >> 12) ^ (data[i] >> 4)) & 15u]) & 0xffffu;
        crc = ((crc << 4) ^ table[((crc >> 12) ^ (data[i] & 15u)) & 15u]) & 0xffffu;
    }
    return (uint16_t)crc;
}

/* Redis Cluster specification, "Hash tags": hash the text between the first { and the first } after
 * it, unless that is empty. */
uint16_t pawli_slot(const void *key, size_t len)
{
    const unsigned char *text = key;
    const unsigned char *open = len == 0 ? NULL : memchr(text, '{', len);

    if (open != NULL) {
        const unsigned char *tag = open + 1;
        const unsigned char *end = memchr(tag, '}', (size_t)(text + len - tag));

        if (end != NULL && end > tag)
            return crc16(tag, (size_t)(end - tag)) % PAWLI_SLOTS;
    }
    return crc16(text, len) % PAWLI_SLOTS;
}

/* Writes <prefix>pawl:<kind>:{tag}[:<name>] and a NUL. Returns the length. */
static size_t write_auxiliary(char *out, const struct pawli_key *key, char kind, bool with_name)
{
    char *at = stpcpy(mempcpy(out, key->name, key->prefix_len), PAWLI_RESERVED);

    *at++ = kind;
    at = stpcpy(stpcpy(at, ":{"), pawli_slot_tags[key->slot]);
    *at++ = '}';
    if (with_name) {
        *at++ = ':';
        at = mempcpy(at, key->name + key->prefix_len, key->name_len - key->prefix_len);
    }
    *at = '\0';
    return (size_t)(at - out);
}

size_t pawli_key_longest_prefix(const struct pawli_key *key)
{
    size_t len_before_brace = strcspn(key->name, "{}");

    /* A prefix has three upper bounds: it contains no brace, it leaves at least one byte for the
     * name, and it has at most PAWLI_PREFIX_MAX bytes. The result is the lowest of them, but never
     * less than the length of this client's own prefix. */
    return MAX(MIN(len_before_brace, MIN(key->name_len - 1, PAWLI_PREFIX_MAX)), key->prefix_len);
}

size_t pawli_key_queue_name(const struct pawli_key *key, size_t prefix_len,
                            char name[PAWLI_QUEUE_NAME_SIZE])
{
    struct pawli_key other = *key;

    other.prefix_len = prefix_len;
    return write_auxiliary(name, &other, 'q', true);
}

uint16_t pawli_marker_name(const char *prefix, int tag, char name[PAWL_NAME_MAX])
{
    (void)snprintf(name, PAWL_NAME_MAX, "%s" PAWLI_MARKER_STEM "{%d}", prefix != NULL ? prefix : "",
                   tag);
    return pawli_slot(name, strlen(name));
}

bool pawli_key_is_auxiliary(const char *key)
{
    for (key = strstr(key, "pawl:"); key != NULL; key = strstr(key + 1, "pawl:"))
        if (key[5] != '\0' && strncmp(key + 6, ":{", 2) == 0)
            return true;
    return false;
}

struct pawli_key *pawli_key_from_name(const struct pawli_name *name)
{
    /* Five strings follow the struct. The lock's key, the queue, the heartbeats and the tombstones
     * each fit into name->len + AUXILIARY_EXTRA bytes. The counter has no lock name, so it needs
     * only the prefix, and the AUXILIARY_EXTRA bytes that the lock's key does not use. The last
     * byte is for the NUL of the lock's key. */
    struct pawli_key *key =
        malloc(sizeof *key + 4 * (name->len + AUXILIARY_EXTRA) + name->prefix_len + 1);
    char *at;

    if (key == NULL)
        return NULL;
    at = (char *)(key + 1);
    *key = (struct pawli_key){ .slot = pawli_slot(name->text, name->len),
                               .prefix_len = name->prefix_len,
                               .name = at,
                               .name_len = name->len };
    at = mempcpy(at, name->text, name->len + 1);
    key->queue = at;
    key->queue_len = write_auxiliary(at, key, 'q', true);
    at += key->queue_len + 1;
    key->heartbeats = at;
    at += write_auxiliary(at, key, 'h', true) + 1;
    key->tombstones = at;
    at += write_auxiliary(at, key, 'x', true) + 1;
    key->counter = at;
    key->counter_len = write_auxiliary(at, key, 'f', false);
    return key;
}

int pawli_key_new(const char *prefix, const void *text, size_t len, struct pawli_key **ret_key)
{
    struct pawli_name *name;
    int rc = pawli_name_new(prefix, text, len, &name);

    if (rc < 0)
        return rc;
    *ret_key = pawli_key_from_name(name);
    pawli_name_unref(name);
    return *ret_key != NULL ? 0 : pawli_fail(PAWL_ENOMEM, "out of memory");
}
