/* fork() and descriptor handling. Inherited handles are unusable, and the parent is unaffected. */
#include "lib/fixture.h"

#include <dirent.h>
#include <fcntl.h>
#include <signal.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

static int wait_for(pid_t pid)
{
    int status = 0;

    assert_int_equal(waitpid(pid, &status, 0), pid);
    return WIFEXITED(status) ? WEXITSTATUS(status) : 128 + WTERMSIG(status);
}

/* Exits through exec, or Valgrind would report the parent's thread memory as leaked. */
static _Noreturn void end_child(int code)
{
    char text[32];

    (void)snprintf(text, sizeof text, "exit %d", code);
    (void)execl("/bin/sh", "sh", "-c", text, (char *)NULL);
    _exit(127);
}

/* Calls the API in the child. Returns the index of the first wrong result, or 0. */
static int misuse_everything(struct pawl_client *client, struct pawl_lock *lock)
{
    struct pawl_stats stats = { .size = sizeof stats };
    struct pawl_lock_info *info = NULL;
    struct pawl_lock *other = NULL;
    struct done done;

    if (pawl_lock_check(lock) != PAWL_EFORKED)
        return 1;
    if (pawl_lock_release(lock) != PAWL_EFORKED)
        return 2;
    if (pawl_lock_extend(lock, 1000) != PAWL_EFORKED || pawl_lock_fd(lock) != PAWL_EFORKED)
        return 3;
    if (pawl_lock_acquire(client, "x", NULL, &other) != PAWL_EFORKED)
        return 4;
    if (pawl_lock_acquire_async(client, "x", NULL, on_acquired, &done, NULL) != PAWL_EFORKED)
        return 5;
    if (pawl_client_fd(client) != PAWL_EFORKED || pawl_client_dispatch(client, 0) != PAWL_EFORKED)
        return 6;
    if (pawl_inspect(client, "job", &info) != PAWL_EFORKED)
        return 7;
    if (pawl_force_release(client, "job", 0, PAWL_FORCE_NOW) != PAWL_EFORKED)
        return 8;
    if (pawl_client_stats(client, &stats) != PAWL_EFORKED ||
        pawl_client_ready(client, 0) != PAWL_EFORKED || pawl_cancel(client, 1) != PAWL_EFORKED)
        return 9;
    if (pawl_lock_remaining_ms(lock) != 0)
        return 11;
    pawl_lock_free(lock);
    pawl_client_close(client);
    return 0;
}

static void child_can_do_nothing_to_the_parents_lock(void **state)
{
    struct server *s = *state;
    struct pawl_client *client = open_client(s->url, NULL);
    struct pawl_lock *lock = acquire_ok(client, "job", 900, 0);
    pid_t pid = fork();

    if (pid == 0)
        end_child(misuse_everything(client, lock));
    assert_int_equal(wait_for(pid), 0);
    ALWAYS(1500, pttl(s, "job") > 0); /* the parent keeps renewing */
    EXPECT_RESULT(pawl_lock_check(lock), 0);
    EXPECT_RESULT(release_and_free(lock), 0);
    assert_false(exists(s, "job"));
    pawl_client_close(client);
}

static void child_may_open_its_own_client(void **state)
{
    struct server *s = *state;
    const char *kind = getenv("PAWL_SANITIZE");
    struct pawl_client *client;
    struct pawl_lock *lock;
    pid_t pid;

    if (kind != NULL && strcmp(kind, "thread") == 0)
        skip(); /* TSan does not support threads after a multithreaded fork */
    client = open_client(s->url, NULL);
    lock = acquire_ok(client, "job", 5000, 0);
    pid = fork();
    if (pid == 0) {
        struct pawl_client *own = NULL;
        struct pawl_lock *other = NULL;
        struct pawl_lock_options opts = lock_options(5000, 0);
        int rc = 0;

        if (pawl_client_open(s->url, NULL, &own) != 0)
            end_child(1);
        if (pawl_lock_acquire(own, "job", &opts, &other) != PAWL_EBUSY)
            rc = 2;
        else if (pawl_lock_acquire(own, "mine", &opts, &other) != 0)
            rc = 3;
        else if (pawl_lock_release(other) != 0)
            rc = 4;
        else if (pawl_lock_check(lock) != PAWL_EFORKED)
            rc = 5;
        pawl_lock_free(other);
        pawl_client_close(own);
        end_child(rc);
    }
    assert_int_equal(wait_for(pid), 0);
    EXPECT_RESULT(pawl_lock_check(lock), 0);
    EXPECT_RESULT(release_and_free(lock), 0);
    pawl_client_close(client);
}

struct forker {
    int n;
    pid_t pid; /* 0: this is the child */
};

static void fork_once(void *arg, int result, struct pawl_lock_info *info)
{
    struct forker *f = arg;

    (void)result;
    (void)info;
    if (f->n++ == 0)
        f->pid = fork();
    if (f->pid == 0)
        alarm(10);
}

static void ignore_log(void *arg, enum pawl_log_level level, enum pawl_log_kind kind,
                       const char *line)
{
    (void)arg;
    (void)level;
    (void)kind;
    (void)line;
}

/* A child forked in a completion returns into the parent's dispatch loop. */
static void fork_in_completion_stops_dispatch_in_child(void **state)
{
    struct server *s = *state;
    struct pawl_client *client = open_client(s->url, NULL);
    struct forker f = { .pid = -1 };
    int rc = 0;

    for (int i = 0; i < 3; i++)
        EXPECT_RESULT(pawl_inspect_async(client, "none", fork_once, &f), 0);
    while (f.n < 3 && rc >= 0) {
        rc = pawl_client_dispatch(client, 0);
        if (f.pid == 0)
            end_child(rc == PAWL_EFORKED && f.n == 1 ? 0 : 1);
    }
    assert_int_equal(wait_for(f.pid), 0);
    assert_int_equal(f.n, 3);
    pawl_client_close(client);
}

/* As above, for completions run by pawl_client_close(). */
static void fork_during_close_does_not_affect_parent(void **state)
{
    struct server *s = *state;
    struct pawl_client_options opts = { PAWL_SIZE };
    struct pawl_client *client;
    struct forker f = { .pid = -1 };

    opts.log = ignore_log; /* starts the log thread */
    client = open_client(s->url, &opts);
    for (int i = 0; i < 3; i++)
        EXPECT_RESULT(pawl_inspect_async(client, "none", fork_once, &f), 0);
    pawl_client_close(client);
    if (f.pid == 0)
        _exit(f.n == 1 ? 0 : 1);
    assert_int_equal(wait_for(f.pid), 0);
    assert_int_equal(f.n, 3);
}

static int connections(struct server *s, const char *name)
{
    redisReply *r = server_command(s, "CLIENT LIST");
    const char *at = r->str;
    int n = 0;

    while ((at = strstr(at, name)) != NULL) {
        n++;
        at++;
    }
    freeReplyObject(r);
    return n;
}

/* A child's copy of the socket must not keep the connection open. */
static void no_connection_outlives_its_client_in_a_child(void **state)
{
    struct server *s = *state;
    const char *const urls[] = { s->url, s->tcp_url };
    struct pawl_client_options opts = { PAWL_SIZE };

    opts.name = "forker";
    for (size_t i = 0; i < N_OF(urls); i++) {
        struct pawl_client *client = open_client(urls[i], &opts);
        pid_t pid = fork();

        if (pid == 0) {
            prctl(PR_SET_PDEATHSIG, SIGKILL);
            pause();
            end_child(0);
        }
        assert_int_equal(connections(s, "name=forker"), 1);
        server_pause(s);
        EXPECT_RESULT(acquire_fails(client, "job", 5000, 0), PAWL_EINDETERMINATE); /* disconnects */
        server_resume(s);
        EXPECT_RESULT(release_and_free(acquire_ok(client, "job", 5000, 5000)), 0);
        assert_int_equal(connections(s, "name=forker"), 1); /* the new one */
        pawl_client_close(client);
        EVENTUALLY(2000, connections(s, "name=forker") == 0);
        kill(pid, SIGKILL);
        assert_int_equal(wait_for(pid), 128 + SIGKILL);
    }
}

/* Exit handlers and flushes of the child release nothing. */
static void child_that_exits_releases_nothing(void **state)
{
    struct server *s = *state;
    struct pawl_client *client = open_client(s->url, NULL);
    struct pawl_lock *lock = acquire_ok(client, "job", 5000, 0);
    pid_t pid = fork();

    if (pid == 0) {
        PAWL_SCOPED struct pawl_lock *scoped = lock;

        end_child(scoped == NULL);
    }
    assert_int_equal(wait_for(pid), 0);
    assert_true(exists(s, "job"));
    EXPECT_RESULT(release_and_free(lock), 0);
    pawl_client_close(client);
}

/* Counts descriptors without O_CLOEXEC, ignoring those in @before. */
static size_t inherited(const bool *before, size_t n)
{
    DIR *dir = opendir("/proc/self/fd");
    const struct dirent *entry;
    size_t n_found = 0;

    assert_non_null(dir);
    while ((entry = readdir(dir)) != NULL) {
        char path[300];
        char *text;
        unsigned flags = 0;
        size_t fd = (size_t)strtoul(entry->d_name, NULL, 10);

        if (entry->d_name[0] == '.' || (fd < n && before[fd]))
            continue;
        snprintf(path, sizeof path, "/proc/self/fdinfo/%s", entry->d_name);
        text = read_file(path, NULL);
        if (text != NULL && sscanf(strstr(text, "flags:"), "flags: %o", &flags) == 1)
            n_found += (flags & 02000000) == 0; /* O_CLOEXEC */
        free(text);
    }
    closedir(dir);
    return n_found;
}

static void every_descriptor_is_closed_on_exec(void **state)
{
    struct server *s = *state;
    bool before[256];
    struct pawl_client *client;
    struct pawl_lock *lock;

    for (int fd = 0; fd < (int)N_OF(before); fd++)
        before[fd] = fcntl(fd, F_GETFD) != -1;
    client = open_client(s->tcp_url, NULL);
    lock = acquire_ok(client, "job", 5000, 0);
    assert_true(pawl_lock_fd(lock) >= 0);
    EXPECT_RESULT(acquire_times_out(client, "job", 30000, FIRST_WAIT_MS),
                  PAWL_EBUSY); /* the subscriber is open */
    assert_int_equal(inherited(before, N_OF(before)), 0);
    EXPECT_RESULT(release_and_free(lock), 0);
    pawl_client_close(client);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        SERVED(child_can_do_nothing_to_the_parents_lock),
        SERVED(child_may_open_its_own_client),
        SERVED(fork_in_completion_stops_dispatch_in_child),
        SERVED(fork_during_close_does_not_affect_parent),
        SERVED(no_connection_outlives_its_client_in_a_child),
        SERVED(child_that_exits_releases_nothing),
        SERVED(every_descriptor_is_closed_on_exec),
    };

    return RUN_SERVED(tests);
}
