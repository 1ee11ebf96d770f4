/* Makes parallel nested runs of one lock take turns. See turn.h for the design. */
#include "common/turn.h"

#include <fcntl.h>
#include <inttypes.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/types.h>
#include <unistd.h>

#include "output/format.h"
#include "output/message.h"
#include "sys/byte_lock.h"
#include "sys/clock.h"
#include "sys/pipes.h"
#include "sys/process.h"

/* Lists the ranges that the enclosing nested runs use. */
#define TURNS_VARIABLE "PAWL_TURNS"
/* Reading the pipes is costly, but must be repeated: a filter may not have started yet. */
#define SEARCH_PAUSE_MIN_NS (50 * NS_PER_MS)
#define SEARCH_PAUSE_MAX_NS (2000 * NS_PER_MS)

int turn_open(struct turn *turn, const char *owner, const char *name, bool is_shared)
{
    const char *outer = getenv(TURNS_VARIABLE);
    off_t range = byte_lock_range(format_text("%s %s", owner, name));

    if (outer == NULL)
        outer = "";
    while (strstr(outer, format_text("%016" PRIx64, (uint64_t)range)) != NULL)
        range += BYTE_RANGE_LEN;
    *turn = (struct turn){
        .fd = byte_lock_open(), .range = range, .pid = getpid(), .is_shared = is_shared
    };
    if (turn->fd < 0)
        return print_system_error(_("a nested run without --owner needs /dev/zero"));
    if (setenv(TURNS_VARIABLE, format_text("%s%016" PRIx64 ",", outer, (uint64_t)range), 1) < 0)
        return print_system_error("setenv");
    return 0;
}

/* A run's byte shows its PID, and whether it is a reader. */
static off_t own_byte(const struct turn *turn)
{
    return turn->range + 2 * (off_t)turn->pid + turn->is_shared;
}

/* Returns the PID of a sibling with a byte from @start to before @end that is in the way, or 0. */
static pid_t find_obstacle(const struct turn *turn, off_t start, off_t end)
{
    while (start < end) {
        struct flock found = byte_lock_find(turn->fd, start, end - start), earlier;
        bool goes_together;
        pid_t pid;

        if (found.l_type == F_UNLCK)
            return 0;
        /* The kernel reports the locks in any order. */
        while ((earlier = byte_lock_find(turn->fd, start, found.l_start - start)).l_type != F_UNLCK)
            found = earlier;
        start = MAX(found.l_start, start);
        pid = (pid_t)((start - turn->range) / 2);
        goes_together = turn->is_shared && start % 2 == 1;
        for (size_t i = 0; i < turn->n_partners; i++)
            goes_together |= turn->partners[i] == pid;
        if (!goes_together)
            return pid;
        start++;
    }
    return 0;
}

/* Returns true if the run @sibling reads this run's output, or has filled this run's input. Until
 * then, a sibling that writes to this run can end by itself, and keeps its turn alone. */
static bool is_needed_by(const struct turn *turn, pid_t sibling)
{
    size_t n = 0;
    struct process *list = session_list(&n);
    bool *own = check_allocation(calloc(2 * n + 1, sizeof *own)), *other = own + n;
    struct pipes pipes;
    bool is_connected;

    tree_select(list, n, turn->pid, own);
    tree_select(list, n, sibling, other);
    is_connected =
        pipes_read(&pipes, list, n) && (pipes_flow(&pipes, own, other) ||
                                        (turn->has_full_input && pipes_flow(&pipes, other, own)));
    free(pipes.ends);
    free(own);
    free(list);
    return is_connected;
}

/* Returns 0 with the turn, or else a sibling that is in the way. The first byte of the range keeps
 * two siblings from deciding at once. The locks belong to the open file description, which the
 * frontend and the supervisor share. */
static pid_t enter(const struct turn *turn)
{
    pid_t obstacle = turn->pid;

    if (!byte_lock_set(turn->fd, F_OFD_SETLKW, F_WRLCK, turn->range))
        return obstacle;
    obstacle = find_obstacle(turn, turn->range + 2, turn->range + BYTE_RANGE_LEN);
    if (obstacle == 0 && !byte_lock_set(turn->fd, F_OFD_SETLK, F_WRLCK, own_byte(turn)))
        obstacle = turn->pid;
    (void)byte_lock_set(turn->fd, F_OFD_SETLK, F_UNLCK, turn->range);
    return obstacle;
}

bool turn_try_acquire(struct turn *turn)
{
    pid_t obstacle;

    while ((obstacle = enter(turn)) != 0) {
        if (!turn->has_full_input && pipes_has_full_input())
            turn->has_full_input = true;
        else if (boot_ns() < turn->search_ns)
            return false;
        if (obstacle == turn->pid || !is_needed_by(turn, obstacle)) {
            turn->search_pause_ns =
                MIN(MAX(2 * turn->search_pause_ns, SEARCH_PAUSE_MIN_NS), SEARCH_PAUSE_MAX_NS);
            turn->search_ns = boot_ns() + turn->search_pause_ns;
            return false;
        }
        turn->search_ns = 0;
        turn->partners = check_allocation(
            reallocarray(turn->partners, turn->n_partners + 1, sizeof *turn->partners));
        turn->partners[turn->n_partners++] = obstacle;
    }
    return true;
}

void turn_release(const struct turn *turn)
{
    (void)byte_lock_set(turn->fd, F_OFD_SETLK, F_UNLCK, own_byte(turn));
}
