/* redis://, rediss:// and redis+unix:// URLs taken apart. Opens nothing. */
#ifndef PAWLI_BACKEND_URL_H
#define PAWLI_BACKEND_URL_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct pawli_redis_url {
    bool tls;
    char *host; /* without brackets; NULL: a unix socket */
    char *path; /* of the unix socket; NULL: TCP */
    uint16_t port;
    long db;
    char *username; /* NULL: none */
    char *password; /* NULL: none */
};

/* 0; PAWL_EURL, then @detail names the rule and quotes no input; PAWL_ENOMEM. */
int pawli_redis_url_parse(const char *text, struct pawli_redis_url *ret_url, char *detail,
                          size_t detail_len);
/* Implements pawl_url_redact(). Leaves @buf unchanged on failure. */
int pawli_redis_url_redact(const char *text, char *buf, size_t size);
/* Wipes the password. */
void pawli_redis_url_destroy(struct pawli_redis_url *url);

#endif
