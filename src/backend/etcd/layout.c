/* Converts between locks and their queue entries on one side, and etcd's keys and values on the
 * other. */
#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <protobuf-c/protobuf-c.h>

#include <pawl.h>

#include "backend/admin.h"
#include "backend/etcd/store.h"
#include "backend/ordered/recipe.h"
#include "backend/ordered/record.h"
#include "platform/libc.h"
#include "util/random.h"

void pawli_etcd_keys(const char *root, const char *name, size_t name_len, const char *entry_key,
                     struct pawli_etcd_keys *ret_keys)
{
    char *start = (char *)ret_keys->storage[0];
    char *at = stpcpy(start, root);
    size_t len;

    for (size_t i = 0; i < name_len; i++) {
        if (name[i] == '/' || name[i] == '%')
            at = stpcpy(at, name[i] == '/' ? "%2F" : "%25");
        else
            *at++ = name[i];
    }
    *at++ = '/';
    len = (size_t)(at - start);
    ret_keys->first = (ProtobufCBinaryData){ len, ret_keys->storage[0] };
    ret_keys->entry =
        (ProtobufCBinaryData){ (size_t)(stpcpy(at, entry_key) - start), ret_keys->storage[0] };
    ret_keys->end = (ProtobufCBinaryData){ len, memcpy(ret_keys->storage[1], start, len) };
    ret_keys->end.data[len - 1]++;
}

bool pawli_etcd_decode_id(const Pawli__KeyValue *kv, size_t start, char ret_id[PAWLI_ID_LEN + 1])
{
    size_t len = kv->key.len - start;

    if (start < kv->key.len && len <= PAWLI_ID_LEN) {
        *(char *)mempcpy(ret_id, kv->key.data + start, len) = '\0';
        if (strspn(ret_id, "0123456789abcdef") == len)
            return true;
    }
    ret_id[0] = '\0';
    return false;
}

size_t pawli_etcd_decode_name(const Pawli__KeyValue *kv, size_t root_len,
                              char ret_name[PAWL_NAME_MAX + 1])
{
    const char *key = (const char *)kv->key.data;
    char id[PAWLI_ID_LEN + 1];
    size_t i = root_len, len = 0;

    for (; i < kv->key.len && key[i] != '/'; i++) {
        if (len == PAWL_NAME_MAX)
            return 0;
        ret_name[len++] = key[i];
        if (key[i] == '%' && i + 2 < kv->key.len) {
            i += 2;
            ret_name[len - 1] = key[i] == 'F' ? '/' : '%';
        }
    }
    ret_name[len] = '\0';
    return pawli_etcd_decode_id(kv, i + 1, id) ? len : 0;
}

bool pawli_etcd_decode_offset(const Pawli__RangeReply *reply, uint64_t *ret_offset)
{
    const char *value = reply->n_kvs > 0 ? reply->kvs[0]->value : "0";

    *ret_offset = (uint64_t)pawli_parse_token_offset(value, (int)strlen(value));
    return *ret_offset <= PAWLI_TOKEN_PART_MAX;
}

bool pawli_etcd_decode_entry(const Pawli__KeyValue *kv, size_t prefix_len,
                             struct pawli_entry *ret_entry)
{
    *ret_entry = (struct pawli_entry){ .created = kv->create_revision,
                                       .version = kv->mod_revision,
                                       .session = kv->lease,
                                       .value = "" };
    /* `etcdctl lock` waits for every older key below the lock's name, whoever wrote it. pawl does
     * the same: a key without a lease or a valid id counts as an exclusive entry, whose `key` stays
     * empty. */
    if (kv->lease != 0 && pawli_etcd_decode_id(kv, prefix_len, ret_entry->key))
        ret_entry->value = kv->value;
    /* A shorter id means that pawl did not write the entry. etcdctl, for example, uses the lease
     * id. */
    if (strlen(ret_entry->key) != PAWLI_ID_LEN)
        ret_entry->foreign_detail = pawli_foreign_detail(true);
    pawli_entry_set_mode(ret_entry);
    return kv->create_revision > 0 && kv->create_revision < PAWLI_TOKEN_PART_MAX;
}

int pawli_etcd_decode_list(const Pawli__TxnReply *reply, size_t prefix_len,
                           struct pawli_ordered_request *request, struct pawli_entry **ret_entries)
{
    size_t n = reply->n_replies;
    const Pawli__RangeReply *list = n < 2 ? NULL : reply->replies[n - 2]->range;

    *ret_entries = NULL;
    if (list == NULL || reply->replies[n - 1]->range == NULL || reply->header == NULL)
        return PAWL_EPROTOCOL;
    if (!pawli_etcd_decode_offset(reply->replies[n - 1]->range, &request->token_offset))
        return PAWL_EVERSION;
    request->entries = *ret_entries = calloc(list->n_kvs + 1, sizeof **ret_entries);
    if (*ret_entries == NULL)
        return PAWL_ENOMEM;
    request->n_entries = list->n_kvs;
    /* An invalid count that is too low becomes a huge number, so the recipe discards the list. */
    if (request->list_from != 0)
        request->n_omitted = (size_t)list->count - list->n_kvs;
    request->revision = reply->header->revision;
    /* The reply has the newest key first, so reverse it to get the order of the queue. */
    for (size_t i = 0; i < list->n_kvs; i++)
        if (!pawli_etcd_decode_entry(list->kvs[list->n_kvs - 1 - i], prefix_len, *ret_entries + i))
            return PAWL_EPROTOCOL;
    return 0;
}
