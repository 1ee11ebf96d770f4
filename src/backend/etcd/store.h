/* The state and the key layout that the files of the etcd backend share.
 *
 * An entry is the key ROOT NAME/ID, as with `etcdctl lock`. In NAME, '/' and '%' are
 * percent-encoded, because otherwise the entries of "a/b" would also be entries of "a". */
#ifndef PAWLI_BACKEND_ETCD_STORE_H
#define PAWLI_BACKEND_ETCD_STORE_H

#include <stdbool.h>
#include <stdint.h>
#include <string.h>

#include <protobuf-c/protobuf-c.h>

#include <pawl.h>

#include "backend/admin.h"
#include "backend/backend.h"
#include "backend/credentials.h"
#include "backend/etcd/grpc.h"
#include "backend/ordered/recipe.h"
#include "backend/ordered/record.h"
#include "backend/url.h"
#include "core/lock_name.h"
#include "etcd.pb-c.h"
#include "net/hosts.h"
#include "net/loop.h"
#include "net/stream.h"
#include "net/tls.h"
#include "platform/trust_store.h"
#include "util/list.h"
#include "util/random.h"
#include "util/timers.h"

#define PAWLI_ETCD_ROOT_SIZE 260
#define PAWLI_ETCD_KEY_SIZE (PAWLI_ETCD_ROOT_SIZE + 3 * PAWL_NAME_MAX + PAWLI_ENTRY_KEY_SIZE)
#define PAWLI_ETCD_OFFSET_KEY PAWLI_RESERVED "token-offset"
#define PAWLI_ETCD_COMPARE_MOD_REVISION 2 /* which is 0 for a missing key */

/* With result 0 the callback owns the reply: see pawli_grpc_free_reply(). A streaming call gets any
 * number of replies and then an error. */
typedef void (*pawli_rpc_cb)(void *arg, int result, void *reply, const char *detail);

struct pawli_rpc {
    struct pawli_grpc_call call; /* a streaming call takes more requests with pawli_grpc_write() */
    pawli_rpc_cb cb; /* clear it to abandon the call; for a streaming call, only from cb */
    void *arg;

    /* Private. */
    struct pawli_list link;
    bool handshake; /* the channel's own call */
    bool retried;
    int64_t deadline_ns; /* 0 unless it is a running unary call */
};

struct pawli_etcd {
    struct pawli_ordered_store ordered;
    char root[PAWLI_ETCD_ROOT_SIZE]; /* "" or "/PATH/" */
    char offset_key[PAWLI_ETCD_ROOT_SIZE + sizeof PAWLI_ETCD_OFFSET_KEY];

    /* backend.c */
    struct pawli_list shared_leases;
    /* Operations that wait for the end of the loop's turn: to get a lease, and to form a batch. */
    struct pawli_list without_lease, renewals;
    uint64_t n_operations;

    /* channel.c */
    struct pawli_credentials *credentials;
    struct pawli_tls_config tls;
    struct pawli_trust_store roots;
    struct pawli_hosts hosts;

    enum {
        PAWLI_CHANNEL_DOWN,
        PAWLI_CHANNEL_HANDSHAKE,
        PAWLI_CHANNEL_UP,
        PAWLI_CHANNEL_REFRESH,
        PAWLI_CHANNEL_CLOSED
    } state;
    struct pawli_stream stream;
    struct pawli_watch watch;
    struct pawli_grpc grpc;
    struct pawli_timer timer;
    char authority[280];
    char *token;

    struct pawli_list queued;
    struct pawli_list running; /* oldest first */
    size_t n_unary;            /* in running */

    /* watch.c */
    struct pawli_rpc *watch_stream; /* shared by all watches */
    bool watch_stream_worked;
    struct pawli_list watches;
    int64_t next_watch_id;
};

struct pawli_etcd_keys {
    ProtobufCBinaryData entry;
    ProtobufCBinaryData first; /* the range of all entries of the lock */
    ProtobufCBinaryData end;
    uint8_t storage[2][PAWLI_ETCD_KEY_SIZE];
};

static inline struct pawli_etcd *pawli_etcd_of(const struct pawli_store *store)
{
    return PAWLI_CONTAINER(store, struct pawli_etcd, ordered.base);
}

/* channel.c. The functions that take a pawli_store are those of struct pawli_backend. */
extern const struct pawli_grpc_method pawli_etcd_range, pawli_etcd_txn;

/* Close the channel even after an error. */
int pawli_channel_open(struct pawli_etcd *etcd, const struct pawli_url *url);
void pawli_channel_start(struct pawli_store *store);
void pawli_channel_flush(struct pawli_store *store);
/* Fails all calls. */
void pawli_channel_close(struct pawli_etcd *etcd);

/* Copies and queues a request. cb may be NULL, and never runs inside this call. The handle is valid
 * until the last callback. Returns NULL if out of memory or closed. */
struct pawli_rpc *pawli_rpc_call(struct pawli_etcd *etcd, const struct pawli_grpc_method *method,
                                 const ProtobufCMessage *request, pawli_rpc_cb cb, void *arg);

static inline ProtobufCBinaryData pawli_etcd_bytes(const char *text)
{
    return (ProtobufCBinaryData){ strlen(text), (uint8_t *)text };
}

/* layout.c */
void pawli_etcd_keys(const char *root, const char *name, size_t name_len, const char *entry_key,
                     struct pawli_etcd_keys *ret_keys);
/* Returns the length of the lock name, or 0 if the key cannot be an entry's. Looks only at the key,
 * because etcd 3.7 omits the lease from a keys_only range. */
size_t pawli_etcd_decode_name(const Pawli__KeyValue *kv, size_t root_len,
                              char ret_name[PAWL_NAME_MAX + 1]);
/* Returns false if the value is not a valid offset. A missing key means 0. */
bool pawli_etcd_decode_offset(const Pawli__RangeReply *reply, uint64_t *ret_offset);
/* Returns false if the revision is invalid. The key is empty unless it can be an entry's. */
bool pawli_etcd_decode_entry(const Pawli__KeyValue *kv, size_t prefix_len,
                             struct pawli_entry *ret_entry);
/* Copies the end of a key if it can be a lock's entry. Otherwise ret_id is empty. */
bool pawli_etcd_decode_id(const Pawli__KeyValue *kv, size_t start, char ret_id[PAWLI_ID_LEN + 1]);
/* Fills in the list of a request from a transaction that ended by reading the lock and the offset.
 * The caller frees *ret_entries, which points into reply. Returns 0, PAWL_ENOMEM, PAWL_EPROTOCOL,
 * or PAWL_EVERSION for an invalid offset. */
int pawli_etcd_decode_list(const Pawli__TxnReply *reply, size_t prefix_len,
                           struct pawli_ordered_request *request, struct pawli_entry **ret_entries);

/* watch.c: see struct pawli_ordered_transport. */
void *pawli_etcd_watch(struct pawli_ordered_store *store, struct pawli_ordered_watch *watch);
void pawli_etcd_unwatch(void *handle);

/* admin.c: see struct pawli_backend. */
int pawli_etcd_list(struct pawli_admin *admin, struct pawli_scan *scan);
int pawli_etcd_diagnose(struct pawli_admin *admin, struct pawli_report *report);
int pawli_etcd_init(struct pawli_admin *admin, uint64_t token_offset, unsigned flags);

#endif
