/* What is known of one lock, in words, columns and JSON: the same verdict everywhere. */
#ifndef CLI_OUTPUT_LOCK_INFO_H
#define CLI_OUTPUT_LOCK_INFO_H

#include <stdbool.h>
#include <stddef.h>

#include <jansson.h>
#include <pawl.h>

/* Ordered by how much it matters. */
enum verdict {
    VERDICT_FINE,     /* renewed in time, or fresh */
    VERDICT_FOREIGN,  /* another client's: nothing is known of its renewals */
    VERDICT_ENDING,   /* maximum hold near: nothing is renewed any more, and that is right */
    VERDICT_REVOKED,  /* goes when its holder has stopped, or the lease ends */
    VERDICT_LATE,     /* a renewal is due and has not come */
    VERDICT_DEAD,     /* its process is on this host and does not exist any more */
    VERDICT_SHARED,   /* several owners: a broken lock */
    VERDICT_NO_EXPIRY /* never ends by itself */
};

enum verdict info_verdict(const struct pawl_lock_info *info);
/* Its name in JSON: "fine", "late", ... */
const char *verdict_name(enum verdict verdict);
/* A sentence about it, with the numbers. */
const char *verdict_text(enum verdict verdict, const struct pawl_lock_info *info, char *buf,
                         size_t len);

/* Is @host, as the library gives it, this machine? */
bool info_is_this_host(const char *host);
/* Is this process, as the library describes it, alive? 0: gone; -1: not known, since it is on
 * another host, in another container or hidden, or there is nothing to compare with. */
int info_alive(const char *host, const char *boot_id, int64_t pid, int64_t start);
/* The same for the holder. */
int info_process_alive(const struct pawl_lock_info *info);
/* Both on this host: was process @pid started by @ancestor, or by one that it started? */
bool info_process_below(int64_t pid, int64_t ancestor);

/* "order:42@web1:4711" in short: label or owner, host, pid. */
const char *info_holder(const struct pawl_lock_info *info, char *buf, size_t len);
/* "pawl", "hash", "string". */
const char *info_kind(const struct pawl_lock_info *info);

/* Everything, with keys that never change. NULL without memory. */
json_t *info_json(const void *key, size_t key_len, const struct pawl_lock_info *info);
/* A name as JSON members "key" (made printable) and, if that is not the name itself, "key_hex". */
void json_set_key(json_t *object, const void *key, size_t key_len);

/* Print a JSON value and a newline, and release it. Returns an exit code. */
int json_print(json_t *value, int rc);

/* "2026-11-29T15:54:43Z" of ms since 1970. */
const char *time_text(int64_t ms, char *buf, size_t len);

#endif
