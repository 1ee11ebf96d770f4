/* The schemes etcd:// and etcds://. The URL's path becomes the prefix of all keys. */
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
