#include "backend/zookeeper/layout.h"

#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "util/printable.h"

#define SEQUENCE_WIDTH 10
#define OFFSET_MAX (INT64_C(1) << 52)

/* Source: ZooKeeper Programmer's Guide, "The ZooKeeper Data Model". */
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

bool pawli_zk_parse_contender(const char *node, int32_t *sequence)
{
    size_t len = strlen(node);
    const char *number;

    if (len < SEQUENCE_WIDTH)
        return false;
    number = node + len - SEQUENCE_WIDTH;
    if (strspn(number, "-0123456789") == 0 ||
        strspn(number + 1, "0123456789") != SEQUENCE_WIDTH - 1)
        return false;
    /* The minus sign of a number with ten digits cannot be told from the '-' that ends a name. */
    *sequence = number[0] == '0' ? (int32_t)strtol(number, NULL, 10) : -1;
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

enum pawl_mode pawli_zk_contender_mode(const char *node, int *ret_limit)
{
    const char *suffix = strncmp(node, "_c_", 3) == 0 ? strchr(node, '-') : NULL;
    long limit =
        suffix != NULL && strncmp(suffix, "-limit", 6) == 0 ? strtol(suffix + 6, NULL, 10) : 0;

    *ret_limit = limit >= 1 && limit <= PAWL_LIMIT_MAX ? (int)limit : 0;
    if (*ret_limit > 0)
        return PAWL_MODE_SEMAPHORE;
    return suffix != NULL && strncmp(suffix, "-shared-", 8) == 0 ? PAWL_MODE_SHARED
                                                                 : PAWL_MODE_EXCLUSIVE;
}

int64_t pawli_zk_parse_offset(const char *value, int len)
{
    int64_t offset = 0;

    for (int i = 0; i < len; i++) {
        offset = offset * 10 + (value[i] - '0');
        if (!isdigit((unsigned char)value[i]) || offset > OFFSET_MAX)
            return -1;
    }
    return len > 0 ? offset : -1;
}
