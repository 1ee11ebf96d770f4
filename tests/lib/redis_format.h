/* pawl's keys and fields in Redis (docs/protocol.md), for the C tests that use a real server.
 * redis_format.py is the same for Python. */
#ifndef PAWL_TESTS_REDIS_FORMAT_H
#define PAWL_TESTS_REDIS_FORMAT_H

#include <stdbool.h>
#include <stdint.h>

#include "lib/server.h"

/* ---- The lock record ---- */

/* The displayed count of an owner of an exclusive lock; 0 if it has none. */
int stored_holds(struct server *s, const char *name, const char *owner);
/* The token of an exclusive lock; 0 if it is free. */
uint64_t stored_token(struct server *s, const char *name);
/* One hold id of an exclusive lock, which must be held. The caller frees it. */
char *stored_hold_id(struct server *s, const char *name);
/* Writes an exclusive lock without a TTL. */
void write_lock(struct server *s, const char *name, int64_t granted_ms, int64_t max_lifetime_ms);
/* Puts a plain record past its maximum lifetime. It stays until a request repairs its TTL. */
void end_lifetime(struct server *s, const char *name);

/* ---- The wait queue ---- */

bool has_queue(struct server *s, const char *name);
long long n_queued(struct server *s, const char *name);
bool has_heartbeat(struct server *s, const char *name);
bool has_tombstone(struct server *s, const char *name);
/* Adds @n waiters at the front of an existing queue. They stay alive for a minute. */
void add_waiters(struct server *s, const char *name, int n);

/* ---- Keys that outlive the locks ---- */

bool is_token_counter(const char *key);
void delete_token_counters(struct server *s);
/* Whether this is the recovery marker of clients without recovery_period. */
bool is_default_marker(const char *key);
/* Writes that marker, so that the first lock without a key prefix has no short wait. Does nothing
 * if the server refuses. */
void skip_first_wait(struct server *s);
bool has_recovery_marker(struct server *s);
/* Makes the marker look as after a failover, so that the next script starts a recovery. */
void outdate_recovery_marker(struct server *s);

#endif
