/* Parses orders as ASP.NET Core does by default: names ignore case, unknown fields are skipped,
 * null means absent, and numbers may be quoted. */
#include "order.h"

#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

bool id_copy(char id[ID_SIZE], const char *text, size_t len)
{
    json_t *utf8 = json_stringn(text, len);
    bool valid = utf8 != NULL && len > 0 && len < ID_SIZE;

    json_decref(utf8);
    for (size_t i = 0; valid && i < len; i++)
        valid = !iscntrl((unsigned char)text[i]);
    if (valid) {
        memcpy(id, text, len);
        id[len] = '\0';
    }
    return valid;
}

static json_t *get_field(json_t *object, const char *name)
{
    json_t *found = NULL;

    for (void *i = json_object_iter(object); i != NULL; i = json_object_iter_next(object, i))
        if (strcasecmp(json_object_iter_key(i), name) == 0)
            found = json_object_iter_value(i);
    return json_is_null(found) ? NULL : found;
}

static bool reject_field(json_t *problem, const char *name, const json_t *value, const char *rule)
{
    char *text = json_dumps(value, JSON_ENCODE_ANY | JSON_ENSURE_ASCII);

    json_object_set_new(problem, "field", json_string(name));
    json_object_set_new(
        problem, "detail",
        json_sprintf("%s is %.60s; expected %s", name, text == NULL ? "missing" : text, rule));
    free(text);
    return false;
}

/* Tests for U+0080 to U+009F. id_copy() allows these control characters, so that a stored order
 * that has them can be read. */
static bool has_c1_control(const char *id)
{
    for (const char *at = id; (at = strchr(at, 0xc2)) != NULL; at++)
        if ((unsigned char)at[1] < 0xa0)
            return true;
    return false;
}

/* Tests whether GET /api/order/ID reaches the order. Routes ignore a trailing slash, and clients
 * and proxies resolve the segments "." and "..". */
static bool check_addressable(json_t *root, const char *id, json_t *problem)
{
    char path[ID_SIZE + 2];

    (void)snprintf(path, sizeof path, "/%s/", id);
    if (id[strlen(id) - 1] != '/' && strcasecmp(id, "submit") != 0 && strstr(path, "/./") == NULL &&
        strstr(path, "/../") == NULL)
        return true;
    return reject_field(problem, "orderId", get_field(root, "orderId"),
                        "an id other than 'submit', without a final '/' or a segment '.' or '..'");
}

/* The field is optional if @id already holds a default. */
static bool read_id(json_t *root, const char *name, char id[ID_SIZE], json_t *problem)
{
    json_t *value = get_field(root, name);

    if (value == NULL ? id[0] != '\0'
                      : id_copy(id, json_string_value(value), json_string_length(value)) &&
                            !has_c1_control(id))
        return true;
    return reject_field(problem, name, value,
                        "a string of 1 to 128 bytes without control characters");
}

static bool read_quantity(json_t *root, int64_t *ret_quantity, json_t *problem)
{
    json_t *value = get_field(root, "quantity");
    const char *text = json_string_value(value);
    double number = value == NULL ? 1 : json_number_value(value);

    if (text != NULL && strspn(text, "0123456789") == json_string_length(value))
        number = strtod(text, NULL);
    if (number < 1 || number > 1000 || number != (int)number)
        return reject_field(problem, "quantity", value, "an integer from 1 to 1000");
    *ret_quantity = (int)number;
    return true;
}

enum outcome order_parse(const char *body, size_t len, struct order *ret_order, json_t *problem)
{
    size_t bom = len >= 3 && memcmp(body, "\xef\xbb\xbf", 3) == 0 ? 3 : 0;
    json_error_t error;
    /* With these flags, an unknown field may hold any integer and any string. */
    json_auto_t *root =
        json_loadb(body + bom, len - bom, JSON_DECODE_INT_AS_REAL | JSON_ALLOW_NUL, &error);

    if (!json_is_object(root)) {
        json_object_set_new(problem, "detail",
                            json_string(root == NULL ? error.text : "the body is an array"));
        return BAD_JSON;
    }
    *ret_order = (struct order){ .sku = "default" };
    bool valid = read_id(root, "orderId", ret_order->id, problem) &&
                 check_addressable(root, ret_order->id, problem) &&
                 read_id(root, "userId", ret_order->user_id, problem) &&
                 read_id(root, "sku", ret_order->sku, problem) &&
                 read_quantity(root, &ret_order->quantity, problem);
    return valid ? SUCCESS : BAD_FIELD;
}

json_t *order_to_json(const struct order *order)
{
    return json_pack("{ss ss ss sI sI ss sI}", "orderId", order->id, "userId", order->user_id,
                     "sku", order->sku, "quantity", (json_int_t)order->quantity, "token",
                     (json_int_t)order->token, "instance", order->instance, "createdUs",
                     (json_int_t)order->created_us);
}
