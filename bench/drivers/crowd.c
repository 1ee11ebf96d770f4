/* One process of a crowd that wants one lock, with pawl's defaults. See ../flash_sale.py.
 *
 * usage: pawl-crowd URL NAME MODE [SETTING=NUMBER]...
 *
 * It prints "ready", starts when it reads a line, and prints its results as one line of JSON. It
 * exits at the end of its input, so that its CPU time can be read before that. */
#include <math.h>
#include <poll.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/queue.h>
#include <time.h>
#include <unistd.h>

#include <pawl_admin.h>

enum { PERMITS = 4, WRITE_EVERY = 10, NAME_SIZE = 128, FREE_SAMPLES_MAX = 10000 };
enum { WORK_MS = 5, FREE_INTERVAL_MS = 50, HELD_AT_ONCE = 100 };

static struct {
    double callers;   /* that acquire again after each release, and never give up */
    double rate;      /* of new callers per second, at random times */
    double wait_ms;   /* after which a new caller gives up */
    double cancel;    /* 1: it is canceled then. 0: it times out */
    double held;      /* other locks to hold throughout */
    double bystander; /* 1: also acquire free locks of other names */
    double warmup_ms; /* grants are counted from then on */
    double run_ms;    /* no callers arrive after this time */
    double drain;     /* 1: then wait until all callers have finished */
} settings = { .wait_ms = 5000 };

static struct {
    int grants, refused, errors;
    double late_ms; /* the longest delay of a refusal */
    double free_ms[FREE_SAMPLES_MAX];
    int n_free;
} results;

struct caller {
    TAILQ_ENTRY(caller) link;
    double due_ms; /* when it gives up, or when its work ends */
    uint64_t id;
    bool is_canceled;
    struct pawl_lock *lock;
};

/* Both are ordered by due_ms. */
static TAILQ_HEAD(, caller) waiting = TAILQ_HEAD_INITIALIZER(waiting),
                            working = TAILQ_HEAD_INITIALIZER(working);
static struct pawl_client *client;
static const char *hot_name, *mode;
static double start_ms;
static int n_callers, n_held;

static void require(bool condition, const char *message)
{
    if (!condition) {
        fprintf(stderr, "pawl-crowd: %s %s\n", message, pawl_error_detail());
        exit(1);
    }
}

static void require_ok(int rc)
{
    require(rc >= 0, pawl_result_name(rc));
}

/* Since the start. */
static double now_ms(void)
{
    struct timespec now;

    clock_gettime(CLOCK_MONOTONIC, &now);
    return (double)now.tv_sec * 1e3 + (double)now.tv_nsec / 1e6 - start_ms;
}

/* It sorts before the hot name, which is the harder case for a multi-key lock. */
static const char *unique_name(char name[NAME_SIZE])
{
    static int count;

    (void)snprintf(name, NAME_SIZE, "0:%d:%d", (int)getpid(), count++);
    return name;
}

static void record_error(int result)
{
    if (results.errors++ == 0)
        fprintf(stderr, "pawl-crowd: %s after %.0f ms: %s\n", pawl_result_name(result), now_ms(),
                pawl_error_detail());
}

/* ---- The crowd ---- */

static void on_acquired(void *arg, int result, struct pawl_lock *lock)
{
    struct caller *c = arg;
    double at_ms = now_ms();

    if (!c->is_canceled)
        TAILQ_REMOVE(&waiting, c, link);
    if (result == PAWL_OK) {
        results.grants += at_ms >= settings.warmup_ms && at_ms < settings.run_ms;
        c->lock = lock;
        c->due_ms = at_ms + (double)WORK_MS;
        TAILQ_INSERT_TAIL(&working, c, link);
        return;
    }
    if (result == PAWL_EBUSY || result == PAWL_ECANCELED) {
        results.refused++;
        results.late_ms = fmax(results.late_ms, at_ms - c->due_ms);
    } else if (result != PAWL_ECLOSED) {
        record_error(result);
    }
    n_callers--;
    free(c);
}

/* Each caller has its own owner, as a request of a web service does. */
static void start_caller(void)
{
    struct pawl_lock_options options = { PAWL_SIZE, .wait_ms = PAWL_FOREVER };
    struct caller *c = calloc(1, sizeof *c);
    char own_name[NAME_SIZE];
    const char *names[] = { hot_name, unique_name(own_name) };
    struct pawl_owner *owner;

    require(c != NULL, "out of memory");
    require_ok(pawl_owner_new(NULL, &owner));
    options.owner = owner;
    if (settings.rate > 0 && settings.cancel == 0)
        options.wait_ms = (int64_t)settings.wait_ms;
    if (strcmp(mode, "semaphore") == 0) {
        options.mode = PAWL_MODE_SEMAPHORE;
        options.limit = PERMITS;
    } else if (strcmp(mode, "read-write") == 0 && lrand48() % WRITE_EVERY != 0) {
        options.mode = PAWL_MODE_SHARED;
    }
    c->due_ms = now_ms() + settings.wait_ms;
    TAILQ_INSERT_TAIL(&waiting, c, link);
    n_callers++;
    require_ok(pawl_lock_acquire_many_async(client, names, strcmp(mode, "multi-key") == 0 ? 2 : 1,
                                            &options, on_acquired, c, &c->id));
    pawl_owner_free(owner);
}

static void on_released(void *arg, int result)
{
    if (result != PAWL_OK && result != PAWL_ECLOSED)
        record_error(result);
    n_callers--;
    free(arg);
    if (settings.callers > 0 && now_ms() < settings.run_ms)
        start_caller();
}

/* This and the next two functions do what is due, and return when to call them again. */
static double end_work(void)
{
    struct caller *c;

    while ((c = TAILQ_FIRST(&working)) != NULL && c->due_ms <= now_ms()) {
        TAILQ_REMOVE(&working, c, link);
        require_ok(pawl_lock_release_async(c->lock, on_released, c));
        pawl_lock_free(c->lock);
    }
    return c != NULL ? c->due_ms : HUGE_VAL;
}

static double cancel_callers(void)
{
    struct caller *c = NULL;

    while (settings.cancel > 0 && (c = TAILQ_FIRST(&waiting)) != NULL && c->due_ms <= now_ms()) {
        TAILQ_REMOVE(&waiting, c, link);
        c->is_canceled = true;
        require_ok(pawl_cancel(client, c->id));
    }
    return c != NULL ? c->due_ms : HUGE_VAL;
}

static double add_callers(void)
{
    static double next_ms;

    while (settings.rate > 0 && next_ms < settings.run_ms) {
        if (next_ms > now_ms())
            return next_ms;
        start_caller();
        next_ms -= log(1 - drand48()) * 1000 / settings.rate;
    }
    return HUGE_VAL;
}

/* ---- Other locks ---- */

static void on_free_lock(void *arg, int result, struct pawl_lock *lock)
{
    double *sample_ms = arg;

    *sample_ms = now_ms() - (double)((sample_ms - results.free_ms) * FREE_INTERVAL_MS);
    if (result != PAWL_OK && result != PAWL_ECLOSED)
        record_error(result);
    pawl_lock_free(lock);
}

/* Returns when to call it again. */
static double acquire_free_lock(void)
{
    double next_ms = results.n_free * FREE_INTERVAL_MS;
    char name[NAME_SIZE];

    if (settings.bystander == 0 || next_ms >= settings.run_ms || results.n_free == FREE_SAMPLES_MAX)
        return HUGE_VAL;
    if (next_ms <= now_ms()) {
        double *sample_ms = &results.free_ms[results.n_free++];

        *sample_ms = settings.run_ms - next_ms; /* in case it never ends */
        require_ok(pawl_lock_acquire_async(client, unique_name(name), NULL, on_free_lock, sample_ms,
                                           NULL));
    }
    return next_ms;
}

/* The handle lives until the process exits. */
static void on_held(void *arg, int result, struct pawl_lock *lock)
{
    (void)arg;
    (void)lock;
    require_ok(result);
    n_held++;
}

static void hold_locks(void)
{
    struct pawl_lock_options options = { PAWL_SIZE, .wait_ms = 30000 };
    char name[NAME_SIZE];
    int n_started = 0;

    while (n_held < settings.held) {
        for (; n_started < settings.held && n_started - n_held < HELD_AT_ONCE; n_started++)
            require_ok(
                pawl_lock_acquire_async(client, unique_name(name), &options, on_held, NULL, NULL));
        require_ok(pawl_client_dispatch(client, PAWL_FOREVER));
    }
}

/* ---- The run ---- */

/* A waiting pawl_client_dispatch() would round the work up to whole milliseconds. */
static void run(void)
{
    struct pollfd completions = { .fd = pawl_client_fd(client), .events = POLLIN };

    while (n_callers < settings.callers)
        start_caller();
    while (now_ms() < settings.run_ms || (settings.drain > 0 && n_callers > 0)) {
        double next_ms = fmin(end_work(), add_callers());
        double sleep_ms = fmin(next_ms, fmin(cancel_callers(), acquire_free_lock())) - now_ms();
        struct timespec timeout = { .tv_nsec = (long)(fmin(fmax(sleep_ms, 0), 100) * 1e6) };

        if (ppoll(&completions, 1, &timeout, NULL) > 0)
            require_ok(pawl_client_dispatch(client, 0));
    }
}

static void print_results(void)
{
    struct pawl_stats stats = { .size = sizeof stats };

    require_ok(pawl_client_stats(client, &stats));
    printf("{\"grants\": %d, \"refused\": %d, \"errors\": %d, \"late_ms\": %.1f, \"lost\": %d, "
           "\"drain_ms\": %.0f, \"free_ms\": [",
           results.grants, results.refused, results.errors, results.late_ms,
           (int)(stats.lost_taken + stats.lost_expired + stats.lost_unreachable),
           now_ms() - settings.run_ms);
    for (int i = 0; i < results.n_free; i++)
        printf("%s%.1f", i > 0 ? ", " : "", results.free_ms[i]);
    printf("]}\n");
}

static void read_setting(char *text)
{
#define SETTING(name)                                                                              \
    {                                                                                              \
#name, &settings.name                                                                      \
    }
    const struct {
        const char *name;
        double *value;
    } known[] = { SETTING(callers),   SETTING(rate),   SETTING(wait_ms),
                  SETTING(cancel),    SETTING(held),   SETTING(bystander),
                  SETTING(warmup_ms), SETTING(run_ms), SETTING(drain) };
    const char *name = strsep(&text, "=");

    for (size_t i = 0; text != NULL && i < sizeof known / sizeof *known; i++) {
        if (strcmp(name, known[i].name) == 0) {
            *known[i].value = strtod(text, NULL);
            return;
        }
    }
    require(false, "unknown setting");
}

int main(int argc, char **argv)
{
    require(argc >= 4, "usage: pawl-crowd URL NAME MODE [SETTING=NUMBER]...");
    hot_name = argv[2];
    mode = argv[3];
    for (int i = 4; i < argc; i++)
        read_setting(argv[i]);
    setlinebuf(stdout);
    srand48(getpid());
    require_ok(pawl_client_open(argv[1], NULL, &client));
    require_ok(pawl_client_ready(client, 30000));
    hold_locks();
    printf("ready\n");
    require(getchar() == '\n', "expected an empty line");
    start_ms = now_ms();
    run();
    print_results();
    (void)getchar();
    pawl_client_close(client);
    return 0;
}
