/* Formats the requests for pawl.run_v1, and parses its replies and notifications. */
#include "backend/postgresql/protocol.h"

#include <inttypes.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <pawl.h>

#include "backend/ordered/recipe.h"
#include "backend/ordered/record.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "util/buf.h"
#include "util/hex.h"
#include "util/printable.h"
#include "util/random.h"

/* The prefix \x of a bytea, escaped for a row literal and again for an array literal. */
#define BYTEA "\\\\\\\\x"
#define REQUEST_SIZE 256 /* buffer size for a request, not counting its lock name and value */
#define NUMBER_MAX (INT64_C(1) << 53)

bool pawli_pg_unhex(char *text, size_t *ret_len)
{
    size_t n_digits = strspn(text, PAWLI_HEX_DIGITS);

    if (text[n_digits] != '\0' || n_digits % 2 != 0)
        return false;
    *ret_len = n_digits / 2;
    pawli_hex_decode(text, text, *ret_len);
    text[*ret_len] = '\0';
    return true;
}

/* ---- Requests ---- */

static const char *op_name(const struct pawli_ordered_request *request)
{
    switch (request->op) {
    case PAWLI_ORDERED_READ:
        return "read";
    case PAWLI_ORDERED_LIST:
        if (request->only_holders)
            return "peek";
        return request->wants_details ? "inspect" : "list";
    case PAWLI_ORDERED_CREATE:
        return "create";
    case PAWLI_ORDERED_UPDATE:
        return request->renews ? "renew" : "update";
    case PAWLI_ORDERED_REMOVE:
        break;
    }
    return "remove";
}

bool pawli_pg_format_request(struct pawli_buf *out, const struct pawli_ordered_request *request,
                             int64_t min_token, int64_t now_ns)
{
    bool writes = request->op == PAWLI_ORDERED_CREATE || request->op == PAWLI_ORDERED_UPDATE;
    struct pawli_entry written = { .value = writes ? request->value : "" };
    size_t value_len = strlen(written.value);
    char *start = pawli_buf_reserve(out, REQUEST_SIZE + 2 * (request->name->len + value_len));
    /* In an SQL row literal, an empty field means NULL. */
    const char *id = request->id != NULL ? request->id : "";
    char *end;

    if (start == NULL)
        return false;
    pawli_entry_set_mode(&written);

    end = stpcpy(stpcpy(stpcpy(start, "\"("), op_name(request)), "," BYTEA);
    end = pawli_hex_encode(end, request->name->text, request->name->len);
    end +=
        snprintf(end, REQUEST_SIZE - 64,
                 ",%" PRId64 ",%c,%.*s,%" PRId64 ",%" PRId64 ",%" PRId64 ",%d,%d," BYTEA, min_token,
                 request->wants_list ? 't' : 'f', PAWLI_ID_LEN, id, request->entry.created,
                 request->entry.version, request->lease_ms, (int)written.mode, written.limit);
    end = stpcpy(pawli_hex_encode(end, written.value, value_len), ",");
    if (request->timeout_ns != 0 && request->timeout_ns != PAWLI_NEVER) {
        int64_t left_ns = MAX(request->timeout_ns - now_ns, 0);

        end = stpcpy(end, PAWLI_DECIMAL((left_ns + PAWLI_NS_PER_MS - 1) / PAWLI_NS_PER_MS));
    }
    end = stpcpy(end, ")\"");
    pawli_buf_commit(out, (size_t)(end - start));
    return true;
}

/* ---- Replies ---- */

static bool read_number(char **fields, int64_t max, int64_t *ret_number)
{
    const char *text = strsep(fields, " ");
    char *end;

    if (text == NULL)
        return false;
    *ret_number = strtoll(text, &end, 10);
    return end != text && *end == '\0' && *ret_number >= 0 && *ret_number <= max;
}

/* Parses the fields "ID TOKEN", which together identify an entry. The id alone is not enough: an
 * owner's old row can still be in the queue, ahead of its new row with the same id. */
static bool read_key(char **fields, struct pawli_entry *entry)
{
    const char *id = strsep(fields, " ");

    if (id == NULL || strlen(id) != PAWLI_ID_LEN || strspn(id, PAWLI_HEX_DIGITS) != PAWLI_ID_LEN ||
        !read_number(fields, NUMBER_MAX, &entry->created) || entry->created == 0)
        return false;
    memcpy(entry->key, id, PAWLI_ID_LEN + 1);
    return true;
}

static bool parse_entry(char *fields, struct pawli_entry *ret_entry)
{
    int64_t mode, limit;
    size_t value_len;

    *ret_entry = (struct pawli_entry){ 0 };
    if (!read_key(&fields, ret_entry) || !read_number(&fields, NUMBER_MAX, &ret_entry->version) ||
        !read_number(&fields, PAWL_MODE_SEMAPHORE, &mode) ||
        !read_number(&fields, PAWL_LIMIT_MAX, &limit) ||
        (limit > 0) != (mode == PAWL_MODE_SEMAPHORE) ||
        !read_number(&fields, NUMBER_MAX, &ret_entry->remaining_ms))
        return false;
    ret_entry->mode = (enum pawl_mode)mode;
    ret_entry->limit = (int)limit;
    ret_entry->has_ended = ret_entry->remaining_ms == 0;
    /* The recipe detects a renewal by another process as a change of `session`. Any write may have
     * been a renewal, so the row's version serves as the session. */
    ret_entry->session = ret_entry->version;
    ret_entry->value = fields;
    return fields == NULL || pawli_pg_unhex(fields, &value_len);
}

bool pawli_pg_parse_header(char *line, struct pawli_pg_header *ret_header)
{
    return read_number(&line, NUMBER_MAX, &ret_header->now_us) &&
           read_number(&line, NUMBER_MAX, &ret_header->epoch) &&
           read_number(&line, NUMBER_MAX, &ret_header->promoted_token) &&
           read_number(&line, NUMBER_MAX, &ret_header->recovery_left_ms) &&
           read_number(&line, 1, &ret_header->must_sweep);
}

static bool parse_status(char *fields, struct pawli_pg_reply *reply)
{
    static const char *const names[] = {
        [PAWLI_PG_READ] = "read",
        [PAWLI_PG_WRITTEN] = "written",
        [PAWLI_PG_REORDERED] = "reordered",
        [PAWLI_PG_DELETED] = "deleted",
        [PAWLI_PG_ENDED] = "ended",
        [PAWLI_PG_CHANGED] = "changed",
        [PAWLI_PG_RECOVERING] = "recovering",
        [PAWLI_PG_AGAIN] = "again",
    };
    const char *name = strsep(&fields, " ");

    for (size_t i = 0; name != NULL && i < sizeof names / sizeof names[0]; i++) {
        if (strcmp(name, names[i]) == 0) {
            reply->status = (enum pawli_pg_status)i;
            return read_number(&fields, NUMBER_MAX, &reply->min_token);
        }
    }
    return false;
}

int pawli_pg_parse_reply(char *line, struct pawli_buf *storage, struct pawli_pg_reply *ret_reply)
{
    pawli_buf_clear(storage);
    if (!parse_status(strsep(&line, ";"), ret_reply))
        return PAWL_EPROTOCOL;
    while (line != NULL) {
        struct pawli_entry entry;

        if (!parse_entry(strsep(&line, ";"), &entry))
            return PAWL_EPROTOCOL;
        if (!pawli_buf_append(storage, &entry, sizeof entry))
            return PAWL_ENOMEM;
    }
    ret_reply->entries = (const void *)pawli_buf_data(storage);
    ret_reply->n_entries = pawli_buf_len(storage) / sizeof *ret_reply->entries;
    return 0;
}

bool pawli_pg_parse_notification(char *payload, struct pawli_pg_notification *ret_notification)
{
    char *name = strsep(&payload, " ");

    *ret_notification = (struct pawli_pg_notification){ .name = name };
    return pawli_pg_unhex(name, &ret_notification->name_len) &&
           (payload == NULL || read_key(&payload, &ret_notification->granted));
}
