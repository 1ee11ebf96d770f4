/*
 * Keyspace and data commands of the fake Redis: strings, hashes and sorted sets with exact expiry.
 * The caller supplies the time.
 */
#ifndef SIM_FAKE_DB_H
#define SIM_FAKE_DB_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct fr_bytes {
    char *data;
    size_t len;
};

/* A growable buffer of RESP2 data. */
struct fr_out {
    char *data;
    size_t len;
    size_t capacity;
};

enum fr_type { FR_STRING, FR_HASH, FR_ZSET };

struct fr_pair { /* hash field, kept in insertion order */
    struct fr_bytes field;
    struct fr_bytes value;
};

struct fr_scored { /* sorted set member */
    struct fr_bytes member;
    double score;
};

struct fr_entry {
    struct fr_entry *next;
    struct fr_bytes key;
    enum fr_type type;
    int64_t expire_ms; /* server time, or FR_NO_EXPIRE */
    struct fr_bytes string;
    struct fr_pair *pair;
    struct fr_scored *scored;
    size_t n;
    size_t capacity;
};

#define FR_NO_EXPIRE INT64_MAX
#define FR_BUCKETS 64

struct fr_db {
    struct fr_entry *bucket[FR_BUCKETS];
    size_t n_keys;
    int64_t now_us; /* set by the owner before each command */
    bool oom;       /* at the memory limit */
    bool misconf;   /* reject writes with MISCONF */
    unsigned replid;
    bool is_nearly_full; /* INFO shows that the server is about to evict keys */
    unsigned n_evicted;
    unsigned n_flushes;
    char replication[128]; /* further lines of INFO replication */
    char cluster_nodes[384];
};

/* The context of one command. */
struct fr_call {
    struct fr_db *db;
    size_t argc;
    const struct fr_bytes *argv;
    struct fr_out *out;
    /* PUBLISH: deliver, and return the number of receivers. A NULL text only counts them. */
    int64_t (*publish)(void *arg, const struct fr_bytes *channel, const struct fr_bytes *text);
    void *publish_arg;
};

#define FR_WRITE 1u /* a script that ran it counts as having written */
#define FR_DENYOOM 2u

struct fr_command {
    const char *name;
    int arity; /* includes the name; negative means a minimum */
    unsigned flags;
    void (*run)(struct fr_call *call);
};

/* NULL: no such data command. */
const struct fr_command *fr_find_command(const struct fr_bytes *name);
bool fr_arity_ok(const struct fr_command *command, size_t argc);

/* Each table ends with a NULL name. */
extern const struct fr_command fr_key_commands[];
extern const struct fr_command fr_hash_commands[];
extern const struct fr_command fr_zset_commands[];

void fr_db_clear(struct fr_db *db);
static inline int64_t fr_now_ms(const struct fr_db *db)
{
    return db->now_us / 1000;
}
/* Returns the entry for @key, or NULL if it is missing or expired. Has no side effects. */
const struct fr_entry *fr_peek(const struct fr_db *db, const struct fr_bytes *key);
struct fr_entry *fr_create(struct fr_db *db, const struct fr_bytes *key, enum fr_type type);
bool fr_delete(struct fr_db *db, const struct fr_bytes *key);
/*
 * Looks up the command's key. On a type mismatch, writes WRONGTYPE, sets *ret_wrong and returns
 * NULL.
 */
struct fr_entry *fr_typed(struct fr_call *call, enum fr_type type, bool *ret_wrong);
const struct fr_bytes *fr_hash_get(const struct fr_entry *hash, const struct fr_bytes *field);

/* ---- bytes and replies ---- */
struct fr_bytes fr_text(const char *text); /* does not copy */
struct fr_bytes fr_copy(const struct fr_bytes *bytes);
void fr_set(struct fr_bytes *to, const struct fr_bytes *from);
bool fr_same(const struct fr_bytes *a, const struct fr_bytes *b);
bool fr_is(const struct fr_bytes *bytes, const char *word); /* case-insensitive */
int fr_compare(const struct fr_bytes *a, const struct fr_bytes *b);
/* Parses a decimal integer by the rules of Redis. */
bool fr_integer(const struct fr_bytes *bytes, int64_t *ret_n);
void *fr_grow(void *old, size_t n, size_t *capacity, size_t size);

void fr_append(struct fr_out *out, const void *data, size_t len);
void fr_status(struct fr_out *out, const char *text);
void fr_error(struct fr_out *out, const char *text);
void fr_int(struct fr_out *out, int64_t n);
void fr_bulk(struct fr_out *out, const void *data, size_t len);
void fr_nil(struct fr_out *out);
void fr_array(struct fr_out *out, size_t n);
void fr_double(struct fr_out *out, double n);

#define FR_WRONGTYPE "WRONGTYPE Operation against a key holding the wrong kind of value"
#define FR_SYNTAX "ERR syntax error"
#define FR_NOT_INTEGER "ERR value is not an integer or out of range"
#define FR_MISCONF                                                                                 \
    "MISCONF Redis is configured to save RDB snapshots, but it's currently unable to persist to "  \
    "disk. Commands that may modify the data set are disabled."
#define FR_OOM "OOM command not allowed when used memory > 'maxmemory'."

#endif
