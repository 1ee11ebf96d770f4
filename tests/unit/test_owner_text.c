/* Tests of owner ID and label validation. */
#include "unit.h"

#include <pawl.h>

#define ID "0123456789abcdef0123456789abcdef"

static int label(const char *text)
{
    struct pawl_owner *made = NULL;
    int rc = pawl_owner_new(text, &made);

    assert_true(rc == 0 || rc == PAWL_EOWNER);
    pawl_owner_free(made);
    return rc;
}

static int owner(const char *text)
{
    struct pawl_owner *made = NULL;
    int rc = pawl_owner_parse(text, &made);

    assert_true(rc == 0 || rc == PAWL_EOWNER);
    pawl_owner_free(made);
    return rc;
}

static void printable_and_utf8_labels_pass(void **state)
{
    static const char *const good[] = {
        "",
        "u001",
        "trace-1 user:7 ~!",
        "\xe8\xae\xa2\xe5\x8d\x95",
        "\xc2\xa0",
        "\xdf\xbf",
        "\xe0\xa0\x80",
        "\xed\x9f\xbf",
        "\xee\x80\x80",
        "\xef\xbf\xbd",
        "\xf0\x90\x80\x80",
        "\xf4\x8f\xbf\xbf",
        "\xe2\x80\x8d",
        "\xe2\x80\xa7",
        "\xe2\x80\xaf",
        "\xe2\x81\xaa",
    };

    (void)state;
    for (size_t i = 0; i < N_OF(good); i++)
        assert_int_equal(label(good[i]), 0);
}

static void control_characters_are_refused(void **state)
{
    static const char *const bad[] = { "\n",           "a\tb",         "\x1b[31m", "\x01",
                                       "\x1f",         "\x7f",         "\xc2\x80", "\xc2\x9f",
                                       "\xe2\x80\xa8", "\xe2\x80\xa9", "ok\r" };
    /* Bidirectional control characters. */
    static const char *const direction_marks[] = { "\xe2\x80\x8e", "\xe2\x80\x8f", "\xe2\x80\xaa",
                                                   "\xe2\x80\xae", "\xe2\x81\xa6", "\xe2\x81\xa9" };

    (void)state;
    for (size_t i = 0; i < N_OF(bad); i++)
        assert_int_equal(label(bad[i]), PAWL_EOWNER);
    for (size_t i = 0; i < N_OF(direction_marks); i++)
        assert_int_equal(label(direction_marks[i]), PAWL_EOWNER);
}

static void invalid_utf8_is_rejected(void **state)
{
    static const char *const bad[] = {
        "\x80",
        "\xbf",
        "\xc0\x80",
        "\xc1\xbf",
        "\xc2",
        "\xc2"
        "a",
        "\xe0\x9f\xbf",
        "\xe2\x80",
        "\xe2"
        "a\x80",
        "\xed\xa0\x80",
        "\xed\xbf\xbf",
        "\xf0\x8f\xbf\xbf",
        "\xf0\x90\x80",
        "\xf4\x90\x80\x80",
        "\xf5\x80\x80\x80",
        "\xf8\x88\x80\x80\x80",
        "\xff",
        "\xfe",
    };

    (void)state;
    for (size_t i = 0; i < N_OF(bad); i++)
        assert_int_equal(label(bad[i]), PAWL_EOWNER);
}

static void a_label_has_at_most_96_bytes(void **state)
{
    char text[PAWL_LABEL_MAX + 2];

    (void)state;
    memset(text, 'x', sizeof text);
    text[PAWL_LABEL_MAX] = '\0';
    assert_int_equal(label(text), 0);
    text[PAWL_LABEL_MAX] = 'x';
    text[PAWL_LABEL_MAX + 1] = '\0';
    assert_int_equal(label(text), PAWL_EOWNER);
    assert_string_equal(pawl_error_detail(), "label of 97 bytes: must have at most 96");
}

static void owner_is_32_hex_digits_with_an_optional_label(void **state)
{
    static const char *const bad[] = {
        "",
        "u001",
        ID "0",
        ID ":",
        ID "x",
        ID " ",
        ID ":a\nb",
        ":",
        ID ":\xff",
        "0123456789ABCDEF0123456789abcdef",
        "0123456789abcdef0123456789abcde",
        "@123456789abcdef0123456789abcdef",
        "0123456789abcdef0123456789abcde:u",
    };

    (void)state;
    assert_int_equal(owner(ID), 0);
    assert_int_equal(owner(ID ":u001"), 0);
    assert_int_equal(owner(ID "::"), 0);
    for (size_t i = 0; i < N_OF(bad); i++)
        assert_int_equal(owner(bad[i]), PAWL_EOWNER);
}

static void the_detail_names_the_byte(void **state)
{
    (void)state;
    assert_int_equal(label("ab\n"), PAWL_EOWNER);
    assert_string_equal(pawl_error_detail(), "label: byte 3 is a control character");
    assert_int_equal(label("\xe8\xae\xa2\xff"), PAWL_EOWNER);
    assert_string_equal(pawl_error_detail(), "label: byte 4 is not UTF-8");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(printable_and_utf8_labels_pass),
        cmocka_unit_test(control_characters_are_refused),
        cmocka_unit_test(invalid_utf8_is_rejected),
        cmocka_unit_test(a_label_has_at_most_96_bytes),
        cmocka_unit_test(owner_is_32_hex_digits_with_an_optional_label),
        cmocka_unit_test(the_detail_names_the_byte),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
