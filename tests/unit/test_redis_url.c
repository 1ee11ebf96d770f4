/* Store URLs and connection strings. */
#include "unit.h"

#include <inttypes.h>

#include "backend/url.h"

static void accepted_forms_are_normalized_and_redacted(void **state)
{
    static const char *const cases[][2] = {
        { "REDISS://a%40b:S3cret@[::1]:7000/2", "rediss://a%40b:***@[::1]:7000/2" },
        { "redis://S3cret@h:6379/0", "redis://***@h" },
        { "redis+unix://:S3cret@/a%0Ab?db=1&prefix=a:", "redis+unix://:***@/a%0Ab?db=1&prefix=a:" },
        { "unix:///run/r.sock", "redis+unix:///run/r.sock" },
        { "redis:///run/r.sock", "redis+unix:///run/r.sock" },
        { "valkeys://h/", "rediss://h" },
        { "h:7000", "redis://h:7000" },
        { "localhost", "redis://localhost" },
        { "10.0.0.1", "redis://10.0.0.1" },
        { "S3cret", "redis://***" },
        { "a,b:1\r\n", "redis://a,b:1" },
        { "h,password=S3/c@r://et=,ssl=True,abortConnect=False", "rediss://:***@h:6380" },
        { "h:1, defaultDatabase = 3, password=,", "redis://h:1/3" },
        { "redis://h/0?password=S3cret&ssl=True&auth=S3cret", "rediss://:***@h" },
        { "a,b:1,serviceName=main", "redis+sentinel://a,b:1/main" },
        { "etcds://a:2379,[::1]:2/x/y", "etcds://a,[::1]:2/x/y" },
    };
    char buf[64];

    (void)state;
    for (size_t i = 0; i < N_OF(cases); i++) {
        assert_int_equal(pawl_url_redact(cases[i][0], 0, buf, sizeof buf), 0);
        assert_string_equal(buf, cases[i][1]);
    }
    assert_int_equal(pawl_url_redact("redis://host", 0, buf, 10), 0);
    assert_string_equal(buf, "redis://h");
    assert_int_equal(pawl_url_redact("redis://host", 0, buf, 0), PAWL_EINVAL);
    assert_int_equal(pawl_url_redact(NULL, 0, buf, sizeof buf), PAWL_EURL);
    assert_string_equal(buf, "(invalid URL)");
}

static void removing_passwords_keeps_everything_else(void **state)
{
    static const char *const cases[][2] = {
        { "redis://:S3%63ret@h:6379/0?recovery_period=9s", "redis://h:6379/0?recovery_period=9s" },
        { "redis://a%40b:S3:cret@h?password=S3cret&auth=S3cret", "redis://a%40b@h" },
        { "redis://h?name=%41&password=S3cret&password_env=E",
          "redis://h?name=%41&password_env=E" },
        { "h:1, Password = S3&cret, connectTimeout=5, sentinelPassword=S3cret",
          "h:1, connectTimeout=5" },
        { "Pwd=S3cret,h:1", "h:1" },
        { "redis://:S3@cret@h/1", "redis://h/1" },
        { "h,password=S3cret,pass word=S3cret,ssl=", "h,ssl=" },
        { "redis://:S3/cret@h", "(invalid URL)" },
    };
    char buf[64];

    (void)state;
    for (size_t i = 0; i < N_OF(cases); i++) {
        (void)pawl_url_redact(cases[i][0], PAWL_REDACT_REMOVE, buf, sizeof buf);
        assert_string_equal(buf, cases[i][1]);
    }
}

static void errors_name_the_rule_and_no_secret(void **state)
{
    static const char *const cases[][2] = {
        { "", "host is missing" },
        { "S3cret=", "host is missing" },
        { "S3cret!", "host must" },
        { "h,S3cret==", "without a value" },
        { "http://h", "scheme" },
        { "etcd://", "host must" },
        { "redis://:S3cret", "host must" },
        { "redis://h:0", "port must" },
        { "6379,password=S3cret", "needs a host" },
        { "redis://:S3cret@a/1,redis://:S3cret@b/1", "in one URL" },
        { "redis://h:70000", "port must" },
        { "redis://h:S3cret", "port must" },
        { "redis://h/S3cret", "database" },
        { "redis://h/-1", "database" },
        { "redis://h/99999999999999999999", "database" },
        { "redis://h/1?db=2", "twice" },
        { "redis://h/1/S3cret", "database" },
        { "redis+cluster://h/1", "only database 0" },
        { "redis+cluster://h/S3cret", "database" },
        { "redis+sentinel://h/main/1/S3cret", "database" },
        { "redlock://a,b,c/S3cret", "database" },
        { "redlock://a,b,c/1?db=2", "twice" },
        { "redis://h#S3cret", "#" },
        { "redis://:S3cret%00@h", "%00" },
        { "redis://h/%", "database" },
        { "redis+unix://h/path", "three slashes" },
        { "redis+unix:///", "path" },
        { "redis://:a@/S3cret@host", "percent-encode" },
        { "redis://h\n", "line break" },
        { "redis://u:S3cret x@h", "space" },
        { "redis://u:12/S3cret@h", "%2F" },
        { "redis://u:12?S3cret=x@h", "%3F" },
        { "redis://h%2Cpwd%3DS3cret", "host must" },
        { "server=h:6379;password=S3cret;db=0", "commas, as in host[:port],password=" },
        { "h;db=0", "as in host[:port],password=" },
        { "h,recovery_periode=1s", "\"recovery_periode\"" },
        { "h,tunnel=http:proxy:80", "\"tunnel\"" },
        { "h,ssl=true,checkCertificateRevocation=true", "use checkCertificateRevocation=false" },
        { "h,ssl=true,sslProtocols=Tls13", "use sslProtocols=Tls12|Tls13" },
        { "rediss://h?ssl_check_hostname=false", "use server_name" },
        { "redis://h,password=a@S3cret", "without a scheme" },
        { "h:1,password=a,S3cret", "comma" },
        { "h:1,password=a,S3cret=", "after \"password\"" },
        { "redis://h?auth=S3cret", "\"auth\"" },
        { "redis://h?command_timeout=5", "unit" },
        { "rediss://h?insecure=S3cret", "true or false" },
        { "rediss://h?ssl=false", "requires TLS" },
        { "redis://h?ca_file=/ca.pem", "rediss://" },
        { "redis://h?ssl_cert_reqs=required", "rediss://" },
    };
    struct pawl_client *client;
    char buf[200];

    (void)state;
    for (size_t i = 0; i < N_OF(cases); i++) {
        int rc = pawl_client_open(cases[i][0], NULL, &client);

        if (rc != PAWL_EURL || strstr(pawl_error_detail(), cases[i][1]) == NULL)
            fail_msg("%s: %d %s", cases[i][0], rc, pawl_error_detail());
        assert_null(strstr(pawl_error_detail(), "S3cret"));
        (void)pawl_url_redact(cases[i][0], 0, buf, sizeof buf);
        assert_null(strstr(buf, "S3cret"));
    }
    (void)snprintf(buf, sizeof buf, "unix:///%0107d", 0);
    assert_int_equal(pawl_client_open(buf, NULL, &client), PAWL_EURL);
    assert_int_equal(pawl_client_open("redis://h?command_timeout=1ms", NULL, &client), PAWL_ERANGE);
}

static void redis_dialects_apply_to_no_other_store(void **state)
{
    static const char *const cases[][2] = {
        { "etcd://h?database=orders", "unknown parameter \"database\"" },
        { "etcd://h?abortConnect=false", "unknown parameter \"abortConnect\"" },
        { "etcds://h?ssl_cert_reqs=none", "unknown parameter \"ssl_cert_reqs\"" },
        { "etcd://h?ca_file=/ca.pem", "etcds://" },
        { "etcd://h:0", "use etcd[s]://" },
        { "zookeeper://h?syncTimeout=500", "unknown parameter \"syncTimeout\"" },
        { "memory://?poolSize=5", "unknown parameter \"poolSize\"" },
    };

    (void)state;
    for (size_t i = 0; i < N_OF(cases); i++) {
        struct pawl_client_options opts = { PAWL_SIZE };
        struct pawli_url url;

        assert_true(pawli_url_parse(&url, cases[i][0]) < 0 ||
                    pawli_url_apply_options(&url, &opts) < 0 || pawli_url_check_unused(&url) < 0);
        if (strstr(pawl_error_detail(), cases[i][1]) == NULL)
            fail_msg("%s: %s", cases[i][0], pawl_error_detail());
        pawli_url_destroy(&url);
    }
}

static void parameters_become_options(void **state)
{
    struct pawl_client_options opts = { PAWL_SIZE };
    struct pawli_url url;

    (void)state;
    opts.server_name = "option";
    assert_int_equal(
        pawli_url_parse(&url, "rediss://h:p%3Aw@h?username=&ssl_cert_reqs=CERT_NONE&sslHost=url"
                              "&connectTimeout=750&command_timeout=2s&prefix=a:"),
        0);
    assert_int_equal(pawli_url_apply_options(&url, &opts), 0);
    assert_int_equal(pawli_url_check_unused(&url), 0);
    assert_null(opts.username);
    assert_string_equal(opts.password, "p:w");
    assert_string_equal(opts.server_name, "option");
    assert_string_equal(opts.prefix, "a:");
    assert_int_equal(opts.flags, PAWL_TLS_INSECURE);
    assert_int_equal(opts.connect_timeout_ms, 750);
    assert_int_equal(opts.command_timeout_ms, 2000);
    opts.prefix = "b:";
    assert_int_equal(pawli_url_apply_options(&url, &opts), PAWL_EURL);
    pawli_url_destroy(&url);
}

static void empty_user_or_password_counts_as_not_set(void **state)
{
    static const struct {
        const char *url, *username, *password;
        const char *login; /* the resulting "user:password", with "-" for one that is not set */
    } cases[] = {
        { "redis://h", NULL, "", "-:-" },
        { "redis://h", "", "", "-:-" },
        { "redis://:pw@h", "", "", "-:pw" },
        { "redis://app:pw@h", "", "", "app:pw" },
        { "redis://app:pw@h", "other", "", "other:pw" },
        { "redis://app@h?password_env=PW", "", "", "app:-" },
        { "redis://app:@h?password_env=PW", NULL, NULL, "app:-" },
        { "redis://app@h", "", "", "app:" },
        { "redis://app:@h", "", NULL, "app:" },
        { "redis://h", "app", "", "app:" },
        { "postgresql://app@h", "", NULL, "app:-" },
        { "postgresql://app:pw@h", "", "", "app:pw" },
        { "etcd://app:pw@h", "", "", "app:pw" },
        { "zookeeper://h", "", "", "-:-" },
    };

    (void)state;
    for (size_t i = 0; i < N_OF(cases); i++) {
        struct pawl_client_options opts = { PAWL_SIZE, .username = cases[i].username,
                                            .password = cases[i].password };
        struct pawli_url url;
        char login[32];

        assert_int_equal(pawli_url_parse(&url, cases[i].url), 0);
        assert_int_equal(pawli_url_apply_options(&url, &opts), 0);
        snprintf(login, sizeof login, "%s:%s", opts.username != NULL ? opts.username : "-",
                 opts.password != NULL ? opts.password : "-");
        assert_string_equal(login, cases[i].login);
        pawli_url_destroy(&url);
    }
}

/* Searches the whole heap, including freed memory. */
static bool is_in_heap(const char *text)
{
    FILE *maps = fopen("/proc/self/maps", "re");
    char line[512];
    bool found = false;

    assert_non_null(maps);
    while (fgets(line, sizeof line, maps) != NULL) {
        uintptr_t begin;
        uintptr_t end;

        if (strstr(line, "[heap]") == NULL ||
            sscanf(line, "%" SCNxPTR "-%" SCNxPTR, &begin, &end) != 2)
            continue;
        found = memmem((const void *)begin, end - begin, text, strlen(text)) != NULL; /* NOLINT */
    }
    fclose(maps);
    return found;
}

static void destroy_wipes_the_password(void **state)
{
    struct pawli_url url;

    (void)state;
    if (getenv("PAWL_SANITIZE") != NULL)
        skip(); /* Sanitizers use their own heap. */
    assert_int_equal(pawli_url_parse(&url, "redis://someone:%41-rather-long-password@h"), 0);
    assert_true(is_in_heap("long-password"));
    pawli_url_destroy(&url);
    assert_false(is_in_heap("long-password"));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(accepted_forms_are_normalized_and_redacted),
        cmocka_unit_test(removing_passwords_keeps_everything_else),
        cmocka_unit_test(errors_name_the_rule_and_no_secret),
        cmocka_unit_test(redis_dialects_apply_to_no_other_store),
        cmocka_unit_test(parameters_become_options),
        cmocka_unit_test(empty_user_or_password_counts_as_not_set),
        cmocka_unit_test(destroy_wipes_the_password),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
