/* Fuzzes the decoders of the etcd backend. Each input is tried as the bytes of an HTTP/2
 * connection, as the reply to a transaction, and as the value of an entry. */
#include "backend/etcd/store.h"
#include "fuzz.h"

/* Whatever parses must survive adding a hold. */
static void check_record(const char *value)
{
    const struct pawli_hold hold = { .id = "0123456789abcdef0123456789abcdef" };
    struct pawli_record before, after;
    char *text;

    if (!pawli_record_parse(value, &before))
        return;
    text = pawli_record_format(&before, NULL, &hold);
    FUZZ_CHECK(text != NULL && pawli_record_parse(text, &after));
    FUZZ_CHECK(pawli_record_has_hold(&after, hold.id) && strcmp(before.owner, after.owner) == 0);
    FUZZ_CHECK(after.mode == before.mode && after.ttl_ms == before.ttl_ms);
    free(text);
}

static void check_transaction(const Pawli__TxnReply *reply)
{
    struct pawli_ordered_request request = { 0 };
    struct pawli_entry *entries = NULL;
    char name[PAWL_NAME_MAX + 1];

    if (reply != NULL && pawli_etcd_decode_list(reply, strlen("k/"), &request, &entries) == 0) {
        const Pawli__RangeReply *list = reply->replies[reply->n_replies - 2]->range;

        FUZZ_CHECK(pawli_count_holders(entries, request.n_entries) <= request.n_entries);
        for (size_t i = 0; i < request.n_entries; i++) {
            FUZZ_CHECK(((uint64_t)entries[i].created + request.token_offset) >> 53 == 0);
            FUZZ_CHECK(pawli_etcd_decode_name(list->kvs[i], i % 3, name) <= PAWL_NAME_MAX);
            check_record(entries[i].value);
        }
    }
    free(entries);
}

static void check_connection(const uint8_t *data, size_t len)
{
    static const struct pawli_grpc_method watch = { "/watch", &pawli__watch_reply__descriptor,
                                                    true };
    static const char *const headers[] = { ":scheme", "http", ":authority", "etcd", NULL };
    const Pawli__Empty request = PAWLI__EMPTY__INIT;
    struct pawli_grpc_call calls[2];
    struct pawli_grpc grpc;
    void *reply;

    FUZZ_CHECK(pawli_grpc_open(&grpc) == 0);
    for (int i = 0; i < 2; i++) {
        pawli_grpc_call_init(&calls[i], i == 0 ? &pawli_etcd_txn : &watch);
        FUZZ_CHECK(pawli_grpc_write(&grpc, &calls[i], &request.base) == 0);
        FUZZ_CHECK(pawli_grpc_start(&grpc, &calls[i], headers) == 0);
    }
    for (size_t at = 0; at < len && pawli_grpc_produce(&grpc) == 0; at += 50)
        if (pawli_grpc_receive(&grpc, data + at, len - at < 50 ? len - at : 50) < 0)
            break;
    for (int i = 0; i < 2; i++) {
        while (pawli_grpc_read(&calls[i], &reply) == 0 && reply != NULL) {
            if (i == 0)
                check_transaction(reply);
            pawli_grpc_free_reply(reply);
        }
        pawli_grpc_call_destroy(&grpc, &calls[i]);
    }
    FUZZ_CHECK(pawli_list_empty(&grpc.ready));
    pawli_grpc_close(&grpc);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    Pawli__TxnReply *reply = pawli__txn_reply__unpack(NULL, len, data);
    char *text = fuzz_text(&(struct fuzz_input){ data, len }, '\0');

    check_transaction(reply);
    pawli_grpc_free_reply(reply);
    check_record(text);
    free(text);
    check_connection(data, len);
    return 0;
}
