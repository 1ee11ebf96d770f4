/* See errors.h. */
#include "backend/redis/conn/errors.h"

#include <stdbool.h>
#include <string.h>

#include <pawl.h>

struct row {
    const char *prefix;
    int result;
    enum pawli_redis_error_kind kind;
};

static const struct row rows[] = {
    { "NOSCRIPT", PAWL_ESERVER, PAWLI_ERROR_NOSCRIPT },
    { "BUSY ", PAWL_ENOTREADY, PAWLI_ERROR_BUSY },
    { "LOADING", PAWL_ENOTREADY, PAWLI_ERROR_BUSY },
    { "OOM", PAWL_ENOSPACE, PAWLI_ERROR_OTHER },
    { "MISCONF", PAWL_EREADONLY, PAWLI_ERROR_OTHER },
    { "READONLY", PAWL_EREADONLY, PAWLI_ERROR_REPLICA },
    { "NOREPLICAS", PAWL_EREADONLY, PAWLI_ERROR_OTHER },
    { "MOVED", PAWL_ENOTREADY, PAWLI_ERROR_MOVED },
    { "ASK ", PAWL_ENOTREADY, PAWLI_ERROR_ASK },
    { "TRYAGAIN", PAWL_ENOTREADY, PAWLI_ERROR_TRYAGAIN },
    { "CLUSTERDOWN", PAWL_ENOTREADY, PAWLI_ERROR_CLUSTERDOWN },
    { "MASTERDOWN", PAWL_ENOTREADY, PAWLI_ERROR_REPLICA },
    { "CROSSSLOT", PAWL_ESERVER, PAWLI_ERROR_CROSSSLOT },
    { "ERR CROSSSLOT", PAWL_ESERVER, PAWLI_ERROR_CROSSSLOT },
    { "WRONGPASS", PAWL_EAUTH, PAWLI_ERROR_OTHER },
    { "ERR invalid password", PAWL_EAUTH, PAWLI_ERROR_OTHER },
    { "ERR Client sent AUTH", PAWL_EAUTH, PAWLI_ERROR_OTHER },
    { "ERR AUTH <password> called without any password", PAWL_EAUTH, PAWLI_ERROR_OTHER },
    { "NOAUTH", PAWL_EAUTH, PAWLI_ERROR_NOAUTH },
    { "NOPERM", PAWL_ENOPERM, PAWLI_ERROR_OTHER },
    { "DENIED", PAWL_ENOPERM, PAWLI_ERROR_OTHER }, /* protected mode */
    { "ERR unknown command 'EVAL", PAWL_ENOPERM, PAWLI_ERROR_OTHER },
    { "ERR unknown command `EVAL", PAWL_ENOPERM, PAWLI_ERROR_OTHER },
    { "ERR unknown command 'SCRIPT", PAWL_ENOPERM, PAWLI_ERROR_OTHER },
    { "ERR command 'EVAL", PAWL_ENOPERM, PAWLI_ERROR_OTHER },
    { "ERR bad lua script", PAWL_ENOPERM, PAWLI_ERROR_OTHER }, /* Alibaba Cloud's cluster proxy */
    { "WRONGTYPE", PAWL_EWRONGTYPE, PAWLI_ERROR_OTHER },
    /* An error caught inside a script has no prefix on 6.0. */
    { "The user executing the script can't", PAWL_ENOPERM, PAWLI_ERROR_OTHER },
    { "ERR The user executing the script can't", PAWL_ENOPERM, PAWLI_ERROR_OTHER },
    { "ERR ACL failure in script", PAWL_ENOPERM, PAWLI_ERROR_OTHER },
};

static bool starts_with(const char *text, size_t len, const char *prefix)
{
    size_t n = strlen(prefix);

    return len >= n && memcmp(text, prefix, n) == 0;
}

static bool contains(const char *text, size_t len, const char *part)
{
    for (size_t i = 0; i + strlen(part) <= len; i++)
        if (memcmp(text + i, part, strlen(part)) == 0)
            return true;
    return false;
}

/* Before 7.0, a caught error looks like "@user_script: 12: -READONLY ...". */
static void skip_script_location(const char **text, size_t *len)
{
    static const char name[] = "@user_script: ";
    const char *end = *text + *len;
    const char *at = *text;

    if (starts_with(*text, *len, name)) {
        at += sizeof name - 1;
        while (at < end && *at >= '0' && *at <= '9')
            at++;
        if (end - at < 2 || at[0] != ':' || at[1] != ' ')
            return;
        at += 2;
    }
    if (at < end && *at == '-')
        at++;
    *text = at;
    *len = (size_t)(end - at);
}

static struct row classify(const char *text, size_t len)
{
    struct row unlisted = { "", PAWL_ESERVER, PAWLI_ERROR_OTHER };

    skip_script_location(&text, &len);
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++)
        if (starts_with(text, len, rows[i].prefix))
            return rows[i];
    /* A command is renamed or barred from scripts. The rest of the text varies by version. */
    if (contains(text, len, " command called from ") ||
        contains(text, len, "not allowed from script"))
        unlisted.result = PAWL_ENOPERM;
    return unlisted;
}

int pawli_redis_caught_error(const char *text, size_t len)
{
    return classify(text, len).result;
}

/* 7.0 and later: "... script: <sha>, on @user_script:12."; before: "Error running script (call to
 * f_<sha>): @user_script:12: ...". Errors of EVAL itself have neither form. */
static bool raised_inside(const char *text, size_t len)
{
    return contains(text, len, " script: ") || contains(text, len, "@user_script") ||
           starts_with(text, len, "ERR Error running script") ||
           starts_with(text, len, "ERR The user executing the script can't") ||
           starts_with(text, len, "ERR ACL failure in script") ||
           starts_with(text, len, "UNKILLABLE") ||
           starts_with(text, len, "ERR Error compiling script");
}

/* Envoy or twemproxy forwarded the request and got no reply. */
static bool is_proxy_failure(const char *text, size_t len)
{
    return starts_with(text, len, "upstream ") || starts_with(text, len, "ERR Connection ");
}

int pawli_redis_error(const char *text, size_t len)
{
    if (raised_inside(text, len))
        return PAWL_EPARTIAL;
    if (is_proxy_failure(text, len))
        return PAWL_EINDETERMINATE;
    return pawli_redis_caught_error(text, len);
}

const char *pawli_redis_error_hint(const char *text, size_t len)
{

    /* The scripts check the type of the lock key, so this error is about an auxiliary key. */
    return starts_with(text, len, "WRONGTYPE")
               ? " (an internal pawl:* key has the wrong type: delete it)"
               : "";
}

enum pawli_redis_error_kind pawli_redis_error_kind(const char *text, size_t len)
{
    if (contains(text, len, "READONLY You can't write"))
        return PAWLI_ERROR_REPLICA;
    return classify(text, len).kind;
}
