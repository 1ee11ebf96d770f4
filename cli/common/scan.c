/* The locks there are: names from scan_keys.c, and the state of many at a time from the library.
 * Prints nothing. */
#include "common/scan.h"

#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "output/message.h"
#include "output/i18n.h"

/* One row whose lock is being looked at. */
struct look {
    struct scan_row *row;
    size_t *pending;
};

static void inspected(void *arg, int result, struct pawl_lock_info *info)
{
    const struct look *look = arg;

    look->row->result = result;
    look->row->info = info;
    (*look->pending)--;
}

void client_wait(struct pawl_client *client, const size_t *pending, size_t at_most)
{
    struct pollfd fd = { pawl_client_fd(client), POLLIN, 0 };

    while (*pending > at_most) {
        (void)poll(&fd, 1, -1);
        (void)pawl_client_dispatch(client);
    }
}

static int by_age(const void *a, const void *b)
{
    const struct scan_row *x = a;
    const struct scan_row *y = b;
    int64_t held_x = x->info == NULL ? 0 : x->info->held_ms;
    int64_t held_y = y->info == NULL ? 0 : y->info->held_ms;

    if (held_x != held_y)
        return held_x < held_y ? 1 : -1;
    return scan_by_key(a, b);
}

static int by_index(const void *a, const void *b)
{
    return scan_by_key(*(const struct scan_row *const *)a, *(const struct scan_row *const *)b);
}

static int make_index(struct scan *scan)
{
    scan->by_key = calloc(scan->n + 1, sizeof *scan->by_key);
    if (scan->by_key == NULL)
        return PAWL_ENOMEM;
    for (size_t i = 0; i < scan->n; i++)
        scan->by_key[i] = &scan->rows[i];
    qsort(scan->by_key, scan->n, sizeof *scan->by_key, by_index);
    return 0;
}

/* The state of each; the free ones are dropped. */
static int scan_inspect(struct scan *scan, struct pawl_client *client)
{
    struct look *looks = calloc(scan->n + 1, sizeof *looks);
    size_t pending = 0;
    size_t n = 0;
    int rc = 0;

    if (looks == NULL)
        return PAWL_ENOMEM;
    for (size_t i = 0; i < scan->n; i++) {
        struct scan_row *row = &scan->rows[i];

        looks[i] = (struct look){ row, &pending };
        row->result = pawl_inspect_async(client, row->key, row->key_len, inspected, &looks[i]);
        pending += row->result == 0;
        client_wait(client, &pending, 255);
    }
    client_wait(client, &pending, 0);
    free(looks);
    for (size_t i = 0; i < scan->n; i++) {
        if (scan->rows[i].result < 0 && rc == 0 && scan->rows[i].result != PAWL_EWRONGTYPE &&
            scan->rows[i].result != PAWL_EKEY)
            rc = scan->rows[i].result;
        if (scan->rows[i].info == NULL)
            free(scan->rows[i].key);
        else
            scan->rows[n++] = scan->rows[i];
    }
    scan->n = n;
    if (n > 1)
        qsort(scan->rows, n, sizeof scan->rows[0], by_age);
    return rc == 0 ? make_index(scan) : rc;
}

int client_try(struct pawl_client *client)
{
    struct pawl_lock_info *info = NULL;
    int rc = pawl_inspect(client, "?", 1, &info);

    pawl_lock_info_free(info);
    return rc < 0 && rc != PAWL_EWRONGTYPE ? rc : 0;
}

static int failed(struct eyes *eyes, int rc, const char *detail)
{
    (void)snprintf(eyes->why, sizeof eyes->why, "%s%s%s%s%s", result_text(rc),
                   detail[0] == '\0' ? "" : " (", detail, detail[0] == '\0' ? "" : ")",
                   rc == PAWL_ENOPERM ? _("; pawl acl --operator prints what looking needs") : "");
    store_close(eyes->store);
    eyes->store = NULL;
    return rc;
}

/* A server, or a proxy before it, may have closed what was idle between two looks. */
static void drop_closed(struct eyes *eyes)
{
    redisReply *r = eyes->store == NULL ? NULL : store_command(eyes->store, "PING");

    if (r == NULL) {
        store_close(eyes->store);
        eyes->store = NULL;
    }
    freeReplyObject(r);
}

/* The library first: it knows best what is wrong with a URL or a server. A replica, or too few
 * rights, must not look like a store without locks. */
int eyes_open(struct eyes *eyes)
{
    char why[256] = "";
    int rc = eyes->client != NULL ? 0 : options_open(eyes->opt, &eyes->client);

    if (rc == 0)
        rc = client_try(eyes->client);
    if (rc < 0)
        return failed(eyes, rc, pawl_error_detail());
    drop_closed(eyes);
    rc = eyes->store != NULL ? 0 : store_open(eyes->opt, &eyes->store, why, sizeof why);
    if (rc == 0)
        return 0;
    eyes->store = NULL;
    return failed(eyes, rc, why);
}

void eyes_close(struct eyes *eyes)
{
    pawl_client_close(eyes->client);
    store_close(eyes->store);
    eyes->client = NULL;
    eyes->store = NULL;
}

int scan_locks(struct scan *scan, struct eyes *eyes, const char *pattern)
{
    char why[256] = "";
    int rc = eyes_open(eyes);

    if (rc < 0)
        return rc;
    rc = pattern[strcspn(pattern, "*?[\\")] == '\0'
             ? scan_name(scan, eyes->store, eyes->opt, pattern, why, sizeof why)
             : scan_keys(scan, eyes->store, eyes->opt, pattern, why, sizeof why);
    if (rc == 0 && scan->n > 0) {
        rc = scan_inspect(scan, eyes->client);
        if (rc < 0)
            (void)snprintf(why, sizeof why, "%s", pawl_error_detail());
    }
    return rc < 0 ? failed(eyes, rc, why) : 0;
}

const struct scan_row *scan_find(const struct scan *scan, const struct scan_row *row)
{
    const struct scan_row **found =
        scan->n == 0 ? NULL : bsearch(&row, scan->by_key, scan->n, sizeof *found, by_index);

    return found == NULL ? NULL : *found;
}

void scan_done(struct scan *scan)
{
    for (size_t i = 0; i < scan->n; i++) {
        pawl_lock_info_free(scan->rows[i].info);
        free(scan->rows[i].key);
    }
    free(scan->rows);
    free(scan->by_key);
    scan->rows = NULL;
    scan->by_key = NULL;
    scan->n = 0;
    scan->room = 0;
}
