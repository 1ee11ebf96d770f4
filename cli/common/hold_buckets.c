/* Parses the samples of a histogram, which have one of these forms:
 *
 *     name_bucket{label="value",le="0.5"} 1.5e+06 [timestamp] [# exemplar]
 *     {"dotted.name_bucket","dotted.label"="value",le="0.5"} 7 */
#include "common/hold_buckets.h"

#include <ctype.h>
#include <errno.h>
#include <math.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/types.h>

#include "output/i18n.h"
#include "output/message.h"
#include "src/util/utf8.h"

#define BLANKS " \t"
#define COUNT_MAX 1e15 /* a double counts exactly up to here */
#define BOUND_MAX_S 1e10

static const char *skip_blanks(const char *text)
{
    return text + strspn(text, BLANKS);
}

/* Returns the end of the quoted string or the bare name at @text. */
static const char *skip_word(const char *text)
{
    if (*text != '"')
        return text + strcspn(text, BLANKS "{}=,\"");
    for (text++; *text != '\0' && *text != '"'; text++)
        text += text[0] == '\\' && text[1] != '\0';
    return text + (*text == '"');
}

/* Copies the name of the metric in @line, with '_' in place of OpenTelemetry's dots. */
static void copy_name(const char *line, char *name, size_t size)
{
    const char *start = line[0] == '{' ? skip_blanks(line + 1) : line;
    const char *end = skip_word(start);
    size_t len = 0;

    for (; start < end && len + 1 < size; start++)
        if (*start != '"')
            name[len++] = (char)(*start == '.' ? '_' : *start);
    name[len] = '\0';
}

static bool ends_with(const char *text, const char *end)
{
    return strlen(text) >= strlen(end) && strcmp(text + strlen(text) - strlen(end), end) == 0;
}

/* An exporter may put a namespace before the name, and may omit the unit. */
static bool is_own_histogram(const char *name)
{
    return ends_with(name, "pawl_lock_hold_duration_seconds_bucket") ||
           ends_with(name, "pawl_lock_hold_duration_bucket") ||
           ends_with(name, "pawl_client_hold_seconds_bucket");
}

/* Parses @line into @bucket, whose series has room for a copy of the line. */
static bool parse_bucket(const char *line, struct hold_bucket *bucket)
{
    const char *at = skip_blanks(skip_word(line));
    char *series = mempcpy(bucket->series, line, (size_t)(at - line)), *end;

    bucket->bound_s = NAN;
    if (*at != '{')
        return false;
    for (at = skip_blanks(at + 1); *at != '}'; at = skip_blanks(at + (*at == ','))) {
        const char *label = at, *label_end = skip_word(label);
        const char *equals = skip_blanks(label_end);
        const char *value = *equals == '=' ? skip_blanks(equals + 1) : label;

        if (*value != '"')
            return false;
        at = skip_word(value);
        if (strncmp(label, "le", 2) == 0 && label_end == label + 2) {
            bucket->bound_s = strtod(value + 1, &end);
            if (end == value + 1 || *end != '"')
                return false;
        } else {
            series = mempcpy(series, label, (size_t)(at - label));
        }
        at = skip_blanks(at);
    }
    *series = '\0';
    bucket->count = strtod(at + 1, &end);
    return end != at + 1 && (*end == '\0' || isspace((unsigned char)*end)) && bucket->count >= 0 &&
           bucket->count <= COUNT_MAX && bucket->bound_s >= 0 &&
           (bucket->bound_s <= BOUND_MAX_S || isinf(bucket->bound_s));
}

static bool add_bucket(struct hold_buckets *holds, const char *line)
{
    struct hold_bucket *bucket;

    if ((holds->n & (holds->n + 1)) == 0) /* the array has room for 1, 3, 7, ... buckets */
        holds->buckets =
            check_allocation(reallocarray(holds->buckets, 2 * holds->n + 1, sizeof *bucket));
    bucket = &holds->buckets[holds->n++];
    bucket->series = check_allocation(strdup(line));
    return parse_bucket(line, bucket);
}

static int compare_buckets(const void *a, const void *b)
{
    const struct hold_bucket *x = a, *y = b;
    int order = strcmp(x->series, y->series);

    return order != 0 ? order : (x->bound_s > y->bound_s) - (x->bound_s < y->bound_s);
}

static void sort_and_merge(struct hold_buckets *holds)
{
    size_t last = 0;

    if (holds->n == 0)
        return;
    qsort(holds->buckets, holds->n, sizeof *holds->buckets, compare_buckets);
    for (size_t i = 1; i < holds->n; i++) {
        if (compare_buckets(&holds->buckets[last], &holds->buckets[i]) == 0) {
            holds->buckets[last].count += holds->buckets[i].count;
            free(holds->buckets[i].series);
        } else {
            holds->buckets[++last] = holds->buckets[i];
        }
    }
    holds->n = last + 1;
}

struct hold_buckets hold_buckets_read(const char *path)
{
    FILE *file = strcmp(path, "-") != 0 ? fopen(path, "re") : stdin;
    struct hold_buckets own = { 0 }, other = { 0 };
    char name[256], other_name[sizeof name] = "", *buffer = NULL;
    size_t size = 0;
    ssize_t len;

    for (int number = 1; file != NULL && (len = getline(&buffer, &size, file)) >= 0; number++) {
        const char *line = skip_blanks(buffer + pawli_utf8_bom_size(buffer));
        struct hold_buckets *holds;

        if (strlen(buffer) != (size_t)len)
            exit_usage("%s:%d: %s", path, number,
                       _("this is not UTF-8 text; save the file as UTF-8"));
        if (strcspn(buffer, "\r") + strlen("\r\n") < (size_t)len)
            exit_usage(_("%s:%d: lines must end with LF or CRLF"), path, number);
        copy_name(line, name, sizeof name);
        if (name[0] == '#')
            continue;
        if (other_name[0] == '\0' && ends_with(name, "_hold_seconds_bucket"))
            memcpy(other_name, name, sizeof name);
        holds = is_own_histogram(name)                             ? &own
                : name[0] != '\0' && strcmp(name, other_name) == 0 ? &other
                                                                   : NULL;
        if (holds != NULL && !add_bucket(holds, line))
            exit_usage(_("%s:%d: expected a sample such as %s{le=\"0.5\"} 42"), path, number, name);
    }
    if (file == NULL || ferror(file))
        exit_usage("%s: %s", path, strerror(errno));
    free(buffer);
    (void)fclose(file);
    if (own.n > 0)
        hold_buckets_free(&other);
    else
        own = other;
    sort_and_merge(&own);
    return own;
}

void hold_buckets_free(struct hold_buckets *holds)
{
    while (holds->n > 0)
        free(holds->buckets[--holds->n].series);
    free(holds->buckets);
    holds->buckets = NULL;
}
