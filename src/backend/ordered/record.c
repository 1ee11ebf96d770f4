/* Parses and formats the value of a queue entry, and counts the holders of a queue. */
#include "backend/ordered/record.h"

#include <inttypes.h>
#include <limits.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <pawl.h>

#include "backend/backend.h"
#include "backend/ordered/recipe.h"
#include "platform/libc.h"
#include "util/random.h"

#define MAGIC_PREFIX "pawl"
#define MAGIC MAGIC_PREFIX "2"
#define HEADER_SIZE 192
#define COUNT_DIGITS 6
#define COUNT_MAX 999999
#define HOLD_LEN ((size_t)PAWLI_ID_LEN + COUNT_DIGITS + 4)
/* The largest timestamp that a record may contain. In nanoseconds it still fits into an int64_t. */
#define TIME_MAX_MS (INT64_C(1) << 43)
#define ROUNDING_MS 1000 /* etcd counts leases in whole seconds */

/* *at must point to a newline. Copies the line after it, and moves *at to the newline that ends
 * that line. Returns false if the line is missing or too long. */
static bool read_line(char **at, char *line, size_t size)
{
    char *end = **at == '\n' ? strchr(*at + 1, '\n') : NULL;

    if (end == NULL || (size_t)(end - *at) > size)
        return false;
    *(char *)mempcpy(line, *at + 1, (size_t)(end - *at) - 1) = '\0';
    *at = end;
    return true;
}

static int64_t read_number(char **at, int64_t max, bool *valid)
{
    const char *start = *at;
    int64_t number = strtoll(start, at, 10);

    *valid = *valid && *at != start && number >= 0 && number <= max;
    return *valid ? number : 0;
}

static bool parse(char *field, struct pawli_record *record)
{
    bool valid = true;

    record->mode = (enum pawl_mode)read_number(&field, PAWL_MODE_SEMAPHORE, &valid);
    record->limit = (int)read_number(&field, PAWL_LIMIT_MAX, &valid);
    record->revoked = read_number(&field, 1, &valid) != 0;
    record->queued_ms = read_number(&field, TIME_MAX_MS, &valid);
    record->since_ms = read_number(&field, TIME_MAX_MS, &valid);
    record->lease_ms = read_number(&field, PAWL_MAX_HOLD_MAX_MS, &valid);
    record->ttl_ms = read_number(&field, PAWL_MAX_HOLD_MAX_MS, &valid);
    record->hard_deadline_ms = read_number(&field, TIME_MAX_MS, &valid);
    record->min_hold_end_ms = read_number(&field, TIME_MAX_MS, &valid);
    if (!valid || !read_line(&field, record->process, sizeof record->process) ||
        !read_line(&field, record->owner, sizeof record->owner))
        return false;
    record->holds = field + 1;
    record->n_holds = (int)(strlen(record->holds) / HOLD_LEN);
    return strlen(record->holds) % HOLD_LEN == 0 &&
           (record->limit > 0) == (record->mode == PAWL_MODE_SEMAPHORE);
}

bool pawli_record_parse(const char *value, struct pawli_record *ret_record)
{
    if (value != NULL && strncmp(value, MAGIC " ", sizeof MAGIC) == 0 &&
        parse((char *)value + sizeof MAGIC, ret_record))
        return true;
    *ret_record = (struct pawli_record){ .mode = PAWL_MODE_EXCLUSIVE };
    return false;
}

bool pawli_record_outlasts_lease(const struct pawli_record *record, int64_t remaining_ms,
                                 int64_t *ret_lease_left_ms)
{
    /* Both times come from the writer's clock, so clock skew does not affect the difference. */
    int64_t written_ms = record->min_hold_end_ms - record->queued_ms;
    int64_t age_ms = written_ms - remaining_ms - ROUNDING_MS;

    *ret_lease_left_ms = record->ttl_ms - MAX(age_ms, 0);
    return record->n_holds > 0 && record->min_hold_end_ms != 0 &&
           remaining_ms > record->ttl_ms + ROUNDING_MS;
}

bool pawli_record_has_other_version(const char *value)
{
    size_t prefix_len = strlen(MAGIC_PREFIX), n_digits;

    if (value == NULL || strncmp(value, MAGIC_PREFIX, prefix_len) != 0)
        return false;
    n_digits = strspn(value + prefix_len, "0123456789");
    return n_digits > 0 && value[prefix_len + n_digits] == ' ' &&
           strncmp(value, MAGIC " ", sizeof MAGIC) != 0;
}

static const char *hold_at(const struct pawli_record *record, int index)
{
    return record->holds + (size_t)index * HOLD_LEN;
}

static bool has_id(const char *hold, const char *id)
{
    return id != NULL && strncmp(hold, id, PAWLI_ID_LEN) == 0;
}

bool pawli_record_has_hold(const struct pawli_record *record, const char *id)
{
    for (int i = 0; i < record->n_holds; i++)
        if (has_id(hold_at(record, i), id))
            return true;
    return false;
}

char *pawli_record_format(const struct pawli_record *record, const char *drop_id,
                          const struct pawli_hold *add)
{
    size_t size = HEADER_SIZE + strlen(record->process) + strlen(record->owner) +
                  ((size_t)record->n_holds + 1) * HOLD_LEN;
    char *value = malloc(size);
    char *holds, *end;

    if (value == NULL)
        return NULL;
    end = holds = value + snprintf(value, size,
                                   MAGIC " %d %d %d %" PRId64 " %" PRId64 " %" PRId64 " %" PRId64
                                         " %" PRId64 " %" PRId64 "\n%s\n%s\n",
                                   (int)record->mode, record->limit, record->revoked,
                                   record->queued_ms, record->since_ms, record->lease_ms,
                                   record->ttl_ms, record->hard_deadline_ms,
                                   record->min_hold_end_ms, record->process, record->owner);
    for (int i = 0; i < record->n_holds; i++) {
        const char *hold = hold_at(record, i);

        if (!has_id(hold, drop_id) && (add == NULL || !has_id(hold, add->id)))
            end = mempcpy(end, hold, HOLD_LEN);
    }
    *end = '\0';
    if (add != NULL)
        (void)snprintf(end, HOLD_LEN + 1, "%s %0*d %c\n", add->id, COUNT_DIGITS, 1,
                       '0' + (int)add->mode);
    /* If the owner's last exclusive hold (mode 0) is gone and shared holds remain, change the mode
     * in the header to shared. This downgrade lets other readers in. */
    if (record->mode == PAWL_MODE_EXCLUSIVE && *holds != '\0' && strstr(holds, " 0\n") == NULL)
        value[sizeof MAGIC] = '0' + PAWL_MODE_SHARED;
    return value;
}

int pawli_record_count_handles(const struct pawli_record *record)
{
    int total = 0;

    for (int i = 0; i < record->n_holds && total < INT_MAX / 2; i++)
        total += (int)(strtoul(hold_at(record, i) + PAWLI_ID_LEN, NULL, 10) % (COUNT_MAX + 1));
    return total;
}

void pawli_record_set_count(const struct pawli_record *record, char *value,
                            const struct pawli_hold *hold)
{
    for (int i = 0; i < record->n_holds; i++) {
        char *digits = value + (hold_at(record, i) - value) + PAWLI_ID_LEN + 1;

        if (!has_id(hold_at(record, i), hold->id) || hold->count < 1 || hold->count > COUNT_MAX)
            continue;
        (void)snprintf(digits, COUNT_DIGITS + 1, "%0*d", COUNT_DIGITS, hold->count);
        digits[COUNT_DIGITS] = ' ';
    }
}

int64_t pawli_parse_token_offset(const char *value, int len)
{
    int64_t offset = 0;

    for (int i = 0; i < len; i++) {
        offset = offset * 10 + (value[i] - '0');
        if (value[i] < '0' || value[i] > '9' || offset > PAWLI_TOKEN_PART_MAX)
            return -1;
    }
    return len > 0 ? offset : -1;
}

void pawli_entry_set_mode(struct pawli_entry *entry)
{
    struct pawli_record record;

    (void)pawli_record_parse(entry->value, &record);
    entry->mode = record.mode;
    entry->limit = record.limit;
}

size_t pawli_capacity(enum pawl_mode mode, int limit)
{
    if (mode == PAWL_MODE_SHARED)
        return SIZE_MAX;
    return mode == PAWL_MODE_SEMAPHORE ? (size_t)limit : 1;
}

size_t pawli_count_holders(const struct pawli_entry *entries, size_t n_entries)
{
    size_t n = 0;

    while (n < n_entries && n < pawli_capacity(entries->mode, entries->limit) &&
           entries[n].mode == entries->mode && entries[n].limit == entries->limit)
        n++;
    return n;
}
