/* An order and its JSON form. Thread-safe. */
#ifndef ORDERS_ORDER_H
#define ORDERS_ORDER_H

#include <stdbool.h>
#include <stdint.h>

#include <jansson.h>

#include "outcome.h"

#define ID_SIZE 129 /* bytes, including the NUL */
/* The characters of instance names and request ids, which need no escaping anywhere. */
#define NAME_CHARACTERS "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789._:-"

struct order {
    char id[ID_SIZE], user_id[ID_SIZE], sku[ID_SIZE];
    int64_t quantity;
    /* The fencing token, instance and Unix time of the request that created the order. */
    int64_t token;
    char instance[ID_SIZE];
    int64_t created_us;
};

/* Copies @text if it is a valid id: 1 to 128 bytes of UTF-8 without ASCII control characters. */
bool id_copy(char id[ID_SIZE], const char *text, size_t len);

/* Parses a request body. On BAD_JSON or BAD_FIELD, adds the explanation to the object @problem. */
enum outcome order_parse(const char *body, size_t len, struct order *ret_order, json_t *problem);

/* Returns a new object, or NULL if memory runs out. */
json_t *order_to_json(const struct order *order);

#endif
