/* Fuzzes config files. Accepted settings must be in range. */
#include <sys/mman.h>
#include <unistd.h>

#include "../../cli/output/message.h"
#include "../../cli/common/options.h"
#include "cli_exit.h"
#include "fuzz.h"

static void write_file(const uint8_t *data, size_t len)
{
    static char name[32];
    static int file = -1;

    if (file < 0) {
        file = memfd_create("config", MFD_CLOEXEC);
        (void)snprintf(name, sizeof name, "/proc/self/fd/%d", file);
        (void)setenv("PAWL_CONFIG", name, 1);
    }
    FUZZ_CHECK(file >= 0 && ftruncate(file, 0) == 0);
    FUZZ_CHECK(pwrite(file, data, len, 0) == (ssize_t)len);
}

static void load_options(void *arg)
{
    (void)arg;
    options_finish();
    FUZZ_CHECK(common_options.url != NULL && common_options.client.connect_timeout_ms >= -1 &&
               common_options.client.command_timeout_ms >= -1);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    int code;

    write_file(data, len);
    code = fuzz_run_cli(load_options, NULL);
    FUZZ_CHECK(code == -1 || code == EXIT_USAGE);
    return 0;
}
