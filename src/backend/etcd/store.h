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
#include "util/list.h"
#include "util/random.h"
#include "util/timers.h"

#define PAWLI_ETCD_ROOT_SIZE 260
#define PAWLI_ETCD_KEY_SIZE (PAWLI_ETCD_ROOT_SIZE + 3 * PAWL_NAME_MAX + PAWLI_ENTRY_KEY_SIZE)
#define PAWLI_ETCD_OFFSET_KEY PAWLI_RESERVED "token-offset"
/* The target of an etcd comparison that tests a key's mod_revision. A missing key has revision
 * 0. */
#define PAWLI_ETCD_COMPARE_MOD_REVISION 2

/* Receives the result of a gRPC call. With result 0 the callback must free the reply with
 * pawli_grpc_free_reply(). A streaming call gets any number of replies, and then an error. */
typedef void (*pawli_rpc_cb)(void *arg, int result, void *reply, const char *detail);

struct pawli_rpc {
    struct pawli_grpc_call call; /* a streaming call takes more requests with pawli_grpc_write() */
    /* Set this to NULL to abandon the call. For a streaming call, do that only inside the
     * callback. */
    pawli_rpc_cb cb;
    void *arg;

    /* Private to channel.c. */
    struct pawli_list link;
    bool handshake;      /* a login or a connection check that channel.c has sent itself */
    bool retried;        /* already repeated once with a new authentication token */
    int64_t deadline_ns; /* when a running unary call times out; 0 for any other call */
};

struct pawli_etcd {
    struct pawli_ordered_store ordered;
    char root[PAWLI_ETCD_ROOT_SIZE]; /* the prefix of all keys: "" or the URL's "/PATH/" */
    char offset_key[PAWLI_ETCD_ROOT_SIZE + sizeof PAWLI_ETCD_OFFSET_KEY];

    /* Leases and pending writes, managed by backend.c. */
    struct pawli_list shared_leases;
    /* Writes that wait for the end of the loop iteration, so that they can share a lease
     * (without_lease) or be sent in one transaction (renewals). */
    struct pawli_list without_lease, renewals;
    uint64_t n_operations;

    /* The connection, managed by channel.c. */
    struct pawli_credentials *credentials;
    struct pawli_tls_config tls;
    struct pawli_tls_cache tls_cache;
    struct pawli_hosts hosts;

    enum {
        PAWLI_CHANNEL_DOWN,
        PAWLI_CHANNEL_HANDSHAKE,
        PAWLI_CHANNEL_UP,
        PAWLI_CHANNEL_REFRESH, /* logging in again for a new token; new calls wait */
        PAWLI_CHANNEL_CLOSED
    } state;
    struct pawli_stream stream;
    struct pawli_watch watch;
    struct pawli_grpc grpc;
    struct pawli_timer timer;
    struct pawli_probe *probe; /* or NULL */
    char authority[280];
    char *token; /* the authentication token that etcd issued, or NULL */

    struct pawli_list queued;
    struct pawli_list running; /* the calls that have been sent, oldest first */
    size_t n_unary;            /* how many of the running calls are not streams */

    /* The watches, managed by watch.c. */
    struct pawli_rpc *watch_stream; /* the one gRPC stream that carries all watches */
    bool watch_stream_worked;       /* etcd has accepted a watch on this stream */
    struct pawli_list watches;
    int64_t next_watch_id;
};

struct pawli_etcd_keys {
    ProtobufCBinaryData entry;
    ProtobufCBinaryData first; /* the keys from `first` up to `end` are the lock's entries */
    ProtobufCBinaryData end;
    uint8_t storage[2][PAWLI_ETCD_KEY_SIZE];
};

static inline struct pawli_etcd *pawli_etcd_of(const struct pawli_store *store)
{
    return PAWLI_CONTAINER(store, struct pawli_etcd, ordered.base);
}

/* Defined in channel.c: etcd's methods KV.Range and KV.Txn. */
extern const struct pawli_grpc_method pawli_etcd_range, pawli_etcd_txn;

/* Initializes the connection to etcd without network I/O. Call pawli_channel_close() even after an
 * error. */
int pawli_channel_open(struct pawli_etcd *etcd, const struct pawli_url *url);
void pawli_channel_start(struct pawli_store *store);
void pawli_channel_flush(struct pawli_store *store);
/* Closes the connection, and fails all queued and running calls with PAWL_ECLOSED. */
void pawli_channel_close(struct pawli_etcd *etcd);

/* Queues a gRPC call with a copy of `request`. `cb` may be NULL, and never runs inside this
 * function. Returns the call, which is valid until its last callback, or NULL if out of memory or
 * if the channel is closed. */
struct pawli_rpc *pawli_rpc_call(struct pawli_etcd *etcd, const struct pawli_grpc_method *method,
                                 const ProtobufCMessage *request, pawli_rpc_cb cb, void *arg);

static inline ProtobufCBinaryData pawli_etcd_bytes(const char *text)
{
    return (ProtobufCBinaryData){ strlen(text), (uint8_t *)text };
}

/* Builds the etcd key of one entry, and the key range of all entries of its lock. */
void pawli_etcd_keys(const char *root, const char *name, size_t name_len, const char *entry_key,
                     struct pawli_etcd_keys *ret_keys);
/* Extracts the lock name from an entry's key. Returns its length, or 0 if the key does not have the
 * form of an entry. It does not check that the key has a lease, because etcd 3.7 omits the lease
 * from a keys_only range. */
size_t pawli_etcd_decode_name(const Pawli__KeyValue *kv, size_t root_len,
                              char ret_name[PAWL_NAME_MAX + 1]);
/* Parses the stored offset of fencing tokens. A missing key means 0. Returns false if the value is
 * invalid. */
bool pawli_etcd_decode_offset(const Pawli__RangeReply *reply, uint64_t *ret_offset);
/* Converts an etcd key and value to a queue entry. Returns false if the creation revision is
 * invalid. ret_entry->key is empty if the etcd key is not a lock entry: it has no lease or no valid
 * id. */
bool pawli_etcd_decode_entry(const Pawli__KeyValue *kv, size_t prefix_len,
                             struct pawli_entry *ret_entry);
/* Copies the entry id, which is the part of the key from index `start` on. Returns false, with an
 * empty ret_id, unless that part consists of 1 to PAWLI_ID_LEN hex digits. */
bool pawli_etcd_decode_id(const Pawli__KeyValue *kv, size_t start, char ret_id[PAWLI_ID_LEN + 1]);
/* Fills in request->entries from a transaction whose last two steps read the lock's keys and the
 * token offset. The caller frees *ret_entries, whose values point into `reply`. Returns 0,
 * PAWL_ENOMEM, PAWL_EPROTOCOL, or PAWL_EVERSION for an invalid offset. */
int pawli_etcd_decode_list(const Pawli__TxnReply *reply, size_t prefix_len,
                           struct pawli_ordered_request *request, struct pawli_entry **ret_entries);

/* The watch and unwatch functions of struct pawli_ordered_transport, implemented in watch.c. */
void *pawli_etcd_watch(struct pawli_ordered_store *store, struct pawli_ordered_watch *watch);
void pawli_etcd_unwatch(void *handle);

/* The list, diagnose and init functions of struct pawli_backend, implemented in admin.c. */
int pawli_etcd_list(struct pawli_admin *admin, struct pawli_scan *scan);
int pawli_etcd_diagnose(struct pawli_admin *admin, struct pawli_report *report);
int pawli_etcd_init(struct pawli_admin *admin, uint64_t token_offset, unsigned flags);

#endif
