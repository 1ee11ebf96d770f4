/* The scheme zookeeper://. The URL's path is the chroot, the node below which all locks are
 * kept. */
#include "backend/scheme.h"

const struct pawli_scheme pawli_zookeeper_schemes[] = {
    {
        .name = "zookeeper",
        .form = "zookeeper://[user:password@]host[:port],...[/chroot]",
        .port = 2181,
        .parse_location = pawli_url_parse_hosts_and_path,
    },
    { 0 },
};
