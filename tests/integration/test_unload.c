/* The library as part of a plug-in that its host unloads, while a name server still keeps one of
 * the library's threads waiting. Its code must be there when that one goes on. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <dirent.h>
#include <dlfcn.h>
#include <netdb.h>
#include <semaphore.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>
#include <pawl.h>

#include "lib/timing.h"

static const char *path;

static sem_t asked;
static sem_t answered;

/* Takes the system's place for the library too: no name server answers, and that takes its time. */
int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints,
                struct addrinfo **ret_list)
{
    (void)name;
    (void)service;
    (void)ret_list;
    if ((hints->ai_flags & AI_NUMERICHOST) != 0)
        return EAI_NONAME;
    sem_post(&asked);
    while (sem_wait(&answered) != 0)
        ;
    return EAI_FAIL;
}

static size_t threads(void)
{
    DIR *dir = opendir("/proc/self/task");
    size_t n = 0;

    assert_non_null(dir);
    while (readdir(dir) != NULL)
        n++;
    closedir(dir);
    return n - 2; /* . and .. */
}

/* This one, and the one that TSan keeps. */
static size_t usual_threads(void)
{
    const char *checker = getenv("PAWL_SANITIZE");

    return checker != NULL && strcmp(checker, "thread") == 0 ? 2 : 1;
}

static void the_last_thread_outlives_the_unloading(void **state)
{
    int (*client_open)(const char *, const struct pawl_client_options *, struct pawl_client **);
    void (*client_close)(struct pawl_client *);
    struct pawl_client *client = NULL;
    void *library = dlopen(path, RTLD_NOW);

    (void)state;
    assert_non_null(library);
    *(void **)&client_open = dlsym(library, "pawl_client_open");
    *(void **)&client_close = dlsym(library, "pawl_client_close");
    assert_int_equal(client_open("redis://somewhere", NULL, &client), 0);
    while (sem_wait(&asked) != 0)
        ;
    client_close(client);
    assert_int_equal(dlclose(library), 0);
    sem_post(&answered);
    EVENTUALLY(5000, threads() == usual_threads());
}

/* Not linked with the library, or it would never be unloaded. The argument is its file. */
int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_last_thread_outlives_the_unloading),
    };

    if (argc != 2)
        return 2;
    path = argv[1];
    sem_init(&asked, 0, 0);
    sem_init(&answered, 0, 0);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
