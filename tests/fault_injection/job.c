/*
 * The job for `pawl run`: stays in the critical section for HOLD_MS. It logs the lock as held while
 * it runs, because `pawl run` must stop it before another owner can acquire.
 */
#include <errno.h>
#include <poll.h>
#include <stdlib.h>

#include "events.h"
#include "section.h"

#define STEP_MS 10

static const char *require_env(const char *name)
{
    const char *value = getenv(name);

    if (value == NULL) {
        errno = EINVAL;
        die(name);
    }
    return value;
}

int main(int argc, char **argv)
{
    struct section section;
    int64_t left_ms;

    if (argc != 5) {
        errno = EINVAL;
        die("usage: job RESOURCE EVENTS OP HOLD_MS");
    }
    left_ms = number(argv[4]);
    events_open(argv[2]);
    event(boot_ns(), "got %s PAWL_OK %s 0 1", argv[3], require_env("PAWL_FENCE"));
    section_begin(&section, resource_connect(argv[1]), require_env("PAWL_KEY"),
                  (uint64_t)number(require_env("PAWL_FENCE")), require_env("PAWL_OWNER"));
    for (; left_ms > 0; left_ms -= STEP_MS) {
        event(boot_ns(), "chk %s PAWL_OK 0", argv[3]);
        (void)poll(NULL, 0, STEP_MS);
    }
    section_end(&section, true);
    event(boot_ns(), "rel %s", argv[3]);
    return 0;
}
