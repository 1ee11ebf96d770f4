/* pawl acl: the least-privilege ACL line. */
#include <stdio.h>
#include <string.h>

#include "cmd/commands.h"
#include "output/exit_codes.h"
#include "output/lock_info.h"
#include "output/message.h"
#include "common/permissions.h"
#include "output/i18n.h"

enum { OPT_USER = OPT_OWN, OPT_OPERATOR };

/* What ls, watch and doctor need on top. */
static const char *const operator_rights[] = { "+scan", "+object|encoding", "+config|get",
                                               "+slowlog|get" };
#define N_OPERATOR_RIGHTS (sizeof operator_rights / sizeof operator_rights[0])

#define REDISSON_CHANNELS "redisson_lock__channel:*"
/* Who cannot leave them again is counted as one of Redisson's waiters after each wait, and holds up
 * every release. */
#define REDISSON_RIGHT "+unsubscribe"

#define PATTERN_TEXT (2 * PAWL_KEY_MAX + 32)

/* What begins with @prefix, taken literally, and goes on as @rest says. Cut short it would allow
 * more; so a prefix that leaves no room for a name is refused before. */
static const char *pattern(const char *prefix, const char *rest, char *buf, size_t len)
{
    size_t n = 0;

    for (; *prefix != '\0'; prefix++) {
        if (strchr("*?[]\\", *prefix) != NULL)
            buf[n++] = '\\';
        buf[n++] = *prefix;
    }
    (void)snprintf(buf + n, len - n, "%s", rest);
    return buf;
}

/* A blank or a quote in the prefix would end the word for redis-cli. */
static void put_quoted(char kind, const char *text)
{
    (void)printf(" '%c", kind);
    for (; *text != '\0'; text++) {
        if (*text == '\'')
            (void)fputs("'\\''", stdout);
        else
            (void)putchar(*text);
    }
    (void)putchar('\'');
}

/* '|' would be a pipe for a shell; redis-cli takes the quotes as well. */
static void put_right(const char *right)
{
    (void)printf(strchr(right, '|') == NULL ? " %s" : " '%s'", right);
}

static void print(const struct options *o, const char *user, const char *prefix, bool operator_too)
{
    char text[PATTERN_TEXT];

    (void)printf("ACL SETUSER %s on '>PASSWORD' resetkeys resetchannels -@all", user);
    put_quoted('~', pattern(prefix, "*", text, sizeof text));
    put_quoted('&', pattern(prefix, "pawl:i:*", text, sizeof text));
    if (o->redisson)
        (void)fputs(" '&" REDISSON_CHANNELS "'", stdout);
    for (size_t i = 0; i < n_rights; i++)
        put_right(rights[i].acl);
    if (o->redisson)
        put_right(REDISSON_RIGHT);
    for (size_t i = 0; operator_too && i < N_OPERATOR_RIGHTS; i++)
        put_right(operator_rights[i]);
    (void)putchar('\n');
}

static json_t *as_json(const struct options *opt, const char *user, const char *prefix,
                       bool operator_too)
{
    json_t *o = json_object();
    json_t *list = json_array();
    char text[PATTERN_TEXT];

    for (size_t i = 0; i < n_rights; i++)
        (void)json_array_append_new(list, json_string(rights[i].acl + 1));
    if (opt->redisson)
        (void)json_array_append_new(list, json_string(&REDISSON_RIGHT[1]));
    for (size_t i = 0; operator_too && i < N_OPERATOR_RIGHTS; i++)
        (void)json_array_append_new(list, json_string(operator_rights[i] + 1));
    (void)json_object_set_new(o, "user", json_string(user));
    (void)json_object_set_new(o, "keys", json_string(pattern(prefix, "*", text, sizeof text)));
    (void)json_object_set_new(o, "channels",
                              json_string(pattern(prefix, "pawl:i:*", text, sizeof text)));
    if (opt->redisson)
        (void)json_object_set_new(o, "redisson_channels", json_string(REDISSON_CHANNELS));
    (void)json_object_set_new(o, "commands", list);
    (void)json_object_set_new(o, "operator", json_boolean(operator_too));
    return o;
}

struct acl {
    const char *user;
    bool operator_too;
};

static int take_option(void *acl, int code, char *value)
{
    struct acl *a = acl;

    if (code == OPT_USER)
        a->user = value;
    else
        a->operator_too = true;
    return 0;
}

int command_acl(struct options *opt, int argc, char **argv)
{
    /* clang-format off */
    static const struct option longs[] = {
        COMMON_LONG,
        { "user", required_argument, NULL, OPT_USER },
        { "operator", no_argument, NULL, OPT_OPERATOR },
        { NULL, 0, NULL, 0 }
    };
    /* clang-format on */
    struct acl a = { .user = "pawl" };
    const char *prefix;
    int rc = options_parse(opt, argc, argv, longs, take_option, &a);

    if (rc != OPTIONS_DONE)
        return rc;
    if (argc > optind || a.user[strcspn(a.user, " '\"\\\t\n")] != '\0' || a.user[0] == '\0')
        return usage_error("acl", _("only options; a user's name has no blanks and quotes"));
    rc = options_load_defaults(opt);
    if (rc != 0)
        return rc;
    prefix = opt->prefix == NULL ? "" : opt->prefix;
    if (strlen(prefix) >= PAWL_KEY_MAX)
        return usage_error("acl", "--prefix: %s", result_text(PAWL_EKEY));
    if (opt->json)
        (void)json_print(as_json(opt, a.user, prefix, a.operator_too), 0);
    else
        print(opt, a.user, prefix, a.operator_too);
    return flush_output(EXIT_OK);
}
