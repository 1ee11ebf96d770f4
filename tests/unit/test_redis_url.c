/* URLs of the Redis backend: what they mean, what is refused, and how. */
#include <inttypes.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <setjmp.h>

#include <cmocka.h>
#include <event2/event.h>

#include <pawl.h>

#include "backend/redis/backend.h"
#include "backend/registry.h"
#include "backend/url.h"

static struct pawli_redis_url parse(const char *text)
{
    struct pawli_redis_url url;
    char detail[256] = "";
    int rc = pawli_redis_url_parse(text, &url, detail, sizeof detail);

    if (rc != 0)
        fail_msg("%s: %s", text, detail);
    return url;
}

static void the_parts_are_found(void **state)
{
    struct pawli_redis_url url = parse("redis://us%40er:p%3Aa%2Fss@example.com:7000/12");

    (void)state;
    assert_false(url.tls);
    assert_string_equal(url.host, "example.com");
    assert_int_equal(url.port, 7000);
    assert_int_equal(url.db, 12);
    assert_string_equal(url.username, "us@er");
    assert_string_equal(url.password, "p:a/ss");
    assert_null(url.path);
    pawli_redis_url_destroy(&url);

    url = parse("rediss://:pw@[::1]");
    assert_true(url.tls);
    assert_string_equal(url.host, "::1");
    assert_int_equal(url.port, 6379);
    assert_int_equal(url.db, 0);
    assert_null(url.username);
    assert_string_equal(url.password, "pw");
    pawli_redis_url_destroy(&url);

    url = parse("redis://user@h");
    assert_string_equal(url.username, "user");
    assert_null(url.password);
    pawli_redis_url_destroy(&url);

    url = parse("redis+unix:///run/my%20redis/s?db=3");
    assert_string_equal(url.path, "/run/my redis/s");
    assert_null(url.host);
    assert_int_equal(url.db, 3);
    pawli_redis_url_destroy(&url);
    url = parse("REDIS://localhost/");
    pawli_redis_url_destroy(&url);
}

static void what_is_wrong_is_named(void **state)
{
    static const char *const bad[][2] = {
        { "", "scheme" },
        { "localhost:6379", "" },
        { "http://h", "scheme" },
        { "redis://", "host" },
        { "redis://h:0", "port" },
        { "redis://h:70000", "" },
        { "redis://h:port", "" },
        { "redis://h/x", "database" },
        { "redis://h/-1", "database" },
        { "redis://h/1/2", "database" },
        { "redis://h/99999999999999999999", "database" },
        { "redis://h?db=1", "no options" },
        { "redis://h#f", "#" },
        { "redis://:geheim%00@h", "%00" },
        { "redis+unix://h/path", "three slashes" },
        { "redis+unix:///", "path" },
        { "redis+unix:///s?timeout=1", "?db=N" },
        { "redis+unix:///s?db=1&x=2", "?db=N" },
        { "redis://h\n", "ends in a blank or a line end" },
        { "redis://h\r\n", "ends in a blank or a line end" },
        { "redis://geheim:geheim geheim@h", "has a blank" },
        { "redis://u:12/geheim@h", "database" },
        { "redis://u:12?geheim@h", "no options" },
        { "redis+unix:///s?geheim@h", "?db=N" },
        { "redis://h?password=geheim", "no options" },
        { "redis+unix:///s?db=1&auth=geheim", "?db=N" },
    };
    struct pawli_redis_url url;
    char detail[256];

    (void)state;
    for (size_t i = 0; i < sizeof bad / sizeof bad[0]; i++) {
        detail[0] = '\0';
        assert_int_equal(pawli_redis_url_parse(bad[i][0], &url, detail, sizeof detail), PAWL_EURL);
        if (strstr(detail, bad[i][1]) == NULL || detail[0] == '\0')
            fail_msg("%s: %s", bad[i][0], detail);
        assert_null(strstr(detail, "geheim"));
    }
}

static void redact_rebuilds_the_url_without_secrets(void **state)
{
    static const char *const cases[][2] = {
        { "REDISS://a%40b:secret@[::1]:7000/2", "rediss://a%40b:***@[::1]:7000/2" },
        { "redis://secret@h:6379/0", "redis://***@h" },
        { "redis+unix://:secret@/a%0Ab?db=1", "redis+unix://:***@/a%0Ab?db=1" },
        { "redis://h%2Cpwd%3Dsecret", "(invalid URL)" },
        { "h,password=secret", "(invalid URL)" },
        { NULL, "(invalid URL)" },
    };
    char buf[64];

    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        assert_int_equal(pawl_url_redact(cases[i][0], buf, sizeof buf),
                         cases[i][1][0] == '(' ? PAWL_EURL : 0);
        assert_string_equal(buf, cases[i][1]);
    }
    assert_int_equal(pawl_url_redact("redis://host", buf, 10), 0);
    assert_string_equal(buf, "redis://h");
    assert_int_equal(pawl_url_redact("redis://host", buf, 0), PAWL_EINVAL);
}

static void a_long_socket_path_is_refused(void **state)
{
    struct pawli_redis_url url;
    char text[200] = "redis+unix:///";
    char detail[256];

    (void)state;
    memset(text + 14, 'x', 108);
    assert_int_equal(pawli_redis_url_parse(text, &url, detail, sizeof detail), PAWL_EURL);
}

static void schemes_find_their_backend(void **state)
{
    (void)state;
    assert_ptr_equal(pawli_backend_for("redis://h"), &pawli_redis_backend);
    assert_ptr_equal(pawli_backend_for("rediss://h"), &pawli_redis_backend);
    assert_ptr_equal(pawli_backend_for("redis+unix:///s"), &pawli_redis_backend);
    assert_null(pawli_backend_for("redi://h"));
    assert_null(pawli_backend_for("redisss://h"));
    assert_null(pawli_backend_for("redis:/h"));
    assert_null(pawli_backend_for(""));
}

/* Is @text anywhere in the heap, freed pieces included? */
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

static void no_copy_of_the_password_stays_behind(void **state)
{
    char url[] = "redis://someone:the-password-%41nd-how-it-goes-on-for-a-while@localhost:7000/1";
    struct pawli_redis_url parsed;

    (void)state;
    if (getenv("PAWL_SANITIZE") != NULL)
        skip(); /* their heaps are elsewhere */
    parsed = parse(url);
    assert_string_equal(parsed.password, "the-password-And-how-it-goes-on-for-a-while");
    assert_true(is_in_heap("how-it-goes-on-for"));
    pawli_redis_url_destroy(&parsed);
    assert_false(is_in_heap("how-it-goes-on-for"));
}

/* Memory of a program's own, as libevent may be given it: free() ends the test if it gets any. */
#define OWN_HEAD 16

static void *behind_head(char *block)
{
    return block == NULL ? NULL : block + OWN_HEAD;
}

static void *own_malloc(size_t size)
{
    return behind_head(malloc(size + OWN_HEAD));
}

static void own_free(void *memory)
{
    if (memory != NULL)
        free((char *)memory - OWN_HEAD);
}

static void *own_realloc(void *memory, size_t size)
{
    return behind_head(realloc(memory == NULL ? NULL : (char *)memory - OWN_HEAD, size + OWN_HEAD));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_parts_are_found),
        cmocka_unit_test(what_is_wrong_is_named),
        cmocka_unit_test(redact_rebuilds_the_url_without_secrets),
        cmocka_unit_test(a_long_socket_path_is_refused),
        cmocka_unit_test(no_copy_of_the_password_stays_behind),
        cmocka_unit_test(schemes_find_their_backend),
    };

    event_set_mem_functions(own_malloc, own_realloc, own_free);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
