/* The job of a `pawl run`: a visit at the judge's resource, for as long as told. While it lives, it
 * claims to hold the lock, since pawl run ends it before anybody else can have it.
 *
 *   visit JUDGE EVENTS OP HOLD_MS          with PAWL_KEY, PAWL_FENCE and PAWL_OWNER */
#include <errno.h>
#include <poll.h>
#include <stdlib.h>

#include "events.h"
#include "section.h"

#define STEP_MS 10

static const char *setting(const char *name)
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
        die("usage: visit JUDGE EVENTS OP HOLD_MS");
    }
    left_ms = number(argv[4]);
    events_open(argv[2]);
    event(boot_ns(), "got %s PAWL_OK %s 0 1", argv[3], setting("PAWL_FENCE"));
    section_begin(&section, judge_connect(argv[1]), setting("PAWL_KEY"),
                  (uint64_t)number(setting("PAWL_FENCE")), setting("PAWL_OWNER"));
    for (; left_ms > 0; left_ms -= STEP_MS) {
        event(boot_ns(), "chk %s PAWL_OK 0", argv[3]);
        (void)poll(NULL, 0, STEP_MS);
    }
    section_end(&section, true);
    event(boot_ns(), "rel %s", argv[3]);
    return 0;
}
