/* pawl acl: print a least-privilege Redis ACL rule. */
#include <getopt.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <jansson.h>

#include <pawl.h>

#include "cmd/commands.h"
#include "common/lock_info.h"
#include "common/options.h"
#include "output/format.h"
#include "output/message.h"

/* The Redis commands that a client needs for locking. A test checks that docs/protocol.md has the
 * same list. */
#define LOCK_COMMANDS                                                                                             \
    "eval evalsha time client|setname role info wait select ping subscribe publish pubsub|numsub "                \
    "exists type set hset zadd get pexpire pexpireat del pttl getrange hget hkeys hmget hgetall hlen hscan hdel " \
    "zscore zcard zcount zrange zrevrangebyscore zrem zremrangebyscore asking cluster|slots "                     \
    "cluster|info cluster|nodes"
/* The extra Redis commands that pawl ls and pawl doctor need. */
#define OPERATOR_COMMANDS " scan config|get slowlog|get"

/* Returns a pattern that matches the literal @prefix followed by @glob. */
static const char *build_pattern(const char *prefix, const char *glob)
{
    char escaped[2 * PAWL_NAME_MAX], *out = escaped;

    for (; *prefix != '\0'; prefix++) {
        if (strchr("*?[]\\", *prefix) != NULL)
            *out++ = '\\';
        *out++ = *prefix;
    }
    return format_text("%.*s%s", (int)(out - escaped), escaped, glob);
}

static void print_rule(const char *user, const char *prefix, bool for_operator)
{
    const char *keys = build_pattern(prefix, "*"), *channels = build_pattern(prefix, "pawl:i:*");
    char *commands = format_text(LOCK_COMMANDS "%s", for_operator ? OPERATOR_COMMANDS : "");

    if (common_options.json) {
        json_t *array = json_array();

        while (commands != NULL)
            (void)json_array_append_new(array, json_string(strsep(&commands, " ")));
        json_print(json_pack("{s:s,s:s,s:s,s:o,s:b}", "user", user, "keys", keys, "channels",
                             channels, "commands", array, "operator", for_operator));
        return;
    }
    (void)printf("ACL SETUSER %s on '>PASSWORD' resetkeys resetchannels -@all %s %s", user,
                 format_shell_word(format_text("~%s", keys)),
                 format_shell_word(format_text("&%s", channels)));
    while (commands != NULL)
        (void)printf(" %s", format_shell_word(format_text("+%s", strsep(&commands, " "))));
    (void)putchar('\n');
}

int command_acl(int argc, char **argv)
{
    const char *user = "pawl", *prefix;
    bool for_operator = false;
    const char *url;
    const struct option_spec specs[] = {
        { "user", OPTION_STRING, .variable = &user },
        { "operator", OPTION_FLAG, .variable = &for_operator },
        { 0 },
    };

    options_parse(argc, argv, specs);
    if (argc > optind)
        exit_usage(_("this command takes no arguments"));
    if (user[0] == '\0' || strpbrk(user, " '\"\\\t\n") != NULL)
        exit_usage(_("--user '%s': expected a name without whitespace, quotes or backslashes"),
                   user);
    options_load_defaults();
    url = format_url(common_options.url);
    if (common_options.url != NULL && !store_is_redis())
        exit_usage(_("this command prints Redis ACL rules, but the store is %s"), url);
    prefix = prefix_in_effect();
    if (strlen(prefix) >= PAWL_NAME_MAX)
        exit_usage("--prefix: %s", result_text(PAWL_ENAME));
    print_rule(user, prefix, for_operator);
    return EXIT_OK;
}
