/* Helpers for fuzz targets. */
#ifndef TESTS_FUZZ_FUZZ_H
#define TESTS_FUZZ_FUZZ_H

#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* The entry point of each target, called by libFuzzer or replay.c. */
int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len);

/* Aborts on failure, so that the fuzzer saves the input. */
#define FUZZ_CHECK(condition)                                                                      \
    do {                                                                                           \
        if (!(condition)) {                                                                        \
            (void)fprintf(stderr, "%s:%d: check failed: %s\n", __FILE__, __LINE__, #condition);    \
            abort();                                                                               \
        }                                                                                          \
    } while (0)

/* The unread part of an input. Reads past the end return zeros. */
struct fuzz_input {
    const uint8_t *at;
    size_t left;
};

static inline unsigned fuzz_byte(struct fuzz_input *in)
{
    if (in->left == 0)
        return 0;
    in->left--;
    return *in->at++;
}

/* A number below @bound, which is at most 65536. */
static inline unsigned fuzz_below(struct fuzz_input *in, unsigned bound)
{
    unsigned number = fuzz_byte(in);

    if (bound > 256)
        number = number << 8 | fuzz_byte(in);
    return number % bound;
}

/* Reads a string up to the delimiter @end. The caller frees it. */
static inline char *fuzz_text(struct fuzz_input *in, char end)
{
    const uint8_t *stop = in->left == 0 ? NULL : memchr(in->at, end, in->left);
    size_t len = stop == NULL ? in->left : (size_t)(stop - in->at);
    char *text = malloc(len + 1);

    FUZZ_CHECK(text != NULL);
    if (len > 0)
        memcpy(text, in->at, len);
    text[len] = '\0';
    len += stop != NULL;
    in->at += len;
    in->left -= len;
    return text;
}

/* Adds data to an FNV-1a hash, used to compare the results of two parses. */
static inline void fuzz_note(uint64_t *hash, const void *data, size_t len)
{
    const unsigned char *bytes = data;

    for (size_t i = 0; i < len; i++)
        *hash = (*hash ^ bytes[i]) * UINT64_C(0x100000001b3);
}

static inline void fuzz_note_int(uint64_t *hash, int64_t number)
{
    fuzz_note(hash, &number, sizeof number);
}

static inline void fuzz_note_text(uint64_t *hash, const char *text)
{
    fuzz_note(hash, text, strlen(text) + 1);
}

#endif
