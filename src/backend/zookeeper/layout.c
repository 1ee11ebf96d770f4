/* Converts between lock names or queue entries and ZooKeeper's node names. See layout.h. */
#include "backend/zookeeper/layout.h"

#include <ctype.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <pawl.h>

#include "backend/admin.h"
#include "backend/ordered/recipe.h"
#include "platform/libc.h"
#include "util/random.h"

#define SEQUENCE_WIDTH 10

/* Returns whether a Unicode code point needs no escaping in a node name. The ranges are from the
 * ZooKeeper Programmer's Guide, "The ZooKeeper Data Model". */
static bool is_allowed(uint32_t point)
{
    return (point >= 0x20 && point < 0x7f && point != '/' && point != '%') ||
           (point >= 0xa0 && point < 0xd800) || (point >= 0xf900 && point < 0xfff0);
}

static bool is_reserved(const char *name, size_t len)
{
    return (len <= 2 && memcmp(name, "..", len) == 0) ||
           (len == strlen("zookeeper") && memcmp(name, "zookeeper", len) == 0);
}

void pawli_zk_escape(char node[PAWLI_ZK_NAME_SIZE], const char *name, size_t len)
{
    for (size_t i = 0; i < len;) {
        uint32_t point;
        size_t size = pawli_utf8_read(name + i, len - i, &point);

        if (size == 0 || !is_allowed(point) || (i == 0 && is_reserved(name, len))) {
            node += snprintf(node, 4, "%%%02X", (unsigned char)name[i++]);
        } else {
            node = mempcpy(node, name + i, size);
            i += size;
        }
    }
    *node = '\0';
}

size_t pawli_zk_unescape(char name[PAWL_NAME_MAX + 1], const char *node)
{
    char canonical[PAWLI_ZK_NAME_SIZE];
    size_t len = 0;

    for (const char *at = node; *at != '\0' && len < PAWL_NAME_MAX; len++) {
        if (at[0] == '%' && isxdigit((unsigned char)at[1]) && isxdigit((unsigned char)at[2])) {
            name[len] = (char)strtol((char[]){ at[1], at[2], '\0' }, NULL, 16);
            at += 3;
        } else {
            name[len] = *at++;
        }
    }
    name[len] = '\0';
    pawli_zk_escape(canonical, name, len);
    return strcmp(canonical, node) == 0 ? len : 0;
}

bool pawli_zk_parse_root(const char *path, char root[PAWLI_ZK_ROOT_SIZE])
{
    if (strlen(path) + 1 >= PAWLI_ZK_ROOT_SIZE)
        return false;
    while (*path != '\0') {
        char escaped[PAWLI_ZK_NAME_SIZE];
        size_t len = strcspn(path, "/");

        pawli_zk_escape(escaped, path, len);
        if (len == 0 || strlen(escaped) != len)
            return false;
        *root++ = '/';
        root = mempcpy(root, path, len);
        path += len + (path[len] == '/');
    }
    *root = '\0';
    return true;
}

static void parse_mode(const char *node, struct pawli_entry *entry)
{
    const char *dash = strncmp(node, "_c_", 3) == 0 ? strchr(node, '-') : NULL;
    long limit = dash != NULL && strncmp(dash, "-limit", 6) == 0 ? strtol(dash + 6, NULL, 10) : 0;

    entry->limit = limit >= 1 && limit <= PAWL_LIMIT_MAX ? (int)limit : 0;
    entry->mode = entry->limit > 0 ? PAWL_MODE_SEMAPHORE : PAWL_MODE_EXCLUSIVE;
    if (dash != NULL && strncmp(dash, "-shared-", 8) == 0)
        entry->mode = PAWL_MODE_SHARED;
}

bool pawli_zk_parse_contender(const char *node, struct pawli_entry *entry)
{
    size_t len = strlen(node);
    const char *number = len < SEQUENCE_WIDTH ? "" : node + len - SEQUENCE_WIDTH;

    if (strspn(number, "-0123456789") == 0 ||
        strspn(number + 1, "0123456789") != SEQUENCE_WIDTH - 1)
        return false;
    /* Trust only a sequence number that begins with 0. After an overflow the number is negative,
     * and the minus sign before ten digits cannot be distinguished from the '-' that ends the
     * name. */
    entry->version = number[0] == '0' ? strtol(number, NULL, 10) : -1;
    parse_mode(node, entry);
    /* Recognize the nodes of other libraries: Curator's id is a UUID with dashes, and kazoo's names
     * do not begin with "_c_". */
    if (strncmp(node, "_c_", 3) != 0 || strcspn(node + 3, "-") != PAWLI_ID_LEN)
        entry->foreign_detail = pawli_foreign_detail(true);
    return true;
}

void pawli_zk_format_contender(char *node, size_t size, const char *id, enum pawl_mode mode,
                               int limit)
{
    if (mode == PAWL_MODE_SEMAPHORE)
        (void)snprintf(node, size, "_c_%s-limit%d-lock-", id, limit);
    else
        (void)snprintf(node, size, "_c_%s%s-lock-", id, mode == PAWL_MODE_SHARED ? "-shared" : "");
}
