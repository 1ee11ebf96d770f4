/*
 * Helper for test_slots.py. Reads one hex-encoded lock name per line, and prints its slot and its
 * hex-encoded queue and counter keys.
 */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <pawl.h>

#include "backend/redis/protocol/keys.h"

static size_t read_hex(const char *text, unsigned char *to)
{
    size_t len = 0;
    unsigned byte;

    for (; sscanf(text, "%2x", &byte) == 1; text += 2)
        to[len++] = (unsigned char)byte;
    return len;
}

static void print_hex(const char *key, size_t len)
{
    putchar(' ');
    for (size_t i = 0; i < len; i++)
        printf("%02x", (unsigned char)key[i]);
}

int main(int argc, char **argv)
{
    const char *prefix = argc > 1 ? argv[1] : NULL;
    char line[2 * PAWL_NAME_MAX + 2];

    while (fgets(line, sizeof line, stdin) != NULL) {
        unsigned char name[PAWL_NAME_MAX + 1];
        size_t len = read_hex(line, name);
        struct pawli_key *key;

        if (pawli_key_new(prefix, name, len, &key) < 0) {
            fprintf(stderr, "%s: %s\n", line, pawl_error_detail());
            return 1;
        }
        printf("%u", key->slot);
        print_hex(key->queue, key->queue_len);
        print_hex(key->counter, key->counter_len);
        putchar('\n');
        free(key);
    }
    return 0;
}
