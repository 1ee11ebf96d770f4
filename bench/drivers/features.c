/* The C driver of ../features.py, which describes the commands. The baseline is the usual recipe
 * on hiredis: SET NX PX, polling every 50 ms, and a script that releases.
 *
 * usage: pawl-features REDIS_PORT POSTGRESQL_URL */
#include <poll.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include <hiredis/hiredis.h>
#include <libpq-fe.h>
#include <pawl.h>
#include <pawl_admin.h>

enum { CALLERS_MAX = 100, NAME_SIZE = 160, WAIT_MS = 60000, POLL_MS = 50 };
enum { PERMITS = 5, WRITE_EVERY = 7, TERM_MS = 2 };

static const char release_script[] =
    "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0";

struct caller {
    pthread_t thread;
    redisContext *redis;
    int number; /* of its current operation, unique among all callers */
};

/* The command that is running. */
static struct {
    void (*operation)(struct caller *c);
    bool is_pawl;
    const char *key;
    int size;
    int64_t end_us;
    atomic_int n_started, n_in_time;
} job;

static struct pawl_client *client;
static const char *database_url;
static PGconn *database;

static void require(bool condition, const char *what)
{
    if (!condition) {
        (void)fprintf(stderr, "pawl-features: %s failed. %s\n", what, pawl_error_detail());
        exit(1);
    }
}

static int64_t now_us(void)
{
    struct timespec now;

    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * INT64_C(1000000) + now.tv_nsec / 1000;
}

static void format_name(char *name, const struct caller *c, int part)
{
    (void)snprintf(name, NAME_SIZE, "%s:%d:%d", job.key, c->number, part);
}

/* Frees a reply of hiredis, and returns its type. */
static int type_of(redisReply *reply)
{
    int type;

    require(reply != NULL && reply->type != REDIS_REPLY_ERROR, "a Redis command");
    type = reply->type;
    freeReplyObject(reply);
    return type;
}

static bool recipe_try(const struct caller *c, const char *name)
{
    return type_of(redisCommand(c->redis, "SET %s %d NX PX 30000", name, c->number)) !=
           REDIS_REPLY_NIL;
}

static struct pawl_lock *acquire(const char *const *names, int n_names, enum pawl_mode mode)
{
    struct pawl_lock_options options = { PAWL_SIZE, .wait_ms = WAIT_MS, .mode = mode };
    struct pawl_lock *lock;

    options.limit = mode == PAWL_MODE_SEMAPHORE ? PERMITS : 0;
    require(pawl_lock_acquire_many(client, names, (size_t)n_names, &options, &lock) == PAWL_OK,
            "an acquire");
    return lock;
}

static void release(struct pawl_lock *lock)
{
    require(pawl_lock_release(lock) == PAWL_OK, "a release");
    pawl_lock_free(lock);
}

/* Acquires the names, keeps them for @hold_ms and releases them. The recipe has only one mode. */
static void hold(const struct caller *c, const char *const *names, int n_names, enum pawl_mode mode,
                 int hold_ms)
{
    struct pawl_lock *lock = job.is_pawl ? acquire(names, n_names, mode) : NULL;

    for (int i = 0; lock == NULL && i < n_names; i++)
        while (!recipe_try(c, names[i]))
            (void)poll(NULL, 0, POLL_MS);
    if (hold_ms > 0)
        (void)poll(NULL, 0, hold_ms);
    for (int i = 0; lock == NULL && i < n_names; i++)
        (void)type_of(
            redisCommand(c->redis, "EVAL %s 1 %s %d", release_script, names[i], c->number));
    if (lock != NULL)
        release(lock);
}

static void run_mutex(struct caller *c)
{
    char texts[PAWL_NAMES_MAX][NAME_SIZE];
    const char *names[PAWL_NAMES_MAX];

    for (int i = 0; i < job.size; i++) {
        format_name(texts[i], c, i);
        names[i] = texts[i];
    }
    hold(c, names, job.size, PAWL_MODE_EXCLUSIVE, 0);
}

static void run_try(struct caller *c)
{
    struct pawl_lock_options options = { PAWL_SIZE, .wait_ms = PAWL_NO_WAIT };
    struct pawl_lock *lock;

    require(job.is_pawl ? pawl_lock_acquire(client, job.key, &options, &lock) == PAWL_EBUSY
                        : !recipe_try(c, job.key),
            "a try");
}

static void run_read_write(struct caller *c)
{
    hold(c, &job.key, 1, c->number % WRITE_EVERY == 0 ? PAWL_MODE_EXCLUSIVE : PAWL_MODE_SHARED, 0);
}

static void run_semaphore(struct caller *c)
{
    hold(c, &job.key, 1, PAWL_MODE_SEMAPHORE, 0);
}

static void run_leader(struct caller *c)
{
    hold(c, &job.key, 1, PAWL_MODE_EXCLUSIVE, TERM_MS);
}

/* Runs a statement. @fence is NULL, or the three parameters of one that must change a row. */
static void run_sql(const char *sql, const char *const *fence)
{
    PGresult *result = PQexecParams(database, sql, fence ? 3 : 0, NULL, fence, NULL, NULL, 0);

    require(PQresultStatus(result) == PGRES_COMMAND_OK &&
                (fence == NULL || strcmp(PQcmdTuples(result), "1") == 0),
            sql);
    PQclear(result);
}

static void run_fence(struct caller *c)
{
    char name[NAME_SIZE], token[24];
    const char *fence[] = { name, token, NULL };
    struct pawl_lock *lock;

    if (database == NULL)
        database = PQconnectdb(database_url);
    format_name(name, c, 0);
    lock = acquire(fence, 1, PAWL_MODE_EXCLUSIVE);
    (void)snprintf(token, sizeof token, "%llu", (unsigned long long)pawl_lock_token(lock));
    fence[2] = pawl_lock_owner(lock);
    run_sql("BEGIN", NULL);
    if (job.is_pawl)
        run_sql(pawl_fence_sql(PAWL_SQL_POSTGRESQL, PAWL_SQL_CLAIM), fence);
    run_sql("INSERT INTO work DEFAULT VALUES", NULL);
    if (job.is_pawl)
        run_sql(pawl_fence_sql(PAWL_SQL_POSTGRESQL, PAWL_SQL_CHECK), fence);
    run_sql("COMMIT", NULL);
    release(lock);
}

static void run_inspect(struct caller *c)
{
    struct pawl_lock_info *info;

    if (!job.is_pawl) {
        (void)type_of(redisCommand(c->redis, "HGETALL %s", job.key));
        return;
    }
    require(pawl_inspect(client, job.key, &info) == PAWL_OK && info->n_holders == (size_t)job.size,
            "an inspection");
    pawl_lock_info_free(info);
}

/* Reads every hash that matches @pattern, with one pipeline for each page of the scan. */
static void scan_hashes(redisContext *redis, const char *pattern)
{
    char cursor[24] = "0";

    do {
        redisReply *page = redisCommand(redis, "SCAN %s MATCH %s COUNT 1000", cursor, pattern);
        void *reply;

        require(page != NULL && page->elements == 2, "a scan");
        (void)snprintf(cursor, sizeof cursor, "%s", page->element[0]->str);
        for (size_t i = 0; i < page->element[1]->elements; i++)
            (void)redisAppendCommand(redis, "HGETALL %s", page->element[1]->element[i]->str);
        for (size_t i = 0; i < page->element[1]->elements; i++)
            (void)type_of(redisGetReply(redis, &reply) == REDIS_OK ? reply : NULL);
        freeReplyObject(page);
    } while (strcmp(cursor, "0") != 0);
}

static void run_list(struct caller *c)
{
    struct pawl_lock_list *list;
    char pattern[NAME_SIZE];

    (void)snprintf(pattern, sizeof pattern, "%s*", job.key);
    if (!job.is_pawl) {
        scan_hashes(c->redis, pattern);
        return;
    }
    require(pawl_list(client, pattern, 0, 0, &list) == PAWL_OK && list->n_locks == (size_t)job.size,
            "a listing");
    pawl_lock_list_free(list);
}

static const struct {
    const char *name;
    void (*operation)(struct caller *c);
} features[] = {
    { "mutex", run_mutex },         { "try", run_try },         { "read-write", run_read_write },
    { "semaphore", run_semaphore }, { "multi-key", run_mutex }, { "leader", run_leader },
    { "fence", run_fence },         { "inspect", run_inspect }, { "list", run_list },
};

static void *run_caller(void *arg)
{
    struct caller *c = arg;
    bool is_in_time;

    do {
        c->number = job.n_started++;
        job.operation(c);
        is_in_time = now_us() < job.end_us;
        job.n_in_time += is_in_time;
    } while (is_in_time);
    return NULL;
}

static const char *next_word(char **line)
{
    require(*line != NULL, "reading a command");
    return strsep(line, " \n");
}

static int parse_number(const char *text, int max)
{
    long value = strtol(text, NULL, 10);

    require(value >= 0 && value <= max, "reading a number");
    return (int)value;
}

static void execute(char *line, struct caller *callers)
{
    const char *feature = next_word(&line);
    int64_t start_us = now_us();
    int n_callers;

    job.operation = NULL;
    for (size_t i = 0; i < sizeof features / sizeof *features; i++)
        if (strcmp(features[i].name, feature) == 0)
            job.operation = features[i].operation;
    require(job.operation != NULL, "finding the feature");
    job.is_pawl = strcmp(next_word(&line), "pawl") == 0;
    job.key = next_word(&line);
    n_callers = parse_number(next_word(&line), CALLERS_MAX);
    job.size =
        parse_number(next_word(&line), job.operation == run_mutex ? PAWL_NAMES_MAX : INT32_MAX);
    job.end_us = start_us + parse_number(next_word(&line), INT32_MAX) * INT64_C(1000);
    job.n_started = job.n_in_time = 0;
    for (int i = 0; i < n_callers; i++)
        require(pthread_create(&callers[i].thread, NULL, run_caller, &callers[i]) == 0, "a thread");
    for (int i = 0; i < n_callers; i++)
        pthread_join(callers[i].thread, NULL);
    printf("%d %d %lld\n", job.n_started, job.n_in_time, (long long)(now_us() - start_us));
}

int main(int argc, char **argv)
{
    static struct caller callers[CALLERS_MAX];
    char line[1024];

    require(argc == 3, "reading the arguments");
    database_url = argv[2];
    (void)snprintf(line, sizeof line, "redis://127.0.0.1:%s", argv[1]);
    require(pawl_client_open(line, NULL, &client) == PAWL_OK, "opening the client");
    for (int i = 0; i < CALLERS_MAX; i++)
        callers[i].redis = redisConnect("127.0.0.1", parse_number(argv[1], UINT16_MAX));
    while (fgets(line, sizeof line, stdin) != NULL) {
        execute(line, callers);
        (void)fflush(stdout);
    }
    return 0;
}
