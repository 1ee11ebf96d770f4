/* Detects that the process has forked, with a counter that each child increments. It uses atomics,
 * because a mutex that another thread holds during fork() would stay locked in the child. */
#include <errno.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stddef.h>

#include "platform/platform.h"

static atomic_uint current_generation;
static atomic_bool has_handler;

static void start_generation(void)
{
    atomic_fetch_add(&current_generation, 1);
}

int pawli_fork_watch(unsigned *ret_generation)
{
    /* Two threads can race here and both register the handler. That is harmless: a fork then raises
     * the generation by more than 1, and it only needs to change. */
    if (!atomic_load(&has_handler) && pthread_atfork(NULL, NULL, start_generation) != 0) {
        errno = ENOMEM;
        return PAWL_ESYSTEM;
    }
    atomic_store(&has_handler, true);
    *ret_generation = atomic_load(&current_generation);
    return 0;
}

/* Each fork() increments the generation in the child, so a different value means a forked process.
 * model: watchdog/fork */
bool pawli_forked(unsigned generation)
{
    return atomic_load_explicit(&current_generation, memory_order_relaxed) != generation;
}

void pawli_at_fork(void (*before)(void), void (*in_parent)(void), void (*in_child)(void))
{
    (void)pthread_atfork(before, in_parent, in_child);
}
