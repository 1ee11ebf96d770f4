#include "cli_exit.h"

#include <setjmp.h>

#include "common/options.h"

static jmp_buf on_exit_call;
static int exit_code;

int fuzz_run_cli(void (*function)(void *arg), void *arg)
{
    config_file_free(&common_options.config_file);
    common_options = (struct common_options){ .command = "run", .help_text = "" };
    exit_code = -1;
    if (setjmp(on_exit_call) == 0)
        function(arg);
    return exit_code;
}

void fuzz_exit(int code)
{
    exit_code = code;
    longjmp(on_exit_call, 1);
}
