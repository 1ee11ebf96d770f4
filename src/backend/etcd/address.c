/* etcd URLs. The path is the root of the keys. */
#include "backend/scheme.h"

const struct pawli_scheme pawli_etcd_schemes[] = {
    {
        .name = "etcd",
        .tls_name = "etcds",
        .form = "etcd[s]://[user:password@]host[:port],...[/path]",
        .port = 2379,
        .parse_location = pawli_url_parse_hosts_and_path,
    },
    { 0 },
};
