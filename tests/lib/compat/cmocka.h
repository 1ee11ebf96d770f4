/* Found before cmocka's own header, so that the same tests compile with cmocka 1.1 and 2. */
#pragma GCC system_header

/* cmocka 1.1 lacks the replacements for what cmocka 2 deprecates. */
#define CMOCKA_DISABLE_DEPRECATION_WARNINGS
#include_next <cmocka.h>

/* cmocka 2 defines this macro, and tests have functions of the same name. */
#undef stop
