/* Fuzz: store URLs. The library's reading and that of the command for its raw commands must name
 * the same server, user and database; and no message may repeat a password. */
#include <pawl.h>

#include "../../cli/common/store.h"
#include "backend/registry.h"
#include "backend/url.h"
#include "fuzz.h"

static const char secret[] = "S3CRET"; /* a password of the kept inputs */

static int same(const char *a, const char *b)
{
    return strcmp(a == NULL ? "" : a, b == NULL ? "" : b) == 0;
}

static void check_same(const char *text, const struct pawli_redis_url *url)
{
    struct store_address address;

    FUZZ_CHECK(store_address_parse(text, &address) == 0);
    FUZZ_CHECK(address.tls == url->tls && address.unix_socket == (url->path != NULL));
    FUZZ_CHECK(same(address.host, url->path != NULL ? url->path : url->host));
    FUZZ_CHECK(same(address.user, url->username) && same(address.password, url->password));
    FUZZ_CHECK(address.db == url->db);
    FUZZ_CHECK(url->path != NULL || strtol(address.port, NULL, 10) == url->port);
    store_address_done(&address);
}

/* What stands behind the scheme and before an '@' may be a password: no message repeats it, and in
 * the arguments of the command, which ps shows, it is overwritten. */
static void check_silent(const char *text, const char *detail)
{
    char *shown = strdup(text);
    const char *colon = strstr(text, "://");
    const char *found = strstr(text, secret);
    const char *at = strrchr(text, '@');

    FUZZ_CHECK(shown != NULL);
    options_hide_password(shown);
    colon = colon == NULL ? NULL : strchr(colon + 3, ':');
    if (colon != NULL && found > colon && at != NULL && found < at && strstr(at, secret) == NULL)
        FUZZ_CHECK(strstr(detail, secret) == NULL && strstr(shown, secret) == NULL);
    free(shown);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    struct fuzz_input in = { data, len };
    char *text = fuzz_text(&in, '\0');
    struct pawli_redis_url url;
    char detail[256] = "";
    int rc = PAWL_EURL;

    if (pawli_backend_for(text) == NULL) { /* asked first, by whoever opens a client */
        check_silent(text, "");
        free(text);
        return 0;
    }
    rc = pawli_redis_url_parse(text, &url, detail, sizeof detail);
    FUZZ_CHECK(rc == 0 || rc == PAWL_EURL);
    if (rc == 0) {
        FUZZ_CHECK(detail[0] == '\0');
        FUZZ_CHECK((url.host == NULL) != (url.path == NULL));
        check_same(text, &url);
        pawli_redis_url_destroy(&url);
    } else {
        FUZZ_CHECK(strncmp(detail, "url: ", 5) == 0);
    }
    check_silent(text, detail);
    free(text);
    return 0;
}
