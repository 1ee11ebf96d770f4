/* Fork detection by a page that the kernel wipes in the child (MADV_WIPEONFORK): it also sees a
 * child made by clone(2), which runs no atfork handlers, and costs one load to ask. No mutex: a
 * thread that held it at the fork would hold it for ever in the child. */
#include "runtime/fork.h"

#include <pthread.h>
#include <stdatomic.h>
#include <sys/mman.h>
#include <unistd.h>

#include <pawl.h>

static atomic_uint *_Atomic page;     /* holds 0 in a child that has opened no client yet */
static atomic_uint newest_generation; /* ordinary memory: goes on counting in the child */

/* Linux before 4.14 and gVisor know no MADV_WIPEONFORK. There a child of fork() does it itself; one
 * made by clone(2) is not seen. */
static void wipe_in_child(void)
{
    atomic_uint *here = atomic_load(&page);

    if (here != NULL)
        atomic_store(here, 0);
}

static int map_page(atomic_uint **ret_page)
{
    size_t len = (size_t)sysconf(_SC_PAGESIZE);
    void *map = mmap(NULL, len, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    atomic_uint *none = NULL;

    if (map == MAP_FAILED)
        return PAWL_ESYSTEM;
    /* Before the page is known: no fork may come between. */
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
    atomic_uint *here = atomic_load(&page);
    unsigned none = 0;
    int rc = here == NULL ? map_page(&here) : 0;

    if (rc < 0)
        return rc;
    /* A number that is drawn for nothing does no harm. */
    if (atomic_load(here) == 0)
        (void)atomic_compare_exchange_strong(here, &none,
                                             atomic_fetch_add(&newest_generation, 1) + 1);
    *ret_generation = atomic_load(here);
    return 0;
}

/* model: watchdog/fork */
int pawli_forked(unsigned generation)
{
    return atomic_load_explicit(atomic_load_explicit(&page, memory_order_relaxed),
                                memory_order_relaxed) != generation;
}
