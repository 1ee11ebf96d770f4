/*
 * Fuzzes the config files of the CLI and the order service. Accepted settings must be in range, and
 * printed settings must not contain the password.
 */
#include <sys/mman.h>
#include <unistd.h>

#include "../../cli/output/exit_codes.h"
#include "../../cli/common/options.h"
#include "../../examples/orders/config.h"
#include "fuzz.h"

static const char secret[] = "S3CRET";

static void write_file(const uint8_t *data, size_t len)
{
    static char name[32];
    static int file = -1;

    if (file < 0) {
        file = memfd_create("config", MFD_CLOEXEC);
        (void)snprintf(name, sizeof name, "/proc/self/fd/%d", file);
        (void)setenv("PAWL_CONFIG", name, 1);
        (void)setenv("PAWL_ORDERS_CONFIG", name, 1);
    }
    FUZZ_CHECK(file >= 0 && ftruncate(file, 0) == 0);
    FUZZ_CHECK(pwrite(file, data, len, 0) == (ssize_t)len);
}

static void read_command(void)
{
    struct options o;
    int rc;

    options_init(&o);
    o.command = "run";
    rc = options_finish(&o);
    FUZZ_CHECK(rc == 0 || rc == EXIT_USAGE);
    if (rc == 0)
        FUZZ_CHECK(o.url != NULL && o.connect_timeout_ms >= -1 && o.command_timeout_ms >= -1);
}

/* Returns true if the corpus secret appears only in the URL's password. */
static int has_password(const char *url)
{
    const char *colon = strstr(url, "://");
    const char *found = strstr(url, secret);
    const char *at = strrchr(url, '@');

    colon = colon == NULL ? NULL : strchr(colon + 3, ':');
    return colon != NULL && found > colon && at != NULL && found < at && strstr(at, secret) == NULL;
}

static void check_print(const struct config *config)
{
    char *text = NULL;
    size_t len = 0;
    FILE *out = open_memstream(&text, &len);
    const char *line;

    FUZZ_CHECK(out != NULL);
    config_print(config, out);
    FUZZ_CHECK(fclose(out) == 0);
    line = strstr(text, "\nurl = ");
    FUZZ_CHECK(line != NULL);
    if (has_password(config->url))
        FUZZ_CHECK(memmem(line, strcspn(line + 1, "\n"), secret, strlen(secret)) == NULL);
    free(text);
}

static void read_service(void)
{
    static char name[] = "pawl-orders";
    char *argv[] = { name, NULL };
    static FILE *err;
    struct config config;

    if (err == NULL)
        err = fopen("/dev/null", "we");
    FUZZ_CHECK(err != NULL);
    if (config_load(&config, 1, argv, err) < 0)
        return;
    FUZZ_CHECK(config.port >= 0 && config.port <= 65535 && config.max_body >= 256);
    FUZZ_CHECK(config.max_hold_ms >= config.lease_ms && config.n_stock <= CONFIG_STOCK_MAX);
    check_print(&config);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    write_file(data, len);
    read_command();
    read_service();
    return 0;
}
