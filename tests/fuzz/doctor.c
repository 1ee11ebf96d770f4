/* Fuzz: what pawl doctor makes of a server's answers: INFO, CONFIG, SLOWLOG, TIME and refusals by
 * ACL. Any of them may come in any form. Input: the text of INFO up to a NUL, then the replies. */
#include <hiredis/hiredis.h>

#include "../../cli/doctor/doctor.h"
#include "../../cli/output/printable.h"
#include "../../cli/common/scan.h"
#include "fuzz.h"

struct store {
    redisReader *reader;
};

/* ---- in place of cli/common/store.c: the next reply, whatever was asked ---- */

static redisReply *next(struct store *s)
{
    void *reply = NULL;

    return redisReaderGetReply(s->reader, &reply) == REDIS_OK ? reply : NULL;
}

redisReply *store_command(struct store *s, const char *fmt, ...)
{
    (void)fmt;
    return next(s);
}

redisReply *store_argv(struct store *s, int argc, const char **argv, const size_t *lens)
{
    for (int i = 0; i < argc; i++)
        FUZZ_CHECK(strlen(argv[i]) == lens[i]);
    return next(s);
}

redisReply *store_receive(struct store *s)
{
    return next(s);
}

int store_send(struct store *s, const char *fmt, ...)
{
    (void)s;
    (void)fmt;
    return 0;
}

int store_open(const struct options *o, struct store **ret_store, char *why, size_t why_len)
{
    (void)o;
    (void)ret_store;
    (void)snprintf(why, why_len, "not here");
    return PAWL_ECONNECT;
}

void store_close(struct store *s)
{
    (void)s;
}

/* ---- the target ---- */

/* Each finding is complete, and a terminal can show it. */
static void check_findings(const struct doctor *d)
{
    const json_t *one;
    size_t i;

    FUZZ_CHECK(json_array_size(d->findings) > 0);
    json_array_foreach(d->findings, i, one)
    {
        const char *seen = json_string_value(json_object_get(one, "seen"));

        FUZZ_CHECK(seen != NULL);
        FUZZ_CHECK(is_printable(seen, strlen(seen)));
    }
}

static void look(struct doctor *d)
{
    struct scan all = { .strings = true };
    char why[256] = "";

    doctor_server(d);
    doctor_speed(d);
    doctor_rights(d);
    check_findings(d);
    (void)scan_keys(&all, d->store, d->opt, "*", why, sizeof why);
    FUZZ_CHECK(is_printable(why, strlen(why)));
    scan_done(&all);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    struct fuzz_input in = { data, len };
    struct options opt = { .url = "redis://example", .json = true, .prefix = "p:" };
    struct store store = { store_reader() };
    struct doctor d = { .opt = &opt, .store = &store, .production = true };

    FUZZ_CHECK(store.reader != NULL);
    d.info = fuzz_text(&in, '\0');
    d.findings = json_array();
    if (in.left > 0)
        (void)redisReaderFeed(store.reader, (const char *)in.at, in.left);
    look(&d);
    json_decref(d.findings);
    free(d.info);
    redisReaderFree(store.reader);
    return 0;
}
