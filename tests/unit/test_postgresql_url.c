/* PostgreSQL URLs and Npgsql connection strings. tests/urls compares them with the real parsers. */
#include "unit.h"

#include "backend/postgresql/address.h"
#include "backend/url.h"
#include "util/text.h"

static struct pawl_client_options opts;
static struct pawli_pg_address address;
static struct pawli_url url;

static int clean_up(void **state)
{
    (void)state;
    pawli_pg_address_destroy(&address);
    pawli_url_destroy(&url);
    return 0;
}

static int read_address(const char *text)
{
    (void)clean_up(NULL);
    opts = (struct pawl_client_options){ PAWL_SIZE };
    if (pawli_url_parse(&url, text) < 0 || pawli_url_apply_options(&url, &opts) < 0 ||
        pawli_pg_address_init(&address, &url, &opts) < 0 ||
        pawli_pg_address_pass_on(&address, &url, "requirepeer") < 0 ||
        pawli_pg_address_pass_on(&address, &url, "replication") < 0)
        return PAWL_EURL;
    return pawli_url_check_unused(&url);
}

static void secrets_are_redacted_or_removed(void **state)
{
    static const char *const cases[][3] = {
        { "postgres://app@db/shop", "postgresql://db/shop", "postgres://app@db/shop" },
        { "postgres://a;S3:cret@db/shop", "postgresql://:***@db/shop", "postgres://a;S3@db/shop" },
        { "Host=db;Database=a,Pwd:S3cret", "postgresql://db/***", "Host=db;Database=a,Pwd:S3cret" },
        { "postgres://db?scram_client_key=S3cret=&oauth_client_secret=S3cret&oauth_client_id=a",
          "postgresql://db", "postgres://db?oauth_client_id=a" },
        { "postgresql://app:S3#cr?et@a:1,[::1]:5432/shop?sslmode=require&prefix=a:",
          "postgresql://app:***@a:1,[::1]/shop?sslmode=require&prefix=a:",
          "postgresql://app@a:1,[::1]:5432/shop?sslmode=require&prefix=a:" },
        { "postgresql://db:1/?password=S3@cret&require_auth=md5&passfile=f&sslpassword=S3cret",
          "postgresql://:***@db:1", "postgresql://db:1/?require_auth=md5&passfile=f" },
        { "postgresql:///shop?host=/tmp&port=1", "postgresql://%2Ftmp:1/shop",
          "postgresql:///shop?host=/tmp&port=1" },
        { "Host=db; Password = 'S3;cr''et' ;User Id=app;SSL Password=S3cret;SSL Mode=VerifyCA",
          "postgresql://app:***@db?sslmode=verify-ca", "Host=db; User Id=app;SSL Mode=VerifyCA" },
        { "PWD=S3cret;Server=db;Database=shop;PSW=S3,cret;", "postgresql://:***@db/shop",
          "Server=db;Database=shop" },
    };
    char buf[128];

    (void)state;
    for (size_t i = 0; i < N_OF(cases); i++) {
        assert_int_equal(pawl_url_redact(cases[i][0], 0, buf, sizeof buf), 0);
        assert_string_equal(buf, cases[i][1]);
        assert_int_equal(pawl_url_redact(cases[i][0], PAWL_REDACT_REMOVE, buf, sizeof buf), 0);
        assert_string_equal(buf, cases[i][2]);
    }
}

static void settings_become_libpq_keywords(void **state)
{
    static const char *const cases[][2] = {
        { "postgresql://db", "gssencmode=disable sslpassword=none " },
        { "postgresql://db?sslrootcert=system", "sslmode=verify-full sslrootcert=system " },
        { "postgresql://db?tls=true", "sslmode=verify-full sslrootcert=system " },
        { "postgresql://db?tls=true&sslcrl=a", "sslmode=verify-full sslpass" },
        { "postgresql://db?tls=false", "sslmode=disable " },
        { "postgresql://db?ssl=true", "sslmode=require sslpass" },
        { "postgresql://db?ca_file=a", "sslmode=verify-full sslrootcert=a " },
        { "Host=db;SSL Mode=Require;server_name=a", "sslmode=verify-full " },
        { "postgresql://db?ca_file=a&insecure=true",
          "sslmode=require sslrootcert=" PAWLI_PG_NO_FILE },
        { "postgresql://db?ssl=true&sslmode=verify-ca", "sslmode=verify-ca " },
        { "postgresql+asyncpg://db?ssl=verify-full", "sslmode=verify-full " },
        { "postgresql://db?sslrootcert=a&ca_file=b&sslcert=c", "sslrootcert=b sslcert=c sslpass" },
        { "postgresql://db?sslcrl=a&requirepeer=b", "sslcrl=a sslpassword=none requirepeer=b " },
        { "postgresql://db?require_auth=oauth", "require_auth=oauth " },
        { "Host=db;SSL Certificate=a.pem;SSL Password=b",
          "sslcert=a.pem sslkey=a.pem sslpassword=b " },
        { "Host=db;SSL Negotiation=Direct", "sslnegotiation=direct " },
        { "Host=db;Require Auth=ScramSHA256, None", "require_auth=scram-sha-256,none " },
        { "Host=db;Require Auth=!Password,!MD5", "require_auth=!password,!md5 " },
    };

    (void)state;
    for (size_t i = 0; i < N_OF(cases); i++) {
        char all[256] = "";

        assert_int_equal(read_address(cases[i][0]), 0);
        for (size_t j = 0; j < address.n_keywords; j++)
            pawli_text_append(all, sizeof all, "%s=%s ", address.keywords[j], address.values[j]);
        if (strstr(all, cases[i][1]) == NULL)
            fail_msg("%s: %s", cases[i][0], all);
    }
}

static void timeouts_and_own_parameters_become_options(void **state)
{
    (void)state;
    assert_int_equal(read_address("Host=db;Timeout=15;Command Timeout=20;prefix=shop:"), 0);
    assert_int_equal(opts.connect_timeout_ms, 15000);
    assert_int_equal(url.reply_timeout_ms, 20000);
    assert_int_equal(opts.command_timeout_ms, 0); /* renewals keep the default */
    assert_string_equal(opts.prefix, "shop:");
    assert_int_equal(read_address("postgresql://app@db?connect_timeout=3&command_timeout=2s"), 0);
    assert_int_equal(opts.connect_timeout_ms, 3000);
    assert_int_equal(opts.command_timeout_ms, 2000);
    assert_null(opts.password);
}

static void name_can_differ_from_the_address(void **state)
{
    (void)state;
    assert_int_equal(read_address("postgresql://a:1,b:2?hostaddr=10.0.0.1,::1"), 0);
    assert_string_equal(address.names[1], "b");
    assert_string_equal(address.endpoints[1].host, "::1");
    assert_int_equal(address.endpoints[1].port, 2);
    assert_int_equal(read_address("Host=10.0.0.1;server_name=db"), 0);
    assert_string_equal(address.names[0], "db");
    assert_string_equal(address.endpoints[0].host, "10.0.0.1");
}

static void errors_name_the_rule_and_no_secret(void **state)
{
    static const char *const cases[][2] = {
        { "postgresql://app:S3cret", "port must" },
        { "postgresql://app:12/S3cret@db", "%2F" },
        { "postgresql://app:12/a?S3cret=x@db", "%2F" },
        { "postgresql://db?password=a@S3cret", "%40" },
        { "postgresql://db:1?password=a@S3cret", "%40" },
        { "postgresql://db;Password=S3cret", "host must" },
        { "postgresql://db?user=app;password=S3cret", "with '&'" },
        { "postgresql://db?sslrootcert=ca.pem?password=S3cret", "with '&'" },
        { "Host=db;Application Name=shop,Pwd=S3cret", "with ';'" },
        { "postgresql://a,b,c?port=1,2", "one for each host" },
        { "postgresql://a,b?hostaddr=10.0.0.1", "one IP address" },
        { "postgresql://a?hostaddr=b", "one IP address" },
        { "postgresql://db?sslmode=S3cret", "verify-full" },
        { "postgresql://db?ssl=true&sslmode=prefer", "contradicts" },
        { "postgresql://db?sslmode=require&sslrootcert=system", "needs sslmode=verify-full" },
        { "postgresql://db?sslmode=verify-full&insecure=true", "sslmode=require" },
        { "postgresql://db?sslmode=disable&ca_file=a", "disables" },
        { "postgresql://db?sslmode=disable&tls=true", "disables" },
        { "postgresql://db?sslmode=require&tls=false", "contradicts" },
        { "Host=db,/tmp;tls=true", "TLS is not supported" },
        { "postgresql://db?keepalives=S3cret", "number" },
        { "jdbc:postgresql://db/shop?password=S3cret", "use postgresql://" },
        { "postgres:/app:S3cret@db", "use postgresql://" },
        { "Database=shop;Username=app;Password=S3cret", "Host=...;" },
        { "dbname=shop host=db password=S3cret", "Host=...;" },
        { "Server=db;Port=3306;Database=shop;Uid=app;Pwd=S3cret", "MySQL" },
        { "Server=tcp:db,1433;Initial Catalog=shop;Password=S3cret", "SQL Server" },
        { "Data Source=shop.db", "SQLite" },
        { "postgresql://db?target_session_attrs=standby", "primary" },
        { "postgresql://db?gssencmode=require", "GSSAPI" },
        { "postgresql://db?service=shop", "service files" },
        { "postgresql://db?replication=database", "\"replication\"" },
        { "postgresql://db?abortConnect=false", "\"abortConnect\"" },
        { "Host=;Password=S3cret", "host is missing" },
        { "host=db user=app password=S3cret", "Host=...;" },
        { "host=/tmp password=S3cret", "Host=...;" },
        { "Host=db;Username=app,Password=S3cret", "with ';'" },
        { "Host=db;Username=app,Pass=S3cret", "semicolons" },
        { "Host=db;Password=a;S3cret", "quotes" },
        { "Host=db;Password=a;S3cret=b", "after \"password\"" },
        { "Host=db;Password S3cret=b", "password=" },
        { "Host=db;PwdS3cret=b", "password=" },
        { "postgresql://db?password-S3cret=b", "password=" },
        { "Host=db;Password='S3cret", "end with its quote" },
        { "Host=db;Password='a'S3cret", "end with its quote" },
        { "Host=db;recovery_periode=0", "\"recovery_periode\"" },
        { "Host=db;Target Session Attributes=read-only", "primary" },
        { "Host=db;Integrated Security=true", "Windows authentication" },
        { "Host=db;SSL Certificate=a.PFX", "PEM" },
        { "Host=db;SSL Mode=VerifyFull;Check Certificate Revocation=true", "revocation" },
        { "Host=db;Require Auth=S3cret", "scram-sha-256" },
    };
    char buf[200];

    (void)state;
    for (size_t i = 0; i < N_OF(cases); i++) {
        if (read_address(cases[i][0]) == 0 || strstr(pawl_error_detail(), cases[i][1]) == NULL)
            fail_msg("%s: %s", cases[i][0], pawl_error_detail());
        assert_null(strstr(pawl_error_detail(), "S3cret"));
        (void)pawl_url_redact(cases[i][0], 0, buf, sizeof buf);
        assert_null(strstr(buf, "S3cret"));
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(secrets_are_redacted_or_removed),
        cmocka_unit_test_teardown(settings_become_libpq_keywords, clean_up),
        cmocka_unit_test_teardown(timeouts_and_own_parameters_become_options, clean_up),
        cmocka_unit_test_teardown(name_can_differ_from_the_address, clean_up),
        cmocka_unit_test_teardown(errors_name_the_rule_and_no_secret, clean_up),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
