/* Fuzzes what the PostgreSQL backend reads. The input is used as the first line of a reply, as the
 * reply to one request, and as a notification. */
#include <stdlib.h>
#include <string.h>

#include "backend/ordered/record.h"
#include "backend/postgresql/protocol.h"
#include "fuzz.h"

static char *copy_input(const uint8_t *data, size_t len)
{
    return fuzz_text(&(struct fuzz_input){ data, len }, '\0');
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    char *texts[] = { copy_input(data, len), copy_input(data, len), copy_input(data, len) };
    struct pawli_pg_notification notification;
    struct pawli_buf storage = { 0 };
    struct pawli_pg_header header;
    struct pawli_pg_reply reply;

    if (pawli_pg_parse_header(texts[0], &header))
        FUZZ_CHECK(header.now_us >= 0 && header.recovery_left_ms >= 0);
    if (pawli_pg_parse_reply(texts[1], &storage, &reply) == 0 && reply.n_entries > 0) {
        FUZZ_CHECK(pawli_count_holders(reply.entries, reply.n_entries) > 0);
        for (size_t i = 0; i < reply.n_entries; i++)
            FUZZ_CHECK(reply.entries[i].created > 0 &&
                       strlen(reply.entries[i].key) == PAWLI_ID_LEN);
    }
    if (pawli_pg_parse_notification(texts[2], &notification))
        FUZZ_CHECK(notification.name_len <= len / 2);
    pawli_buf_destroy(&storage);
    for (size_t i = 0; i < sizeof texts / sizeof texts[0]; i++)
        free(texts[i]);
    return 0;
}
