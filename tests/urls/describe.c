/* Reads one address per line. Prints what pawl makes of it, or its error, separated by tabs. */
#include <stdio.h>

#include "backend/postgresql/address.h"
#include "backend/scheme.h"
#include "backend/url.h"
#include "core/options.h"

static const char *or_empty(const char *text)
{
    return text != NULL ? text : "";
}

static int describe_redis(struct pawli_url *url, const struct pawl_client_options *opts)
{
    int64_t db = 0;

    if (pawli_url_take_int(url, "db", INT32_MAX, &db) < 0 || pawli_url_check_unused(url) < 0)
        return PAWL_EURL;
    for (size_t i = 0; i < url->n_endpoints; i++) {
        const struct pawli_endpoint *endpoint = &url->endpoints[i];

        printf(pawli_endpoint_is_unix(endpoint) ? "%s " : "%s:%u ", endpoint->host, endpoint->port);
    }
    printf("\t%s\t%s\t%lld\t%d\t%s\t%s\n", or_empty(opts->username), or_empty(opts->password),
           (long long)db, url->tls, url->path, or_empty(opts->prefix));
    return 0;
}

static int describe_postgresql(struct pawli_url *url, const struct pawl_client_options *opts)
{
    /* The client gets these keywords from libpq, which this program may be built without. */
    static const char *const keywords[] = { "application_name", "options", "passfile", NULL };
    struct pawli_pg_address address;
    int rc = pawli_pg_address_init(&address, url, opts);

    for (size_t i = 0; rc == 0 && keywords[i] != NULL; i++)
        rc = pawli_pg_address_pass_on(&address, url, keywords[i]);
    if (rc == 0)
        rc = pawli_url_check_unused(url);
    if (rc == 0) {
        printf("hosts=");
        for (size_t i = 0; i < address.n_endpoints; i++)
            printf("%s:%u ", address.endpoints[i].host, address.endpoints[i].port);
        printf("\tuser=%s\tpassword=%s", or_empty(opts->username), or_empty(opts->password));
        for (size_t i = 0; i < address.n_keywords; i++)
            printf("\t%s=%s", address.keywords[i], address.values[i]);
        printf("\n");
    }
    pawli_pg_address_destroy(&address);
    return rc;
}

static int describe(struct pawli_url *url)
{
    struct pawl_client_options opts = { PAWL_SIZE };

    if (pawli_url_apply_options(url, &opts) < 0 || pawli_client_options_resolve(&opts) < 0)
        return PAWL_EURL;
    return url->scheme == pawli_postgresql_schemes ? describe_postgresql(url, &opts)
                                                   : describe_redis(url, &opts);
}

int main(void)
{
    char line[4096];

    while (fgets(line, sizeof line, stdin) != NULL) {
        struct pawli_url url;

        line[strcspn(line, "\n")] = '\0';
        if (pawli_url_parse(&url, line) < 0 || describe(&url) < 0)
            puts(pawl_error_detail());
        pawli_url_destroy(&url);
    }
    return 0;
}
