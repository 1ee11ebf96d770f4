/* The list of rights. docs/protocol.md, "Rights", has the same list; a test compares them. */
#include "common/permissions.h"

#include "output/i18n.h"

const char *const loss_text[N_LOSSES] = {
    [LOSS_ALL] = N_("nothing works"),
    [LOSS_WAITING] = N_("nobody can wait for a lock"),
    [LOSS_WAKING] = N_("waiters ask again and again"),
    [LOSS_SHOW] = N_("pawl show and pawl ls fail"),
    [LOSS_FOREIGN] = N_("locks of other clients are not shown"),
    [LOSS_DATABASE] = N_("only database 0 can be used"),
    [LOSS_SIGHT] = N_("less can be seen of the server; locks work"),
};

/* Probes are tried in this order, on one key: a string that expires at once, or nothing. */
const struct right rights[] = {
    { "+eval", "EVAL return%201 0", LOSS_ALL },
    { "+evalsha", "EVALSHA 0000000000000000000000000000000000000000 0", LOSS_ALL },
    { "+time", "TIME", LOSS_ALL },
    { "+client|setname", "CLIENT SETNAME pawl-doctor", LOSS_SIGHT },
    { "+role", "ROLE", LOSS_SIGHT },
    { "+info", "INFO server", LOSS_SIGHT },
    { "+select", NULL, LOSS_DATABASE },
    { "+ping", "PING", LOSS_WAKING },
    { "+subscribe", "SUBSCRIBE %spawl:i:doctor", LOSS_WAKING },
    { "+publish", "PUBLISH %spawl:i:doctor x", LOSS_WAKING },
    { "+pubsub|numsub", "PUBSUB NUMSUB %spawl:i:doctor", LOSS_SIGHT },
    { "+exists", "EXISTS %s", LOSS_ALL },
    { "+type", "TYPE %s", LOSS_ALL },
    { "+set", "SET %s x PX 1000", LOSS_ALL },
    /* On a string: what is permitted answers WRONGTYPE, and writes nothing. */
    { "+hset", "HSET %s x 1", LOSS_ALL },
    { "+zadd", "ZADD %s 1 x", LOSS_WAITING },
    { "+getset", "GETSET %s x", LOSS_ALL },
    { "+pexpire", "PEXPIRE %s 1000", LOSS_ALL },
    { "+del", "DEL %s", LOSS_ALL },
    { "+pttl", "PTTL %s", LOSS_ALL },
    { "+getrange", "GETRANGE %s 0 1", LOSS_FOREIGN },
    { "+hmget", "HMGET %s x", LOSS_ALL },
    { "+hgetall", "HGETALL %s", LOSS_ALL },
    { "+hlen", "HLEN %s", LOSS_SHOW },
    { "+hscan", "HSCAN %s 0", LOSS_SHOW },
    { "+hdel", "HDEL %s x", LOSS_ALL },
    { "+zscore", "ZSCORE %s x", LOSS_ALL },
    { "+zcount", "ZCOUNT %s 0 1", LOSS_ALL },
    { "+zrange", "ZRANGE %s 0 1", LOSS_ALL },
    { "+zrevrangebyscore", "ZREVRANGEBYSCORE %s 1 0", LOSS_ALL },
    { "+zrem", "ZREM %s x", LOSS_ALL },
    { "+zremrangebyscore", "ZREMRANGEBYSCORE %s 0 1", LOSS_ALL },
};

const size_t n_rights = sizeof rights / sizeof rights[0];
