/* Benchmark driver; see ../README.md. The library "pawl" uses one thread per caller, and
 * "pawl-async" uses one dispatching thread per client. */
#include <limits.h>
#include <poll.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include <pawl_admin.h>

enum { CLIENTS_MAX = 4, CALLERS_MAX = 1000, HELD_MAX = 100000, KEY_SIZE = 128 };
enum { LEASE_MS = 10000, PERMITS = 4, WRITE_EVERY = 10 };

struct workload {
    const char *mode;
    const char *unique_prefix; /* if each acquire has a new name, otherwise NULL */
    int hold_ms;
    int64_t end_us;
    atomic_int acquires_left;
    atomic_int grants, handoffs, last_holder;
};

struct dispatcher {
    struct pawl_client *client;
    pthread_t thread;
    int n_active;
};

struct caller {
    struct workload *load;
    struct dispatcher *dispatcher;
    struct pawl_client *client;
    pthread_t thread;
    struct pawl_owner *owner; /* in the mode "nested" */
    struct pawl_lock *outer;
    char key[KEY_SIZE];
    int id, n_acquires;
    int64_t start_us, max_wait_us;
};

static struct pawl_client *clients[CLIENTS_MAX];
static struct pawl_lock *held[HELD_MAX];
static int n_held;
static atomic_int n_unique_names;

static void require(bool condition, const char *message)
{
    if (!condition) {
        fprintf(stderr, "pawl-peer: %s %s\n", message, pawl_error_detail());
        exit(1);
    }
}

static void require_ok(int rc)
{
    if (rc != PAWL_OK)
        require(false, pawl_result_name(rc));
}

static const char *next_word(char **line)
{
    require(*line != NULL, "missing argument");
    return strsep(line, " \n");
}

static int next_number(char **line, int min, int max)
{
    long value = strtol(next_word(line), NULL, 10);

    require(value >= min && value <= max, "argument out of range");
    return (int)value;
}

static int64_t now_us(void)
{
    struct timespec now;

    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * INT64_C(1000000) + now.tv_nsec / 1000;
}

static struct pawl_client *get_client(const char *url, int index)
{
    struct pawl_client_options options = { PAWL_SIZE };

    options.lease_ms = LEASE_MS;
    if (clients[index] == NULL) {
        require_ok(pawl_client_open(url, &options, &clients[index]));
        require_ok(pawl_client_ready(clients[index], 10000));
    }
    return clients[index];
}

static struct pawl_lock_options begin_acquire(struct caller *c)
{
    struct pawl_lock_options options = { PAWL_SIZE };

    if (c->load->unique_prefix != NULL)
        (void)snprintf(c->key, sizeof c->key, "%s-%d", c->load->unique_prefix, n_unique_names++);
    options.owner = c->owner;
    if (strcmp(c->load->mode, "semaphore") == 0) {
        options.mode = PAWL_MODE_SEMAPHORE;
        options.limit = PERMITS;
    } else if (strcmp(c->load->mode, "shared") == 0 ||
               (strcmp(c->load->mode, "read-write") == 0 &&
                (c->id + c->n_acquires) % WRITE_EVERY != 0)) {
        options.mode = PAWL_MODE_SHARED;
    }
    options.wait_ms = PAWL_FOREVER;
    c->n_acquires++;
    c->start_us = now_us();
    return options;
}

static void record_grant(struct caller *c)
{
    int64_t granted_us = now_us();

    if (granted_us - c->start_us > c->max_wait_us)
        c->max_wait_us = granted_us - c->start_us;
    if (granted_us < c->load->end_us) {
        c->load->grants++;
        c->load->handoffs += atomic_exchange(&c->load->last_holder, c->id) != c->id;
    }
}

static void *run_blocking(void *arg)
{
    struct caller *c = arg;

    while (now_us() < c->load->end_us) {
        struct pawl_lock_options options = begin_acquire(c);
        struct pawl_lock *lock;

        require_ok(pawl_lock_acquire(c->client, c->key, &options, &lock));
        record_grant(c);
        if (c->load->hold_ms > 0)
            (void)poll(NULL, 0, c->load->hold_ms);
        require_ok(pawl_lock_release(lock));
        pawl_lock_free(lock);
    }
    return NULL;
}

static void acquire_next(void *arg, int result);

static void on_acquired(void *arg, int result, struct pawl_lock *lock)
{
    require_ok(result);
    record_grant(arg);
    require_ok(pawl_lock_release_async(lock, acquire_next, arg));
    pawl_lock_free(lock);
}

static void on_inner_released(void *arg, int result)
{
    struct caller *c = arg;

    require(result == PAWL_STILL_HELD, pawl_result_name(result));
    on_acquired(c, PAWL_OK, c->outer);
}

static void on_inner_acquired(void *arg, int result, struct pawl_lock *lock)
{
    require_ok(result);
    require_ok(pawl_lock_release_async(lock, on_inner_released, arg));
    pawl_lock_free(lock);
}

static void on_outer_acquired(void *arg, int result, struct pawl_lock *lock)
{
    struct caller *c = arg;
    struct pawl_lock_options options = begin_acquire(c);

    require_ok(result);
    c->outer = lock;
    require_ok(pawl_lock_acquire_async(c->client, c->key, &options, on_inner_acquired, c, NULL));
}

static void acquire_next(void *arg, int result)
{
    struct caller *c = arg;
    struct pawl_lock_options options = begin_acquire(c);
    pawl_acquire_cb cb = c->owner != NULL ? on_outer_acquired : on_acquired;

    require_ok(result);
    if (c->start_us >= c->load->end_us || c->load->acquires_left-- <= 0)
        c->dispatcher->n_active--;
    else
        require_ok(pawl_lock_acquire_async(c->client, c->key, &options, cb, c, NULL));
}

static void *run_dispatcher(void *arg)
{
    struct dispatcher *d = arg;

    while (d->n_active > 0)
        require(pawl_client_dispatch(d->client, PAWL_FOREVER) >= 0, "dispatch failed");
    return NULL;
}

static void run_workload(bool async, const char *url, const char *key, char *args)
{
    int n_callers = next_number(&args, 1, CALLERS_MAX);
    int n_keys = next_number(&args, 0, CALLERS_MAX);
    int n_clients = next_number(&args, 1, CLIENTS_MAX);
    struct workload load = { .unique_prefix = n_keys == 0 ? key : NULL };
    struct caller callers[CALLERS_MAX];
    struct dispatcher dispatchers[CLIENTS_MAX];
    int64_t max_wait_us = 0;

    for (int i = 0; i < n_clients; i++)
        dispatchers[i] = (struct dispatcher){ .client = get_client(url, i) };
    load.end_us = now_us() + next_number(&args, 1, 3600000) * INT64_C(1000);
    load.hold_ms = next_number(&args, 0, async ? 0 : 1000);
    load.mode = next_word(&args);
    load.acquires_left = async && args != NULL && *args ? next_number(&args, 1, INT_MAX) : INT_MAX;
    for (int i = 0; i < n_callers; i++) {
        struct caller *c = &callers[i];

        *c = (struct caller){ .load = &load, .client = clients[i % n_clients], .id = i };
        c->dispatcher = &dispatchers[i % n_clients];
        c->dispatcher->n_active++;
        if (n_keys > 0)
            (void)snprintf(c->key, sizeof c->key, "%s-%d", key, i % n_keys);
        if (async && strcmp(load.mode, "nested") == 0)
            require_ok(pawl_owner_new(NULL, &c->owner));
        if (async)
            acquire_next(c, PAWL_OK);
        else
            require(pthread_create(&c->thread, NULL, run_blocking, c) == 0,
                    "cannot start a thread");
    }
    for (int i = 0; async && i < n_clients; i++)
        require(pthread_create(&dispatchers[i].thread, NULL, run_dispatcher, &dispatchers[i]) == 0,
                "cannot start a thread");
    for (int i = 0; async && i < n_clients; i++)
        pthread_join(dispatchers[i].thread, NULL);
    for (int i = 0; i < n_callers; i++) {
        if (!async)
            pthread_join(callers[i].thread, NULL);
        pawl_owner_free(callers[i].owner);
        if (callers[i].max_wait_us > max_wait_us)
            max_wait_us = callers[i].max_wait_us;
    }
    printf("%d %d %lld\n", load.grants, load.handoffs, (long long)max_wait_us);
}

static int acquire_numbered(struct pawl_client *client, const char *key, int number, int wait_ms,
                            struct pawl_lock **ret_lock)
{
    struct pawl_lock_options options = { PAWL_SIZE };
    char name[KEY_SIZE];

    options.wait_ms = wait_ms;
    (void)snprintf(name, sizeof name, "%s-%d", key, number);
    return pawl_lock_acquire(client, name, &options, ret_lock);
}

static void execute(char *line)
{
    const char *command = next_word(&line);
    const char *library = next_word(&line);
    const char *url = next_word(&line);
    const char *key = next_word(&line);
    int count = 0;

    if (strcmp(command, "run") == 0) {
        run_workload(strcmp(library, "pawl-async") == 0, url, key, line);
        return;
    }
    if (strcmp(command, "hold") == 0) {
        for (count = next_number(&line, 1, HELD_MAX); n_held < count; n_held++)
            require_ok(acquire_numbered(get_client(url, 0), key, n_held, 10000, &held[n_held]));
    } else if (strcmp(command, "try") == 0) {
        struct pawl_lock *lock = NULL;
        int rc = acquire_numbered(get_client(url, 1), key, 0, 1000, &lock);

        if (rc != PAWL_EBUSY && rc != PAWL_ENOTREADY)
            require_ok(rc);
        count = rc == PAWL_OK;
        pawl_lock_free(lock);
    } else if (strcmp(command, "renewals") == 0) {
        struct pawl_stats stats = { .size = sizeof stats };

        require_ok(pawl_client_stats(get_client(url, 0), &stats));
        count = (int)stats.renewals;
    } else {
        require(strcmp(command, "check") == 0, "unknown command");
        for (int i = 0; i < n_held; i++)
            count += pawl_lock_check(held[i]) == PAWL_OK;
    }
    printf("%d\n", count);
}

int main(void)
{
    char line[1024];

    while (fgets(line, sizeof line, stdin) != NULL) {
        execute(line);
        (void)fflush(stdout);
    }
    return 0;
}
