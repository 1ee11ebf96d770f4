/* A child that is forked while another thread is opening a client may open one itself. */
#include "unit.h"

#include <errno.h>
#include <pthread.h>
#include <semaphore.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#include "runtime/fork.h"

static sem_t opening;
static sem_t forked;
static bool stops;
static bool is_old; /* simulate a kernel without MADV_WIPEONFORK */

/* Overrides libc to block the thread that opens the first client. */
int madvise(void *addr, size_t len, int advice)
{
    if (stops) {
        stops = false;
        sem_post(&opening);
        sem_wait(&forked);
    }
    if (is_old) {
        errno = EINVAL;
        return -1;
    }
    return (int)syscall(SYS_madvise, addr, len, advice);
}

static void *open_client(void *ret_generation)
{
    assert_int_equal(pawli_fork_watch(ret_generation), 0);
    return NULL;
}

static void child_opens_while_the_parent_was_opening(void **state)
{
    unsigned of_parent = 0;
    unsigned of_child = 0;
    pthread_t thread;
    int status = 0;
    pid_t pid;

    (void)state;
    stops = true;
    sem_init(&opening, 0, 0);
    sem_init(&forked, 0, 0);
    assert_int_equal(pthread_create(&thread, NULL, open_client, &of_parent), 0);
    sem_wait(&opening);
    pid = fork();
    if (pid == 0) {
        alarm(10); /* kills a deadlocked child */
        _exit(pawli_fork_watch(&of_child) != 0 || pawli_forked(of_child) != 0);
    }
    sem_post(&forked);
    pthread_join(thread, NULL);
    assert_int_equal(waitpid(pid, &status, 0), pid);
    assert_int_equal(status, 0);
    assert_int_equal(pawli_forked(of_parent), 0);
}

static bool child_knows(void)
{
    unsigned generation = 0;
    int status = -1;
    pid_t pid;

    if (pawli_fork_watch(&generation) != 0)
        return false;
    pid = fork();
    if (pid == 0) {
        unsigned own = 0;

        if (!pawli_forked(generation) || pawli_fork_watch(&own) != 0)
            _exit(1);
        _exit(own == generation || !pawli_forked(generation) || pawli_forked(own));
    }
    return waitpid(pid, &status, 0) == pid && status == 0 && pawli_forked(generation) == 0;
}

static void fork_is_detected(void **state)
{
    (void)state;
    assert_true(child_knows());
}

/* Runs first and in its own process, because madvise() is called only once per process. */
static void fork_is_detected_without_wipeonfork(void **state)
{
    int status = -1;
    pid_t pid = fork();

    (void)state;
    if (pid == 0) {
        is_old = true;
        _exit(!child_knows());
    }
    assert_int_equal(waitpid(pid, &status, 0), pid);
    assert_int_equal(status, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(fork_is_detected_without_wipeonfork),
        cmocka_unit_test(child_opens_while_the_parent_was_opening),
        cmocka_unit_test(fork_is_detected),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
