/* The state and the key layout that the files of the etcd backend share.
 *
 * An entry is the key ROOT NAME/ID, as with `etcdctl lock`. In NAME, '/' and '%' are
 * percent-encoded, because otherwise the entries of "a/b" would also be entries of "a". */
#ifndef PAWLI_BACKEND_ETCD_STORE_H
#define PAWLI_BACKEND_ETCD_STORE_H

#include "backend/etcd/channel.h"
#include "etcd.pb-c.h"

#define PAWLI_ETCD_ROOT_SIZE 260
#define PAWLI_ETCD_KEY_SIZE (PAWLI_ETCD_ROOT_SIZE + 3 * PAWL_NAME_MAX + PAWLI_ENTRY_KEY_SIZE)
#define PAWLI_ETCD_OFFSET_KEY PAWLI_RESERVED "token-offset"
#define PAWLI_ETCD_COMPARE_MOD_REVISION 2 /* which is 0 for a missing key */

struct pawli_etcd {
    struct pawli_ordered_store ordered;
    struct pawli_channel channel;
    char root[PAWLI_ETCD_ROOT_SIZE]; /* "" or "/PATH/" */
    char offset_key[PAWLI_ETCD_ROOT_SIZE + sizeof PAWLI_ETCD_OFFSET_KEY];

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
