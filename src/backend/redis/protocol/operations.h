/* Encodes requests as script calls, and validates and decodes their replies. */
#ifndef PAWLI_REDIS_PROTOCOL_OPERATIONS_H
#define PAWLI_REDIS_PROTOCOL_OPERATIONS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <hiredis/hiredis.h>

#include <pawl_admin.h>

#include "backend/redis/conn/pipeline.h"
#include "backend/redis/protocol/keys.h"
#include "backend/redis/protocol/request.h"
#include "util/buf.h"
#include "util/random.h"

/* Server times for a call, in microseconds. */
struct pawli_redis_times {
    int64_t not_after_us;              /* an acquire that arrives later is rejected */
    int64_t tombstone_us;              /* until when earlier requests with the hold id may arrive */
    int64_t latest_us;                 /* the latest time in any reply */
    int64_t latency_us;                /* see pawli_node_latency_us() */
    const struct pawli_tenure *tenure; /* needed only with a recovery period */
};

bool pawli_request_is_plain_release(const struct pawli_request *req);
/* While a batch is encoded: its next request, or NULL. */
struct pawli_request *pawli_request_next_in_batch(const struct pawli_request *req);
enum pawli_priority pawli_request_priority(const struct pawli_request *req);
/* Tests whether the request can grant or prolong a lock. */
bool pawli_request_may_grant(const struct pawli_request *req);
/* Tests whether the decoded reply counts only once the replicas have the server's writes. */
bool pawli_request_needs_acks(const struct pawli_request *req);

/* Appends the command: EVAL if @with_text, otherwise EVALSHA. A plain release has two commands,
 * HDEL and EXISTS, and so has a request after ASKING. Returns 0 or PAWL_ENOMEM. */
int pawli_request_encode(const struct pawli_request *req, const struct pawli_redis_times *times,
                         bool with_text, struct pawli_buf *buf);

/* Sets @req->reply and @req->server_us from a script's reply. Returns 0 if it is well-formed, even
 * if it reports an error; otherwise PAWL_EPROTOCOL or PAWL_ENOMEM. @detail receives the error
 * message, or "". */
int pawli_request_decode(struct pawli_request *req, const redisReply *reply, char *detail,
                         size_t detail_len);

/* For pawli_request_decode(), with the same results: reads a successful reply of inspect.lua. */
int pawli_redis_read_info(const redisReply *reply, const struct pawli_key *key,
                          struct pawl_lock_info **ret_info);
/* Whether this field marks a hash as a lock of pawl, in any format version, or of Redisson. */
bool pawli_redis_is_lock_field(const char *field);
/* Takes the replies to a plain release. Returns false if @req must be sent again, as a script. */
bool pawli_plain_release_decode(struct pawli_request *req, int64_t n_deleted,
                                const redisReply *n_queues);

/* Parses "<hold id> <token>", with an optional PAWLI_FULL_LEASE_SUFFIX. A NUL must follow @text.
 * Returns false for any other text. */
bool pawli_notification_parse(const char *text, size_t len, struct pawli_notification *ret_parsed);

/* Appends the permission check, lua/probe.lua. Returns 0 or PAWL_ENOMEM. */
int pawli_probe_encode(const char *prefix, struct pawli_buf *buf);
/* Appends lua/switchover.lua. @slot is one that the node serves. @witness_info may be NULL. Returns
 * 0 or PAWL_ENOMEM. */
int pawli_switchover_encode(const char *prefix, const struct pawli_tenure *tenure, uint16_t slot,
                            const char *witness_info, struct pawli_buf *buf);

#endif
