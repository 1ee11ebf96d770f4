/* Names, messages and classes of result codes, generated from PAWL_RESULT_MAP. */
#include "core/result.h"

#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include <pawl.h>

const char *pawl_version(void)
{
    return PAWL_VERSION;
}

const char *pawl_strerror(int result)
{
    switch (result) {
#define RESULT_TEXT(name, number, class_, text)                                                    \
    case (number):                                                                                 \
        return text;
        PAWL_RESULT_MAP(RESULT_TEXT)
#undef RESULT_TEXT
    default:
        return "unknown result";
    }
}

const char *pawl_result_name(int result)
{
    switch (result) {
#define RESULT_NAME(name, number, class_, text)                                                    \
    case (number):                                                                                 \
        return "PAWL_" #name;
        PAWL_RESULT_MAP(RESULT_NAME)
#undef RESULT_NAME
    default:
        return "PAWL_?";
    }
}

enum pawl_class pawl_result_class(int result)
{
    switch (result) {
#define RESULT_CLASS(name, number, class_, text)                                                   \
    case (number):                                                                                 \
        return PAWL_CLASS_##class_;
        PAWL_RESULT_MAP(RESULT_CLASS)
#undef RESULT_CLASS
    default:
        return PAWL_CLASS_USAGE;
    }
}

int pawl_is_lost(int result)
{
    return result <= PAWL_ELOST_TAKEN && result >= PAWL_ELOST_FENCED;
}

static _Thread_local char last_detail[PAWLI_DETAIL_LEN];

void pawli_set_detail(const char *format, ...)
{
    va_list args;

    va_start(args, format);
    (void)vsnprintf(last_detail, sizeof last_detail, format, args);
    va_end(args);
}

int pawli_status(int rc)
{
    if (rc != 0)
        pawli_set_detail("%s", pawl_strerror(rc));
    return rc;
}

int pawli_read_result(int rc)
{
    int result = rc == PAWL_EPARTIAL ? PAWL_ESERVER : PAWL_ECONNECT;

    if (pawl_result_class(rc) != PAWL_CLASS_INDETERMINATE)
        return rc;
    return strcmp(last_detail, pawl_strerror(rc)) == 0 ? pawli_status(result) : result;
}

const char *pawl_error_detail(void)
{
    return last_detail;
}
