/* Commands for people to type. Prints nothing. */
#include "output/hints.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "output/printable.h"

/* Appends to a text of @len bytes, cut if it is full. */
struct text {
    char *buf;
    size_t len;
    size_t at;
};

static void put(struct text *t, const char *piece)
{
    int n = snprintf(t->buf + t->at, t->len - t->at, "%s", piece);

    t->at += (size_t)n < t->len - t->at ? (size_t)n : t->len - t->at - 1;
}

static void put_bytes(struct text *t, const char *word)
{
    char piece[5];

    put(t, "$'");
    for (; *word != '\0'; word++) {
        (void)snprintf(piece, sizeof piece,
                       *word == '\'' || *word == '\\'                   ? "\\%c"
                       : (unsigned char)*word >= ' ' && *word != '\x7f' ? "%c"
                                                                        : "\\x%02x",
                       (unsigned char)*word);
        if ((unsigned char)*word >= 0x80)
            (void)snprintf(piece, sizeof piece, "\\x%02x", (unsigned char)*word);
        put(t, piece);
    }
    put(t, "'");
}

/* One word for a shell. What a terminal cannot show goes as $'\n', which bash, zsh and ksh read. */
static void put_word(struct text *t, const char *word)
{
    static const char plain[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"
                                "_-./:@%+=,";

    put(t, " ");
    if (word[0] != '\0' && word[strspn(word, plain)] == '\0') {
        put(t, word);
    } else if (!is_printable(word, strlen(word))) {
        put_bytes(t, word);
    } else {
        put(t, "'");
        for (; *word != '\0'; word++)
            put(t, *word == '\'' ? "'\\''" : (char[]){ *word, '\0' });
        put(t, "'");
    }
}

const char *advice_command(const struct options *o, const char *words, const char *key, char *buf,
                           size_t len)
{
    char url[URL_TEXT];
    struct text t = { buf, len, 0 };
    const char *name;
    const char *value;
    size_t at = 0;

    put(&t, "pawl ");
    put(&t, words);
    if (o->url_given) {
        (void)pawl_url_redact(o->url, url, sizeof url);
        put(&t, " --url");
        put_word(&t, url);
    }
    /* Without its --config it would ask another store, or none. */
    while ((value = options_given(o, &at, &name)) != NULL) {
        put(&t, " --");
        put(&t, name);
        put_word(&t, value);
    }
    if (o->insecure)
        put(&t, " --insecure");
    if (o->prefix != NULL) {
        put(&t, " --prefix");
        put_word(&t, o->prefix);
    }
    if (o->redisson)
        put(&t, " --redisson");
    if (key[0] == '-')
        put(&t, " --");
    put_word(&t, key);
    return buf;
}

const char *advice_break(const struct options *o, const char *key,
                         const struct pawl_lock_info *info, const char *more, char *buf, size_t len)
{
    /* Another client's lock has no token to go by, and cannot be revoked. */
    bool pawl = info->kind == PAWL_KIND_PAWL;
    char token[32];
    char words[96];

    (void)snprintf(token, sizeof token, " --token %" PRIu64, info->token);
    (void)snprintf(words, sizeof words, "break%s%s%s%s",
                   pawl || strstr(more, "--now") != NULL ? "" : " --now",
                   pawl ? token : " --foreign", more[0] == '\0' ? "" : " ", more);
    return advice_command(o, words, key, buf, len);
}
