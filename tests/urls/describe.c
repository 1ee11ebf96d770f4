/* Reads one address per line. Prints what pawl makes of it, or its error, separated by tabs. */
#include <stdio.h>

#include "backend/url.h"
#include "core/options.h"

static const char *or_empty(const char *text)
{
    return text != NULL ? text : "";
}

static void describe(struct pawli_url *url, const struct pawl_client_options *opts, int64_t db)
{
    for (size_t i = 0; i < url->n_endpoints; i++) {
        const struct pawli_endpoint *endpoint = &url->endpoints[i];

        printf(pawli_endpoint_is_unix(endpoint) ? "%s " : "%s:%u ", endpoint->host, endpoint->port);
    }
    printf("\t%s\t%s\t%lld\t%d\t%s\t%s\n", or_empty(opts->username), or_empty(opts->password),
           (long long)db, url->tls, url->path, or_empty(opts->prefix));
}

int main(void)
{
    char line[4096];

    while (fgets(line, sizeof line, stdin) != NULL) {
        struct pawl_client_options opts = { PAWL_SIZE };
        struct pawli_url url;
        int64_t db = 0;

        line[strcspn(line, "\n")] = '\0';
        if (pawli_url_parse(&url, line) < 0 || pawli_url_apply_options(&url, &opts) < 0 ||
            pawli_url_take_int(&url, "db", INT32_MAX, &db) < 0 ||
            pawli_url_check_unused(&url) < 0 || pawli_client_options_resolve(&opts) < 0)
            puts(pawl_error_detail());
        else
            describe(&url, &opts, db);
        pawli_url_destroy(&url);
    }
    return 0;
}
