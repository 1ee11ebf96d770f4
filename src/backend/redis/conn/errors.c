/* Maps the text of an error reply to a result code and an error kind. See errors.h. */
#include "backend/redis/conn/errors.h"

#include <stdbool.h>
#include <stdio.h>
#include <string.h>

#include <pawl.h>

struct known_error {
    const char *prefix;
    int result;
    enum pawli_redis_error_kind kind;
};

static const struct known_error known_errors[] = {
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
    { "ERR no server", PAWL_ENOTREADY, PAWLI_ERROR_OTHER }, /* from the proxy predixy */
    { "WRONGPASS", PAWL_EAUTH, PAWLI_ERROR_OTHER },
    { "ERR invalid password", PAWL_EAUTH, PAWLI_ERROR_OTHER },
    { "ERR Client sent AUTH", PAWL_EAUTH, PAWLI_ERROR_OTHER },
    { "ERR AUTH <password> called without any password", PAWL_EAUTH, PAWLI_ERROR_OTHER },
    { "NOAUTH", PAWL_EAUTH, PAWLI_ERROR_NOAUTH },
    { "NOPERM", PAWL_ENOPERM, PAWLI_ERROR_OTHER },
    { "DENIED", PAWL_ENOPERM, PAWLI_ERROR_OTHER }, /* the server is in protected mode */
    { "ERR unknown command 'EVAL", PAWL_ENOPERM, PAWLI_ERROR_OTHER },
    { "ERR unknown command `EVAL", PAWL_ENOPERM, PAWLI_ERROR_OTHER },
    { "ERR unknown command 'SCRIPT", PAWL_ENOPERM, PAWLI_ERROR_OTHER },
    { "ERR command 'EVAL", PAWL_ENOPERM, PAWLI_ERROR_OTHER },
    /* From Alibaba Cloud's cluster proxy, which rejects scripts that fail its own checks. */
    { "ERR bad lua script", PAWL_ENOPERM, PAWLI_ERROR_OTHER },
    { "ERR DB index is out of range", PAWL_EADDRESS, PAWLI_ERROR_OTHER },
    /* A cluster has only database 0. */
    { "ERR SELECT is not allowed", PAWL_EADDRESS, PAWLI_ERROR_OTHER },
    { "WRONGTYPE", PAWL_EWRONGTYPE, PAWLI_ERROR_OTHER },
    /* ACL errors from inside a script. Redis 6.0 omits "ERR" if the script has caught the error. */
    { "The user executing the script can't", PAWL_ENOPERM, PAWLI_ERROR_OTHER },
    { "ERR The user executing the script can't", PAWL_ENOPERM, PAWLI_ERROR_OTHER },
    { "ERR ACL failure in script", PAWL_ENOPERM, PAWLI_ERROR_OTHER },
};

static bool starts_with(const char *text, const char *prefix)
{
    return strncmp(text, prefix, strlen(prefix)) == 0;
}

/* Returns the error text without the script location that Redis before 7.0 puts in front of a
 * caught error, as in "@user_script: 12: -READONLY ...". */
static const char *skip_script_location(const char *text)
{
    int len = 0;

    (void)sscanf(text, "@user_script: %*[0-9]: %n", &len);
    return text + len + (text[len] == '-');
}

static struct known_error classify(const char *text)
{
    struct known_error unlisted = { "", PAWL_ESERVER, PAWLI_ERROR_OTHER };

    text = skip_script_location(text);
    for (size_t i = 0; i < sizeof known_errors / sizeof known_errors[0]; i++)
        if (starts_with(text, known_errors[i].prefix))
            return known_errors[i];
    /* A script called a command that is renamed or not allowed in scripts. Match only a part of the
     * message, because the rest varies between Redis versions. */
    if (strstr(text, " command called from ") != NULL ||
        strstr(text, "not allowed from script") != NULL)
        unlisted.result = PAWL_ENOPERM;
    /* Each proxy words its CROSSSLOT error differently, so look for the common phrase. */
    if (strstr(text, "same slot") != NULL)
        unlisted.kind = PAWLI_ERROR_CROSSSLOT;
    return unlisted;
}

int pawli_redis_caught_error(const char *text)
{
    return classify(text).result;
}

/* Returns true if the error came from inside a script, rather than from the EVAL command itself.
 * Since Redis 7.0, such an error ends with "script: <sha>, on @user_script:12." Older versions
 * begin it with "Error running script (call to f_<sha>): @user_script:12:". */
static bool was_raised_in_script(const char *text)
{
    return strstr(text, " script: ") != NULL || strstr(text, "@user_script") != NULL ||
           starts_with(text, "ERR Error running script") ||
           starts_with(text, "ERR The user executing the script can't") ||
           starts_with(text, "ERR ACL failure in script") || starts_with(text, "UNKILLABLE") ||
           starts_with(text, "ERR Error compiling script");
}

/* Returns true if a proxy (Envoy, twemproxy or predixy) reports that it got no reply from the
 * server behind it. The server may still have executed the request. */
static bool is_proxy_failure(const char *text)
{
    return starts_with(text, "upstream ") || starts_with(text, "ERR Connection ") ||
           starts_with(text, "ERR server connection");
}

int pawli_redis_error(const char *text)
{
    if (was_raised_in_script(text))
        return PAWL_EPARTIAL;
    if (is_proxy_failure(text))
        return PAWL_EINDETERMINATE;
    return pawli_redis_caught_error(text);
}

const char *pawli_redis_error_hint(const char *text)
{
    if (starts_with(text, "ERR bad lua script"))
        return " (on Alibaba Cloud, set the parameter script_check_enable to 0)";
    if (strstr(text, "recovery_period needs") != NULL)
        return " (if scripts cannot get that, use one server without shards and without "
               "recovery_period; with recovery_period=0, a flush or a failover can give a lock two "
               "holders)";
    /* The scripts check the type of the lock's own key before they use it. So WRONGTYPE can only be
     * about one of pawl's internal keys, such as a wait queue. */
    return starts_with(text, "WRONGTYPE")
               ? " (an internal pawl:* key has the wrong type: delete it)"
               : "";
}

enum pawli_redis_error_kind pawli_redis_error_kind(const char *text)
{
    if (strstr(text, "READONLY You can't write") != NULL)
        return PAWLI_ERROR_REPLICA;
    return classify(text).kind;
}
