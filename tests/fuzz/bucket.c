/* Fuzzes the body of a file store's bucket. Random bytes would never pass the checksums, so this
 * includes the source file and calls the parser behind them. */
#include "backend/file/folder.c" /* NOLINT(bugprone-suspicious-include) */
#include "fuzz.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    struct pawli_bucket bucket = { .now_ns = INT64_MIN };
    struct pawli_buf encoded = { 0 };

    bucket.items = malloc((len / ITEM_NUMBERS_SIZE + 1) * sizeof *bucket.items);
    FUZZ_CHECK(bucket.items != NULL && pawli_buf_reserve(&bucket.body, len + 1) != NULL);
    FUZZ_CHECK(pawli_buf_append(&bucket.body, data, len));
    if (decode_items(&bucket)) {
        size_t n_items = bucket.n_items;

        FUZZ_CHECK(encode_items(&bucket, &encoded) && pawli_buf_len(&encoded) <= len);
        /* It is shorter only if an entry has expired. */
        FUZZ_CHECK(pawli_buf_len(&encoded) < len ||
                   memcmp(pawli_buf_data(&encoded), data, len) == 0);
        pawli_buf_destroy(&bucket.body);
        bucket.body = encoded;
        FUZZ_CHECK(decode_items(&bucket) && bucket.n_items == n_items);
    }
    pawli_bucket_destroy(&bucket);
    return 0;
}
