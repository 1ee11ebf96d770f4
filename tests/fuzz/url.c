/* Fuzzes the URL parser. Neither an error nor the redacted form may contain a password. */
#include "backend/scheme.h"
#include "backend/url.h"
#include "fuzz.h"

static const char secret[] = "S3CRET"; /* the password in the corpus */

/* Tests whether the secret occurs only where "scheme://user:password@" has the password. */
static bool has_password(const char *text)
{
    const char *scheme_end = strstr(text, "://");
    const char *colon = scheme_end == NULL ? NULL : strchr(scheme_end + 3, ':');
    const char *found = strstr(text, secret);
    const char *at = strrchr(text, '@');

    return colon != NULL && found != NULL && at != NULL && found > colon && found < at &&
           strstr(at, secret) == NULL;
}

/* Tests whether the secret occurs once, as the password option of a connection string. */
static bool has_password_option(const char *text)
{
    static const char option[] = ",password=";
    const char *found = strstr(text, secret);
    size_t len = strlen(option);

    return found != NULL && strstr(found + 1, secret) == NULL && (size_t)(found - text) >= len &&
           strncmp(found - len, option, len) == 0;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    struct pawl_client_options opts = { PAWL_SIZE };
    struct fuzz_input in = { data, len };
    char *text = fuzz_text(&in, '\0');
    struct pawli_url url;
    char redacted[256] = "", removed[256] = "";
    int rc;

    pawli_set_detail("%s", "");
    rc = pawli_url_parse(&url, text);
    if (rc == 0) {
        FUZZ_CHECK(url.scheme->port == 0 ||
                   (url.n_endpoints > 0 && url.endpoints[0].host[0] != '\0'));
        pawli_url_format(&url, redacted, sizeof redacted);
        pawli_url_remove_passwords(&url, removed, sizeof removed);
        FUZZ_CHECK(strlen(removed) <= strlen(text));
        rc = pawli_url_apply_options(&url, &opts);
    }
    if (rc == 0)
        rc = pawli_url_check_unused(&url);
    FUZZ_CHECK(rc == (pawl_error_detail()[0] == '\0' ? 0 : PAWL_EURL));
    if (has_password(text)) {
        /* In "host,prefix=a://b:c@d", the text that looks like a URL is a parameter's value.
         * It ends at the next comma, and an error may name an unknown parameter after that. */
        const char *start = strstr(text, "://");
        bool is_value = text + strcspn(text, "=") < start;
        bool is_later_item = is_value && start + strcspn(start, ",") < strstr(text, secret);

        FUZZ_CHECK(is_later_item || strstr(pawl_error_detail(), secret) == NULL);
        FUZZ_CHECK(is_value || strstr(redacted, secret) == NULL);
    }
    if (has_password_option(text))
        FUZZ_CHECK(strstr(pawl_error_detail(), secret) == NULL &&
                   strstr(redacted, secret) == NULL && strstr(removed, secret) == NULL);
    pawli_url_destroy(&url);
    free(text);
    return 0;
}
