/* Fuzzes the ZooKeeper layout. The input is used as a lock name, a node name, a chroot and a value.
 */
#include "backend/ordered/record.h"
#include "backend/zookeeper/layout.h"
#include "fuzz.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    struct fuzz_input in = { data, len };
    char *text = fuzz_text(&in, '\0');
    char node[PAWLI_ZK_NAME_SIZE], name[PAWL_NAME_MAX + 1], root[PAWLI_ZK_ROOT_SIZE];
    int64_t offset = pawli_parse_token_offset((const char *)data, (int)len);
    struct pawli_entry entry;

    FUZZ_CHECK(offset == -1 || offset == strtoll(text, NULL, 10));
    FUZZ_CHECK(pawli_zk_unescape(name, text) <= strlen(text));
    if (pawli_zk_parse_contender(text, &entry))
        FUZZ_CHECK(entry.version >= -1 && entry.version < INT32_MAX);
    if (pawli_zk_parse_root(text, root))
        FUZZ_CHECK(strstr(root, "//") == NULL && strstr(root, "/../") == NULL);
    if (len > 0 && len <= PAWL_NAME_MAX) {
        pawli_zk_escape(node, (const char *)data, len);
        FUZZ_CHECK(strchr(node, '/') == NULL && strcmp(node, ".") != 0 && strcmp(node, "..") != 0);
        FUZZ_CHECK(pawli_zk_unescape(name, node) == len && memcmp(name, data, len) == 0);
    }
    free(text);
    return 0;
}
