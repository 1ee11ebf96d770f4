/* The generation number is stored in a page that the kernel zeroes in a child (MADV_WIPEONFORK).
 * Unlike atfork handlers, this also detects clone(2). The code is lock-free, because a mutex held
 * during a fork would stay locked in the child. */
#include "runtime/fork.h"

#include <pthread.h>
#include <stdatomic.h>
#include <sys/mman.h>
#include <unistd.h>

#include <pawl.h>

static atomic_uint *_Atomic page;     /* holds 0 in a child that has opened no client yet */
static atomic_uint newest_generation; /* inherited by the child */

/* Fallback for gVisor and Linux before 4.14. It does not detect clone(2). */
static void wipe_in_child(void)
{
    atomic_uint *current = atomic_load(&page);

    if (current != NULL)
        atomic_store(current, 0);
}

static int map_page(atomic_uint **ret_page)
{
    size_t len = (size_t)sysconf(_SC_PAGESIZE);
    void *map = mmap(NULL, len, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    atomic_uint *none = NULL;

    if (map == MAP_FAILED)
        return PAWL_ESYSTEM;
    /* Set up wiping before publishing the page, because another thread may fork at any time. */
    if (madvise(map, len, MADV_WIPEONFORK) != 0 && pthread_atfork(NULL, NULL, wipe_in_child) != 0) {
        munmap(map, len);
        return PAWL_ESYSTEM;
    }
    *ret_page = map;
    if (!atomic_compare_exchange_strong(&page, &none, *ret_page)) {
        munmap(map, len); /* another thread was first */
        *ret_page = none;
    }
    return 0;
}

int pawli_fork_watch(unsigned *ret_generation)
{
    atomic_uint *current = atomic_load(&page);
    unsigned none = 0;
    int rc = current == NULL ? map_page(&current) : 0;

    if (rc < 0)
        return rc;
    /* Losing this race only skips a number. */
    if (atomic_load(current) == 0)
        (void)atomic_compare_exchange_strong(current, &none,
                                             atomic_fetch_add(&newest_generation, 1) + 1);
    *ret_generation = atomic_load(current);
    return 0;
}

/* model: watchdog/fork */
int pawli_forked(unsigned generation)
{
    return atomic_load_explicit(atomic_load_explicit(&page, memory_order_relaxed),
                                memory_order_relaxed) != generation;
}
