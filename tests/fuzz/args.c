/*
 * Fuzzes the common CLI options, durations and numbers. Accepted values must be in range, and
 * durations must survive formatting and parsing. Input: one argument per line.
 */
#include "util/duration.h"
#include "../../cli/output/format.h"
#include "../../cli/output/message.h"
#include "../../cli/common/options.h"
#include "cli_exit.h"
#include "fuzz.h"

#define ARGS_MAX 32
#define CENTURY_MS INT64_C(3153600000000)

static void check_duration(const char *text)
{
    const void *mark = format_mark();
    int64_t ms = -1;
    int64_t again = -1;

    if (pawli_duration_parse(text, &ms) < 0) {
        FUZZ_CHECK(ms == -1);
        return;
    }
    FUZZ_CHECK(ms >= 0 && ms <= CENTURY_MS && strspn(text, "0123456789.mshdMSHD") == strlen(text));
    /* Formatting rounds down. */
    FUZZ_CHECK(pawli_duration_parse(format_duration(ms), &again) == 0);
    FUZZ_CHECK(again <= ms && again >= ms - ms / 2);
    FUZZ_CHECK(ms == 0 || format_duration(-ms)[0] == '-');
    format_free_since(mark);
}

struct command_line {
    int argc;
    char **argv;
    int64_t number;
};

/* Parses the options as a subcommand does. */
static void parse_options(void *arg)
{
    struct command_line *line = arg;
    const struct option_spec specs[] = {
        { "n", OPTION_NUMBER, &line->number, .min = 1, .max = 1000 },
        { 0 },
    };

    options_parse(line->argc, line->argv, specs);
}

static void read_options(int argc, char **argv)
{
    struct command_line line = { argc, argv, 1 };
    int code = fuzz_run_cli(parse_options, &line);

    FUZZ_CHECK(code >= -1 && code <= 255);
    FUZZ_CHECK(common_options.client.connect_timeout_ms >= 0 &&
               common_options.client.command_timeout_ms >= 0);
    FUZZ_CHECK(line.number >= 1 && line.number <= 1000);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    static char program[] = "pawl", number_option[] = "--n";
    struct fuzz_input in = { data, len };
    char *argv[ARGS_MAX + 1] = { program };
    int argc = 1;

    while (argc < ARGS_MAX && in.left > 0)
        argv[argc++] = fuzz_text(&in, '\n');
    for (int i = 1; i < argc; i++) {
        check_duration(argv[i]);
        read_options(3, (char *[]){ program, number_option, argv[i], NULL });
    }
    read_options(argc, argv);
    /* getopt only permutes argv, so each pointer is freed once. */
    for (int i = 1; i < argc; i++)
        free(argv[i]);
    return 0;
}
