/*
 * Lets pytest list and select the cases of any cmocka program, by wrapping cmocka's group runner.
 *
 * PAWL_TEST_LIST=1     prints the case names and runs nothing.
 * PAWL_TEST_CASE=NAME  runs only that case, with the setup and teardown of its group.
 *
 * A case is named GROUP.CASE, or just CASE if its group has the usual name "tests".
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

__typeof__(_cmocka_run_group_tests) __real__cmocka_run_group_tests, __wrap__cmocka_run_group_tests;

int __wrap__cmocka_run_group_tests(const char *group, const struct CMUnitTest *const tests,
                                   const size_t count, CMFixtureFunction setup,
                                   CMFixtureFunction teardown)
{
    const char *list = getenv("PAWL_TEST_LIST");
    const char *selected = getenv("PAWL_TEST_CASE");
    const char *prefix = strcmp(group, "tests") == 0 ? "" : group;
    int failed = 0;

    if (list == NULL && selected == NULL)
        return __real__cmocka_run_group_tests(group, tests, count, setup, teardown);
    for (size_t i = 0; i < count; i++) {
        char name[256];

        (void)snprintf(name, sizeof name, "%s%s%s", prefix, *prefix ? "." : "", tests[i].name);
        if (list != NULL)
            (void)printf("case: %s\n", name);
        else if (strcmp(name, selected) == 0)
            failed += __real__cmocka_run_group_tests(group, &tests[i], 1, setup, teardown);
    }
    (void)fflush(stdout);
    return failed;
}
