/* Tests of bytes shown as text. */
#include "unit.h"

#include "util/printable.h"

static void check(const char *data, size_t len, const char *shown)
{
    char text[PAWLI_PRINTABLE_LEN];

    assert_ptr_equal(pawli_printable(data, len, text), text);
    assert_string_equal(text, shown);
}

static void printable_bytes_stay_and_others_are_escaped(void **state)
{
    (void)state;
    check("", 0, "\"\"");
    check("order:1 ~", 9, "\"order:1 ~\"");
    check("a\0b\n\xff", 5, "\"a\\x00b\\x0a\\xff\"");
    check("订单:1", 8, "\"订单:1\"");
    check("订单", 5, "\"订\\xe5\\x8d\"");
    check("\xc2\x9b", 2, "\"\\xc2\\x9b\""); /* a terminal's control sequence introducer */
    check("a\xc2\xa0\xe2\x80\x8b", 6, "\"a\\xc2\\xa0\\xe2\\x80\\x8b\""); /* invisible spaces */
    check("q\"\\", 3, "\"q\\x22\\x5c\"");
}

static void long_input_is_truncated(void **state)
{
    char data[512];
    char text[PAWLI_PRINTABLE_LEN];

    (void)state;
    for (int byte = 'x'; byte >= 0; byte -= 'x') {
        memset(data, byte, sizeof data);
        for (size_t len = 0; len <= sizeof data; len++) {
            size_t n = strlen(pawli_printable(data, len, text));

            assert_true(n >= 2 && n < PAWLI_PRINTABLE_LEN && text[n - 1] == '"');
        }
        assert_string_equal(text + strlen(text) - 4, "...\"");
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(printable_bytes_stay_and_others_are_escaped),
        cmocka_unit_test(long_input_is_truncated),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
