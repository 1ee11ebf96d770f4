/*
 * The client under test. It uses only the public API, and writes what it sees to standard output
 * in the format of history.py.
 *
 *     worker URL NAME SEED LEASE_MS CALLER...   acquire and release until SIGTERM
 *     worker URL NAME SEED LEASE_MS             list the store's locks until SIGTERM
 *     worker OPERATION HOLD_MS                  be the job of `pawl run`
 *
 * CALLER has the fields of Caller in workload.py, separated by spaces. SIGUSR1 triggers a burst of
 * forks. SIGUSR2 triggers one second of timer signals at 10 kHz.
 */
#include <dirent.h>
#include <errno.h>
#include <inttypes.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/time.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include <pawl.h>
#include <pawl_admin.h>

#define MS INT64_C(1000000)
#define N_FORKS 40
#define ROUNDS_PER_CLIENT 40

enum state { IDLE, ACQUIRING, HELD, RELEASING };

struct caller {
    char api[16];
    char mode[16];
    char stem[32];
    int n_names, rotate_s, wait_ms, hold_ms, idle_ms, record_every;

    struct pawl_client *client;
    unsigned number, seed, n_ops;
    pthread_t thread;

    /* The current operation. */
    char op[64];
    char name[64];
    const char *names[2];
    size_t n_keys;
    struct pawl_owner *owner;
    struct pawl_lock_options options;
    struct pawl_lock *lock;

    /* Asynchronous callers only. */
    enum state state;
    int64_t due_ns; /* when to acquire, cancel or release, depending on state; 0: never */
    uint64_t id;
};

static const char *url;
static const char *process_name;
static int lease_ms;
static struct pawl_client *client;
static struct caller *callers;
static int n_callers;
static atomic_bool stop;

static _Noreturn void die(const char *why)
{
    fprintf(stderr, "worker: %s\n", why);
    exit(1);
}

static void must(int rc)
{
    if (rc < 0)
        die(pawl_error_detail());
}

static int parse_int(const char *text)
{
    int number;

    if (sscanf(text, "%d", &number) != 1)
        die(text);
    return number;
}

static int64_t clock_ns(clockid_t clock)
{
    struct timespec now;

    clock_gettime(clock, &now);
    return now.tv_sec * 1000 * MS + now.tv_nsec;
}

static int64_t boot_ns(void)
{
    return clock_ns(CLOCK_BOOTTIME);
}

static int random_below(struct caller *c, int n)
{
    return n == 0 ? 0 : rand_r(&c->seed) % n;
}

/* ---- events ---- */

/* One write per line keeps lines whole, with concurrent writers and after SIGKILL. */
__attribute__((format(printf, 3, 4))) static void event(const struct caller *c, int64_t at_ns,
                                                        const char *format, ...)
{
    char text[400];
    char line[sizeof text + 32];
    va_list args;
    int len;

    if (c != NULL && c->n_ops % (unsigned)c->record_every != 0)
        return;
    va_start(args, format);
    (void)vsnprintf(text, sizeof text, format, args);
    va_end(args);
    len = snprintf(line, sizeof line, "%" PRId64 " %s\n", at_ns, text);
    while (write(STDOUT_FILENO, line, (size_t)len) < 0)
        if (errno != EINTR)
            die(strerror(errno));
}

static bool record_check(const struct caller *c, const char *op, struct pawl_lock *lock)
{
    /* Read the time first, so that a pause cannot make the result appear more recent. */
    int64_t at_ns = boot_ns();
    int64_t left_ms = pawl_lock_remaining_ms(lock);
    bool held = pawl_lock_check(lock) == PAWL_OK;

    if (held)
        event(c, at_ns, "held %s %" PRId64, op, left_ms);
    return held;
}

static void record_acquire(const struct caller *c, const char *op)
{
    const struct pawl_lock_options *o = &c->options;

    for (size_t i = 0; i < c->n_keys; i++)
        event(c, boot_ns(), "acquire %s %s %s %d %s", op, c->names[i], c->mode,
              o->wait_ms == PAWL_NO_WAIT ? 0 : (int)o->wait_ms, pawl_owner_text(c->owner));
}

static void record_result(const struct caller *c, const char *op, int rc, struct pawl_lock *lock)
{
    int64_t wall_us = clock_ns(CLOCK_REALTIME) / 1000;
    int64_t at_ns = boot_ns();

    if (rc < 0) {
        event(c, at_ns, "refused %s %s", op, pawl_result_name(rc));
        return;
    }
    for (size_t i = 0; i < c->n_keys; i++)
        event(c, at_ns, "granted %s %s %" PRIu64 " %d %" PRId64, op, c->names[i],
              pawl_lock_name_token(lock, c->names[i]), pawl_lock_hold_count(lock), wall_us);
    (void)record_check(c, op, lock);
}

static void on_event(void *arg, struct pawl_lock *lock, enum pawl_event what, int result)
{
    const struct caller *c = arg;

    (void)lock;
    if (what == PAWL_EVENT_LOST)
        event(c, boot_ns(), "lost %s %s", c->op, pawl_result_name(result));
}

static void on_log(void *arg, enum pawl_log_level level, enum pawl_log_kind kind, const char *line)
{
    (void)arg;
    (void)level;
    (void)kind;
    fprintf(stderr, "%" PRId64 " %s\n", boot_ns(), line);
}

/* ---- callers ---- */

static struct pawl_client *open_client(void)
{
    struct pawl_client_options o = { PAWL_SIZE, .name = process_name, .lease_ms = lease_ms,
                                     .log = on_log, .log_level = PAWL_LOG_INFO };
    struct pawl_client *opened;

    must(pawl_client_open(url, &o, &opened));
    return opened;
}

/* Applies the caller's mode. Returns false if the store does not support it. */
static bool configure(struct caller *c)
{
    unsigned needs = 0;

    c->options = (struct pawl_lock_options){ PAWL_SIZE, .on_event = on_event, .on_event_arg = c };
    c->names[0] = c->name;
    c->names[1] = "other";
    c->n_keys = strcmp(c->mode, "multi-key") == 0 ? 2 : 1;
    if (strcmp(c->mode, "shared") == 0) {
        needs = PAWL_CAP_SHARED;
        c->options.mode = PAWL_MODE_SHARED;
    } else if (strcmp(c->mode, "semaphore") == 0) {
        needs = PAWL_CAP_SEMAPHORE;
        c->options.mode = PAWL_MODE_SEMAPHORE;
        c->options.limit = 2; /* PERMITS in history.py */
    } else if (strcmp(c->mode, "min-hold") == 0) {
        needs = PAWL_CAP_MIN_HOLD;
        c->options.min_hold_ms = 1500; /* MIN_HOLD_NS in history.py */
    }
    return (pawl_client_capabilities(client) & needs) == needs;
}

/* Chooses a name, an owner and a wait timeout. Short holders often only try. */
static void begin_operation(struct caller *c)
{
    int wait_ms = c->wait_ms;

    if (c->hold_ms < lease_ms)
        wait_ms = random_below(c, 3) == 0 ? 0 : random_below(c, wait_ms);
    (void)snprintf(c->op, sizeof c->op, "%s.%u.%u", process_name, c->number, ++c->n_ops);
    (void)snprintf(c->name, sizeof c->name, "%s.%d.%d", c->stem, random_below(c, c->n_names),
                   c->rotate_s == 0 ? 0 : (int)(boot_ns() / (1000 * MS) / c->rotate_s));
    pawl_owner_free(c->owner);
    must(pawl_owner_new(NULL, &c->owner));
    c->options.owner = c->owner;
    c->options.wait_ms = wait_ms == 0 ? PAWL_NO_WAIT : wait_ms;
    record_acquire(c, c->op);
}

static void release(const struct caller *c, const char *op, struct pawl_lock *lock)
{
    int rc;

    event(c, boot_ns(), "release %s", op);
    rc = pawl_lock_release(lock);
    event(c, boot_ns(), "released %s %s", op, pawl_result_name(rc));
    pawl_lock_free(lock);
}

static void reenter(struct caller *c)
{
    struct pawl_lock_options o = c->options;
    struct pawl_lock *inner = NULL;
    char op[sizeof c->op + 8];
    int rc;

    (void)snprintf(op, sizeof op, "%s.inner", c->op);
    o.on_event = NULL;
    record_acquire(c, op);
    rc = pawl_lock_acquire(c->client, c->name, &o, &inner);
    record_result(c, op, rc, inner);
    if (rc == PAWL_OK)
        release(c, op, inner);
}

static void hold_once(struct caller *c)
{
    int64_t end_ns;
    int rc;

    begin_operation(c);
    if (c->n_keys > 1)
        rc = pawl_lock_acquire_many(c->client, c->names, c->n_keys, &c->options, &c->lock);
    else
        rc = pawl_lock_acquire(c->client, c->name, &c->options, &c->lock);
    record_result(c, c->op, rc, c->lock);
    if (rc < 0)
        return;
    if (strcmp(c->mode, "exclusive") == 0 && random_below(c, 4) == 0)
        reenter(c);
    end_ns = boot_ns() + random_below(c, c->hold_ms) * MS;
    while (record_check(c, c->op, c->lock) && boot_ns() < end_ns && !stop)
        (void)poll(NULL, 0, (c->hold_ms < lease_ms ? c->hold_ms / 4 : lease_ms / 40));
    release(c, c->op, c->lock);
}

static void *call_blocking(void *caller)
{
    struct caller *c = caller;
    bool own_client = strcmp(c->api, "reopening") == 0;

    while (!stop) {
        if (own_client)
            c->client = open_client();
        for (int i = 0; i < ROUNDS_PER_CLIENT && !stop; i++) {
            hold_once(c);
            (void)poll(NULL, 0, 20 + random_below(c, c->idle_ms));
        }
        if (own_client)
            pawl_client_close(c->client);
    }
    return NULL;
}

static void enter(struct caller *c, enum state state, int max_delay_ms)
{
    c->state = state;
    c->due_ns = max_delay_ms == 0 ? 0 : boot_ns() + random_below(c, max_delay_ms) * MS;
}

static void on_acquired(void *caller, int rc, struct pawl_lock *lock)
{
    struct caller *c = caller;

    record_result(c, c->op, rc, lock);
    c->lock = lock;
    if (rc == PAWL_OK)
        enter(c, HELD, c->hold_ms);
    else
        enter(c, IDLE, c->idle_ms);
}

static void on_released(void *caller, int rc)
{
    struct caller *c = caller;

    event(c, boot_ns(), "released %s %s", c->op, pawl_result_name(rc));
    pawl_lock_free(c->lock);
    enter(c, IDLE, c->idle_ms);
}

static void on_due(struct caller *c)
{
    c->due_ns = 0;
    if (c->state == ACQUIRING) {
        (void)pawl_cancel(client, c->id);
    } else if (c->state == HELD) {
        (void)record_check(c, c->op, c->lock);
        enter(c, RELEASING, 0);
        event(c, boot_ns(), "release %s", c->op);
        must(pawl_lock_release_async(c->lock, on_released, c));
    } else if (!stop) {
        begin_operation(c);
        enter(c, ACQUIRING, random_below(c, 3) == 0 ? c->wait_ms / 10 : 0);
        must(pawl_lock_acquire_async(client, c->name, &c->options, on_acquired, c, &c->id));
    }
}

/* One event loop runs all asynchronous callers. It cancels some of their acquires. */
static void *call_async(void *unused)
{
    bool busy = true;

    while (busy || !stop) {
        must(pawl_client_dispatch(client, 10));
        busy = false;
        must(pawl_client_cork(client, 1));
        for (struct caller *c = callers; c < callers + n_callers; c++) {
            if (c->due_ns != 0 && c->due_ns <= boot_ns())
                on_due(c);
            busy = busy || c->state != IDLE;
        }
        must(pawl_client_cork(client, 0));
    }
    return unused;
}

/* Records the holders as the store reports them. An evicted lock may have lost its owners. */
static void *observe(void *unused)
{
    for (; !stop; (void)poll(NULL, 0, lease_ms / 8)) {
        int64_t at_ns = boot_ns();
        struct pawl_lock_list *list;

        if (pawl_list(client, NULL, 0, 0, &list) < 0)
            continue;
        for (size_t i = 0; i < list->n_locks; i++) {
            const struct pawl_lock_info *info = list->locks[i];

            for (size_t h = 0; h < info->holders_len; h++)
                event(NULL, at_ns, "listed %s %s %" PRId64 " %" PRId64 " %zu %d", info->name,
                      info->holders[h]->owner[0] != '\0' ? info->holders[h]->owner : "?",
                      info->holders[h]->count, info->holders[h]->remaining_ms, info->n_holders,
                      info->limit);
        }
        pawl_lock_list_free(list);
    }
    return unused;
}

/* ---- the process ---- */

static void ignore_signal(int number)
{
    (void)number;
}

static void signal_storm(void)
{
    int64_t end_ns = boot_ns() + 1000 * MS;

    /* No SA_RESTART, so any system call can fail with EINTR. */
    sigaction(SIGALRM, &(struct sigaction){ .sa_handler = ignore_signal }, NULL);
    setitimer(ITIMER_REAL, &(struct itimerval){ { 0, 100 }, { 0, 100 } }, NULL);
    while (boot_ns() < end_ns)
        (void)poll(NULL, 0, 10);
    setitimer(ITIMER_REAL, &(struct itimerval){ { 0, 0 }, { 0, 0 } }, NULL);
}

/* A child that exits must not affect the parent's locks. */
static void fork_storm(void)
{
    for (int i = 0; i < N_FORKS; i++) {
        if (fork() != 0)
            continue;
        pawl_client_close(client);
        if (pawl_client_ready(client, 0) != PAWL_EFORKED)
            _exit(1);
        /* A sanitizer would wait for the parent's threads, or report their memory as leaked. */
        if (getenv("PAWL_SANITIZE") != NULL)
            (void)execlp("true", "true", (char *)NULL);
        exit(0);
    }
    for (int i = 0; i < N_FORKS; i++) {
        int status = 0;

        if (TEMP_FAILURE_RETRY(wait(&status)) < 0 || status != 0)
            die("a forked child failed");
    }
}

static void run_until_sigterm(const sigset_t *signals)
{
    struct pawl_stats stats = { .size = sizeof stats };
    int number;

    while ((number = sigtimedwait(signals, NULL, &(struct timespec){ .tv_sec = 1 })) != SIGTERM) {
        uint64_t late_before = stats.late_renewals;

        if (number == SIGUSR1)
            fork_storm();
        else if (number == SIGUSR2)
            signal_storm();
        must(pawl_client_stats(client, &stats));
        if (stats.late_renewals > late_before)
            event(NULL, boot_ns(), "late %s", process_name);
    }
    stop = true;
}

static int count_entries(const char *path)
{
    DIR *folder = opendir(path);
    int n = 0;

    if (folder == NULL)
        die(path);
    while (readdir(folder) != NULL)
        n++;
    closedir(folder);
    return n;
}

static void start_thread(pthread_t *thread, void *(*run)(void *), void *arg)
{
    if (pthread_create(thread, NULL, run, arg) != 0)
        die("cannot start a thread");
}

static void start_caller(struct caller *c, const char *text)
{
    if (sscanf(text, "%15s %15s %31s %d %d %d %d %d %d", c->api, c->mode, c->stem, &c->n_names,
               &c->rotate_s, &c->wait_ms, &c->hold_ms, &c->idle_ms, &c->record_every) != 9)
        die(text);
    c->client = client;
    if (!configure(c))
        return;
    if (strcmp(c->api, "async") == 0)
        enter(c, IDLE, c->idle_ms);
    else
        start_thread(&c->thread, call_blocking, c);
}

/* `pawl run` must stop its job before another owner can acquire, so a running job counts as held.
 */
static int run_job(const char *op, int hold_ms)
{
    int64_t wall_us = clock_ns(CLOCK_REALTIME) / 1000;
    const char *name = getenv("PAWL_KEY");
    const char *token = getenv("PAWL_FENCE");

    if (name == NULL || token == NULL)
        die("the job must be started by pawl run");
    event(NULL, boot_ns(), "granted %s %s %s 1 %" PRId64, op, name, token, wall_us);
    for (; hold_ms >= 0; hold_ms -= 10) {
        event(NULL, boot_ns(), "held %s 0", op);
        (void)poll(NULL, 0, 10);
    }
    event(NULL, boot_ns(), "release %s", op);
    return 0;
}

int main(int argc, char **argv)
{
    int n_fds = count_entries("/proc/self/fd");
    int n_threads = count_entries("/proc/self/task");
    pthread_t loop;
    sigset_t signals;

    if (argc == 3)
        return run_job(argv[1], parse_int(argv[2]));
    if (argc < 5)
        die("usage: worker URL NAME SEED LEASE_MS [CALLER...]");
    sigemptyset(&signals);
    sigaddset(&signals, SIGTERM);
    sigaddset(&signals, SIGUSR1);
    sigaddset(&signals, SIGUSR2);
    pthread_sigmask(SIG_BLOCK, &signals, NULL);
    url = argv[1];
    process_name = argv[2];
    lease_ms = parse_int(argv[4]);
    client = open_client();
    event(NULL, boot_ns(), "opened %s %d", process_name,
          (pawl_client_capabilities(client) & PAWL_CAP_FIFO) != 0);
    n_callers = argc - 5;
    callers = calloc((size_t)n_callers + 1, sizeof *callers);
    if (callers == NULL)
        die("out of memory");
    for (int i = 0; i < n_callers; i++) {
        callers[i].number = (unsigned)i;
        callers[i].seed = (unsigned)(parse_int(argv[3]) + i);
        start_caller(&callers[i], argv[5 + i]);
    }
    start_thread(&loop, n_callers > 0 ? call_async : observe, NULL);
    run_until_sigterm(&signals);
    pthread_join(loop, NULL);
    for (struct caller *c = callers; c < callers + n_callers; c++) {
        if (c->thread != 0)
            pthread_join(c->thread, NULL);
        pawl_owner_free(c->owner);
    }
    pawl_client_close(client);
    free(callers);
    event(NULL, boot_ns(), "closed %s %d %d", process_name, count_entries("/proc/self/fd") - n_fds,
          count_entries("/proc/self/task") - n_threads);
    return 0;
}
