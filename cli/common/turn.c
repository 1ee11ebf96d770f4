/* Makes parallel nested runs of one lock take turns. See turn.h for the design. */
#include "common/turn.h"

#include <fcntl.h>
#include <inttypes.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/types.h>

#include "output/format.h"
#include "output/message.h"

/* A record lock on this file creates nothing that pawl would have to remove, and the kernel frees
 * it even after SIGKILL. Every user can open the file, also in a hardened service. /dev/null would
 * not do: a daemon that is given it as its PID file locks all of its bytes. */
#define TURN_FILE "/dev/zero"
/* Lists the offsets that the enclosing nested runs have locked. */
#define TURNS_VARIABLE "PAWL_TURNS"

/* FNV-1a, shortened so that the result and the offsets after it fit in an off_t. */
static uint64_t offset_for(const char *text)
{
    uint64_t hash = UINT64_C(0xcbf29ce484222325);

    for (; *text != '\0'; text++)
        hash = (hash ^ (unsigned char)*text) * UINT64_C(0x100000001b3);
    return hash >> 2;
}

int turn_open(struct turn *turn, const char *owner, const char *name, bool is_shared)
{
    const char *outer = getenv(TURNS_VARIABLE);
    uint64_t offset = offset_for(format_text("%s %s", owner, name));

    if (outer == NULL)
        outer = "";
    while (strstr(outer, format_text("%016" PRIx64, offset)) != NULL)
        offset++;
    *turn = (struct turn){ .fd = open(TURN_FILE, O_RDWR | O_CLOEXEC),
                           .offset = (off_t)offset,
                           .is_shared = is_shared };
    if (turn->fd < 0)
        return print_system_error(_("a nested run without --owner needs /dev/zero"));
    if (setenv(TURNS_VARIABLE, format_text("%s%016" PRIx64 ",", outer, offset), 1) < 0)
        return print_system_error("setenv");
    return 0;
}

/* The lock belongs to the open file description, which the frontend and the supervisor share. */
static bool set_lock(const struct turn *turn, short type)
{
    struct flock byte = {
        .l_type = type, .l_whence = SEEK_SET, .l_start = turn->offset, .l_len = 1
    };

    return fcntl(turn->fd, F_OFD_SETLK, &byte) == 0;
}

bool turn_try_acquire(const struct turn *turn)
{
    return set_lock(turn, turn->is_shared ? F_RDLCK : F_WRLCK);
}

void turn_release(const struct turn *turn)
{
    (void)set_lock(turn, F_UNLCK);
}
