/* Fuzz: the order service's look at requests before evhttp parses them. However the bytes arrive,
 * the verdict is the same; and what is let through has one meaning for every reader: CR LF lines,
 * one length or the body in chunks, no continued line, and a body of just that length.
 * Input: bytes of a connection, several requests in a row. */
#include <strings.h>

#include "../../examples/orders/http_scan.h"
#include "fuzz.h"
#include "unchunk.h"

#define MAX_HEADER 1024
#define MAX_BODY 4096

/* What a proxy before us may have understood: found by words, not by the scanner's way. */
static void check_one_meaning(const char *head, size_t len, size_t body)
{
    char decoded[MAX_BODY];
    size_t n_lengths = 0;
    size_t n_codings = 0;
    size_t n_hosts = 0;
    size_t length = 0;

    for (size_t i = 0; i < len; i++) {
        const char *line = head + i;

        FUZZ_CHECK(head[i] != '\0' && (head[i] == '\n') == (i > 0 && head[i - 1] == '\r'));
        if (i == 0 || head[i - 1] != '\n')
            continue;
        FUZZ_CHECK(*line != ' ' && *line != '\t');
        n_codings += len - i > 18 && strncasecmp(line, "transfer-encoding:", 18) == 0;
        n_hosts += len - i > 5 && strncasecmp(line, "host:", 5) == 0;
        if (len - i > 15 && strncasecmp(line, "content-length:", 15) == 0) {
            n_lengths++;
            for (line += 15; *line == ' ' || *line == '\t'; line++)
                continue;
            FUZZ_CHECK(*line >= '0' && *line <= '9');
            for (length = 0; *line >= '0' && *line <= '9'; line++)
                length = length * 10 + (size_t)(*line - '0');
        }
    }
    FUZZ_CHECK(n_lengths + n_codings <= 1 && n_hosts <= 1);
    if (n_codings > 0)
        FUZZ_CHECK(unchunk(head + len, body, decoded) <= MAX_BODY);
    else
        FUZZ_CHECK(length == body);
}

struct verdict {
    uint64_t hash;
    size_t n_done;
};

/* One request from @in. Returns 0 if no other can follow. */
static int read_one(struct http_scan *scan, struct fuzz_input *in, size_t piece, struct verdict *v)
{
    enum http_scan_answer answer = SCAN_MORE;
    const uint8_t *from = in->at;
    char value[64];

    while (answer == SCAN_MORE && in->left > 0) {
        size_t len = in->left < piece ? in->left : piece;
        size_t used = 0;

        answer = http_scan_feed(scan, (const char *)in->at, len, &used);
        FUZZ_CHECK(used <= len && (used == len || answer != SCAN_MORE));
        in->at += used;
        in->left -= used;
    }
    fuzz_note_int(&v->hash, answer);
    if (answer == SCAN_REFUSED) {
        FUZZ_CHECK(scan->detail[0] != '\0');
        fuzz_note_int(&v->hash, scan->problem);
        fuzz_note_text(&v->hash, scan->detail);
    }
    if (answer != SCAN_DONE)
        return 0;
    v->n_done++;
    fuzz_note_int(&v->hash, in->at - from);
    if (http_scan_header(scan, "X", value, sizeof value) != NULL)
        fuzz_note_text(&v->hash, value);
    check_one_meaning((const char *)from, scan->head_len, (size_t)(in->at - from) - scan->head_len);
    http_scan_reset(scan);
    return 1;
}

static struct verdict read_all(struct fuzz_input in, size_t piece)
{
    struct verdict v = { UINT64_C(0xcbf29ce484222325), 0 };
    struct http_scan scan;

    http_scan_init(&scan, MAX_HEADER, MAX_BODY);
    while (in.left > 0 && read_one(&scan, &in, piece, &v))
        continue;
    http_scan_done(&scan);
    return v;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    struct fuzz_input in = { data, len };
    struct verdict whole = read_all(in, len + 1);

    FUZZ_CHECK(whole.hash == read_all(in, 1).hash && whole.hash == read_all(in, 7).hash);
    return 0;
}
