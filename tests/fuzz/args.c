/*
 * Fuzzes the common CLI options, durations and numbers. Accepted values must be in range, and
 * durations must survive formatting and parsing. Input: one argument per line.
 */
#include "support/duration.h"
#include "../../cli/output/exit_codes.h"
#include "../../cli/common/options.h"
#include "fuzz.h"

#define ARGS_MAX 32
#define CENTURY_MS INT64_C(3153600000000)

static void check_duration(const char *text)
{
    char written[DURATION_TEXT];
    int64_t ms = -1;
    int64_t again = -1;

    if (duration_parse(text, &ms) < 0) {
        FUZZ_CHECK(ms == -1);
        return;
    }
    FUZZ_CHECK(ms >= 0 && ms <= CENTURY_MS && strspn(text, "0123456789.mshd") == strlen(text));
    /* Formatting rounds down. */
    FUZZ_CHECK(duration_parse(duration_text(ms, written, sizeof written), &again) == 0);
    FUZZ_CHECK(again <= ms && again >= ms - ms / 2);
    (void)duration_text(-ms, written, sizeof written);
    FUZZ_CHECK(ms == 0 || written[0] == '-');
}

static void check_number(const struct options *o, const char *text)
{
    int64_t number = 0;

    if (options_number(o, "--n", text, 1, 1000, &number) == 0)
        FUZZ_CHECK(number >= 1 && number <= 1000);
    else
        FUZZ_CHECK(number == 0);
}

/* Parses the options as main() and the subcommands do. */
static void read_options(struct options *o, int argc, char **argv)
{
    static const struct option longs[] = { COMMON_LONG, { NULL, 0, NULL, 0 } };
    int c;

    optind = 0;
    while ((c = getopt_long(argc, argv, "+" COMMON_SHORT, longs, NULL)) != -1) {
        int rc = options_apply(o, c, optarg);

        FUZZ_CHECK(rc == OPTION_HANDLED || (rc >= 0 && rc <= 255));
        if (rc >= 0)
            return;
    }
    FUZZ_CHECK(o->connect_timeout_ms >= -1 && o->command_timeout_ms >= -1);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    static char program[] = "pawl";
    struct fuzz_input in = { data, len };
    struct options o;
    char *argv[ARGS_MAX + 1] = { program };
    int argc = 1;

    while (argc < ARGS_MAX && in.left > 0)
        argv[argc++] = fuzz_text(&in, '\n');
    options_init(&o);
    for (int i = 1; i < argc; i++) {
        check_duration(argv[i]);
        check_number(&o, argv[i]);
    }
    read_options(&o, argc, argv);
    /* getopt only permutes argv, so each pointer is freed once. */
    for (int i = 1; i < argc; i++)
        free(argv[i]);
    return 0;
}
