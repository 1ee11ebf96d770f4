/* Truncates replies and requests, and drops every reply. With PAWL_EVERY_POINT, it truncates
 * replies at every byte and requests at every seventh byte. */
#include "platform/failures/sweep.h"

int main(int argc, char **argv)
{
    static const struct sweep sweeps[] = {
        { "a reply is cut", 0, false, BREAKS_REPLY, 1 },
        { "a request is cut", 0, false, BREAKS_REQUEST, 7 },
        { "a reply is lost", 0, true, BREAKS_SILENTLY, 1 },
    };

    return run_sweeps(sweeps, sizeof sweeps / sizeof sweeps[0], argc > 1 ? argv[1] : NULL);
}
