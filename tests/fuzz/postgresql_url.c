/* Fuzzes PostgreSQL addresses. Once the parser has read a password, it must appear nowhere else,
 * and removing it must not change the server or the database. */
#include <pawl.h>

#include "backend/postgresql/address.h"
#include "backend/scheme.h"
#include "backend/url.h"
#include "core/result.h"
#include "fuzz.h"
#include "util/text.h"

static const char secret[] = "S3CRET"; /* the password in the corpus */

/* Modifies @text. An escape, or a space inside a name, could hide a second copy of the secret. */
static bool has_secret_only_as_password(const struct pawli_url *url, char *text)
{
    const char *found = strstr(pawli_text_replace(text, PAWLI_SPACES, '\0'), secret);

    return url->password != NULL && strstr(url->password, secret) != NULL && found != NULL &&
           strstr(found + 1, secret) == NULL && strchr(text, '%') == NULL;
}

static void check_same_store(const struct pawli_url *url, const char *text)
{
    struct pawli_url other;

    /* An address that is refused now harms nobody. One that means another store would. */
    if (pawli_url_parse(&other, text) == 0 && other.scheme == url->scheme) {
        FUZZ_CHECK(other.n_endpoints == url->n_endpoints && strcmp(other.path, url->path) == 0);
        for (size_t i = 0; i < url->n_endpoints; i++)
            FUZZ_CHECK(pawli_endpoint_equal(&other.endpoints[i], &url->endpoints[i]));
    }
    pawli_url_destroy(&other);
}

static void check_address(struct pawli_url *url, char *text)
{
    struct pawl_client_options opts = { PAWL_SIZE };
    struct pawli_pg_address address = { 0 };
    char redacted[256], *removed = malloc(strlen(text) + 1);
    bool is_valid;

    FUZZ_CHECK(removed != NULL && url->n_endpoints > 0);
    for (size_t i = 0; i < url->n_endpoints; i++)
        FUZZ_CHECK(url->endpoints[i].host[0] != '\0' && url->endpoints[i].port != 0);
    pawli_url_format(url, redacted, sizeof redacted);
    pawli_url_remove_passwords(url, removed, strlen(text) + 1);
    is_valid = pawli_url_apply_options(url, &opts) == 0 &&
               pawli_pg_address_init(&address, url, &opts) == 0 && pawli_url_check_unused(url) == 0;
    FUZZ_CHECK(is_valid == (pawl_error_detail()[0] == '\0'));
    if (has_secret_only_as_password(url, text))
        FUZZ_CHECK(strstr(pawl_error_detail(), secret) == NULL &&
                   strstr(redacted, secret) == NULL && strstr(removed, secret) == NULL);
    check_same_store(url, removed);
    pawli_pg_address_destroy(&address);
    free(removed);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    struct fuzz_input in = { data, len };
    char *text = fuzz_text(&in, '\0');
    struct pawli_url url;

    pawli_set_detail("%s", "");
    if (pawli_url_parse(&url, text) == 0 && url.scheme == pawli_postgresql_schemes)
        check_address(&url, text);
    pawli_url_destroy(&url);
    free(text);
    return 0;
}
