/* Each row of the table of error texts, in the forms of Redis 6.0 to 8.0. */
#include "unit.h"

#include <pawl.h>

#include "backend/redis/conn/errors.h"

struct row {
    const char *text;
    int result;
};

static void check(const struct row *rows, size_t n, int (*judge)(const char *text))
{
    for (size_t i = 0; i < n; i++) {
        int result = judge(rows[i].text);

        if (result != rows[i].result)
            fail_msg("%s: %s, not %s", rows[i].text, pawl_result_name(result),
                     pawl_result_name(rows[i].result));
    }
}

static void replies_at_top_level(void **state)
{
    static const struct row rows[] = {
        { "BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.",
          PAWL_ENOTREADY },
        { "LOADING Redis is loading the dataset in memory", PAWL_ENOTREADY },
        { "OOM command not allowed when used memory > 'maxmemory'.", PAWL_ENOSPACE },
        { "MISCONF Redis is configured to save RDB snapshots, but", PAWL_EREADONLY },
        { "READONLY You can't write against a read only replica.", PAWL_EREADONLY },
        { "NOREPLICAS Not enough good replicas to write.", PAWL_EREADONLY },
        { "MOVED 3999 127.0.0.1:6381", PAWL_ENOTREADY },
        { "ASK 3999 127.0.0.1:6381", PAWL_ENOTREADY },
        { "TRYAGAIN Multiple keys request during rehashing of slot", PAWL_ENOTREADY },
        { "CLUSTERDOWN The cluster is down", PAWL_ENOTREADY },
        { "MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.",
          PAWL_ENOTREADY },
        { "WRONGPASS invalid username-password pair or user is disabled.", PAWL_EAUTH },
        { "ERR invalid password", PAWL_EAUTH },
        { "ERR AUTH <password> called without any password configured for the default user. Are "
          "you sure your configuration is correct?",
          PAWL_EAUTH },
        { "NOAUTH Authentication required.", PAWL_EAUTH },
        { "NOPERM this user has no permissions to run the 'evalsha' command", PAWL_ENOPERM },
        { "NOPERM User weak has no permissions to access one of the keys used as arguments",
          PAWL_ENOPERM },
        { "DENIED Redis is running in protected mode because", PAWL_ENOPERM },
        { "ERR unknown command 'EVALSHA', with args beginning with: ", PAWL_ENOPERM },
        { "ERR unknown command `EVALSHA`, with args beginning with: ", PAWL_ENOPERM },
        { "NOSCRIPT No matching script. Please use EVAL.", PAWL_ESERVER },
        { "ERR something new", PAWL_ESERVER },
        { "", PAWL_ESERVER },
    };

    (void)state;
    check(rows, N_OF(rows), pawli_redis_error);
}

/* The proxy forwarded the request and does not know the outcome. */
static void proxy_failures_are_indeterminate(void **state)
{
    static const struct row rows[] = {
        { "upstream failure", PAWL_EINDETERMINATE },
        { "upstream protocol error", PAWL_EINDETERMINATE },
        { "ERR Connection timed out", PAWL_EINDETERMINATE },
        { "ERR Connection reset by peer", PAWL_EINDETERMINATE },
    };

    (void)state;
    check(rows, N_OF(rows), pawli_redis_error);
}

static void script_errors_are_indeterminate(void **state)
{
    static const struct row rows[] = {
        { "OOM command not allowed when used memory > 'maxmemory'. script: 0123456789, on "
          "@user_script:12.",
          PAWL_EPARTIAL },
        { "WRONGTYPE Operation against a key holding the wrong kind of value script: "
          "8f3e2a, on @user_script:1.",
          PAWL_EPARTIAL },
        { "READONLY You can't write against a read only replica. script: 8f3e2a, on "
          "@user_script:1.",
          PAWL_EPARTIAL },
        { "ERR The user executing the script can't run this command or subcommand script: 8f3e",
          PAWL_EPARTIAL },
        { "ERR The user executing the script can't access at least one of the keys mentioned in "
          "the command arguments",
          PAWL_EPARTIAL },
        { "ERR Error running script (call to f_8f3e2a): @user_script:1: WRONGTYPE Operation",
          PAWL_EPARTIAL },
        { "ERR user_script:3: Script attempted to access nonexistent global variable 'x' script: "
          "8f3e2a, on @user_script:3.",
          PAWL_EPARTIAL },
    };

    (void)state;
    check(rows, N_OF(rows), pawli_redis_error);
}

static void caught_errors_are_classified_by_prefix(void **state)
{
    static const struct row rows[] = {
        { "OOM command not allowed when used memory > 'maxmemory'.", PAWL_ENOSPACE },
        { "-OOM command not allowed when used memory > 'maxmemory'.\r\n", PAWL_ENOSPACE },
        { "ERR Unknown Redis command called from script", PAWL_ENOPERM },
        { "ERR Unknown command called from script", PAWL_ENOPERM },
        { "@user_script: 9: Unknown Redis command called from Lua script", PAWL_ENOPERM },
        { "ERR The user executing the script can't run this command or subcommand", PAWL_ENOPERM },
        { "The user executing the script can't run this command or subcommand", PAWL_ENOPERM },
        { "READONLY You can't write against a read only replica.", PAWL_EREADONLY },
        { "WRONGTYPE Operation against a key", PAWL_EWRONGTYPE },
        { "@user_script: 280: -READONLY You can't write against a read only replica.\r\n",
          PAWL_EREADONLY }, /* 6.2 */
        { "@user_script: 29: -OOM command not allowed when used memory > 'maxmemory'.",
          PAWL_ENOSPACE },
        { "@user_script: -READONLY", PAWL_ESERVER },
        { "@user_script: 7", PAWL_ESERVER },
    };

    (void)state;
    check(rows, N_OF(rows), pawli_redis_caught_error);
}

static void errors_have_a_kind(void **state)
{
    static const struct row rows[] = {
        { "ERR Error running script: -READONLY You can't write against", PAWLI_ERROR_REPLICA },
        { "MASTERDOWN Link with MASTER is down", PAWLI_ERROR_REPLICA },
        { "NOAUTH Authentication required.", PAWLI_ERROR_NOAUTH },
        { "MOVED 3999 127.0.0.1:6381", PAWLI_ERROR_MOVED },
        { "ASK 3999 127.0.0.1:6381", PAWLI_ERROR_ASK },
        { "NOSCRIPT No", PAWLI_ERROR_NOSCRIPT },
        { "NOSCRIP", PAWLI_ERROR_OTHER },
        { "MISCONF Redis is configured", PAWLI_ERROR_OTHER },
    };

    (void)state;
    for (size_t i = 0; i < N_OF(rows); i++)
        assert_int_equal(pawli_redis_error_kind(rows[i].text), rows[i].result);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(replies_at_top_level),
        cmocka_unit_test(proxy_failures_are_indeterminate),
        cmocka_unit_test(script_errors_are_indeterminate),
        cmocka_unit_test(caught_errors_are_classified_by_prefix),
        cmocka_unit_test(errors_have_a_kind),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
