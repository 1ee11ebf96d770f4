/*
 * A client in a process of its own. It reads one command per line from stdin and prints
 * one line per result, with CLOCK_MONOTONIC timestamps.
 *
 * - acq NAME KEY LEASE WAIT HOLD FLAGS OWNER: acquire. OWNER "-" creates a new owner.
 * - line PREFIX N KEY LEASE WAIT HOLD: N acquires of KEY, named PREFIX0, PREFIX1, ...
 * - each PREFIX N KEY LEASE WAIT HOLD: the same on KEY0, KEY1, ...
 * - loop NAME KEY LEASE HOLD UNTIL_NS: acquire and release repeatedly.
 * - tries KEY N, extends NAME N: print the latency of N try-acquires or extends.
 * - rel NAME, detach NAME, cancel NAME, check NAME, remaining NAME
 * - owner LABEL, inspect KEY, force KEY, stats, ready, rss
 * - exit: exit without closing the client, unlike at the end of the input.
 *
 * HOLD is the time in ms until the lock is released, or -1 to keep it.
 */
#include <errno.h>
#include <poll.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <signal.h>
#include <time.h>
#include <unistd.h>

#include <pawl_admin.h>

#define NAME_LEN 64
#define WORDS 10
#define NEVER INT64_MAX

struct request {
    uint64_t id;
    struct request *next;
    char name[NAME_LEN];
    char key[PAWL_NAME_MAX + 1];
    int64_t lease_ms;
    int64_t wait_ms;
    int64_t hold_ms;
    int64_t until_ns; /* end of a loop command, or 0 */
    int64_t started_ns;
    int64_t release_ns; /* NEVER if no release is scheduled */
    long grants;
    unsigned flags;
    char owner[PAWL_OWNER_TEXT_MAX + 1]; /* "-" for a new owner */
    struct pawl_lock *lock;
};

static struct pawl_client *client;
static struct request *requests;
static int64_t ready_ms = 5000;
static int permits; /* if not 0, every lock is a semaphore */
static int shared;  /* if not 0, every lock is a read lock */

static int64_t now_ns(void)
{
    struct timespec t;

    clock_gettime(CLOCK_MONOTONIC, &t);
    return t.tv_sec * INT64_C(1000000000) + t.tv_nsec;
}

static void die(const char *what, int rc)
{
    fprintf(stderr, "actor: %s: %s (%s)\n", what, pawl_result_name(rc), pawl_error_detail());
    exit(1);
}

static int64_t number(const char *text)
{
    return strtoll(text, NULL, 10);
}

static void *must_alloc(size_t n, size_t size)
{
    void *p = calloc(n, size);

    if (p == NULL)
        die("memory", PAWL_ENOMEM);
    return p;
}

static struct request *find(const char *name)
{
    struct request *w = requests;

    while (w != NULL && strcmp(w->name, name) != 0)
        w = w->next;
    if (w == NULL)
        die(name, PAWL_EINVAL);
    return w;
}

static void start_acquire(struct request *w);

static void on_released(void *arg, int result)
{
    struct request *w = arg;

    if (w->until_ns == 0 || result != 0)
        printf("rel %s %s %lld\n", w->name, pawl_result_name(result), (long long)now_ns());
    pawl_lock_free(w->lock);
    w->lock = NULL;
    if (w->until_ns == 0)
        return;
    if (now_ns() < w->until_ns)
        start_acquire(w);
    else
        printf("looped %s %ld\n", w->name, w->grants);
}

static void release(struct request *w)
{
    int rc;

    w->release_ns = NEVER;
    printf("out %s - %lld\n", w->name, (long long)now_ns());
    rc = pawl_lock_release_async(w->lock, on_released, w);
    if (rc != 0)
        die("release", rc);
}

static void detach(struct request *w)
{
    char text[PAWL_DETACHED_SIZE];

    printf("detach %s %s\n", w->name,
           pawl_result_name(pawl_lock_detach(w->lock, text, sizeof text)));
    w->lock = NULL;
}

static void on_granted(void *arg, int result, struct pawl_lock *lock)
{
    struct request *w = arg;
    int64_t at_ns = now_ns();

    printf("got %s %s %lld %lld %llu\n", w->name, pawl_result_name(result), (long long)at_ns,
           (long long)(at_ns - w->started_ns),
           result == 0 ? (unsigned long long)pawl_lock_token(lock) : 0);
    if (result != 0)
        return;
    w->grants++;
    w->lock = lock;
    if (w->hold_ms == 0)
        release(w);
    else if (w->hold_ms > 0)
        w->release_ns = at_ns + w->hold_ms * 1000000;
}

static void start_acquire(struct request *w)
{
    struct pawl_lock_options o = { PAWL_SIZE };
    struct pawl_owner *owner = NULL;
    int rc;

    if (strcmp(w->owner, "-") == 0)
        rc = pawl_owner_new(NULL, &owner);
    else
        rc = pawl_owner_parse(w->owner, &owner);
    if (rc != 0)
        die("owner", rc);
    o.owner = owner;
    o.lease_ms = w->lease_ms;
    o.wait_ms = w->wait_ms == 0 ? PAWL_NO_WAIT : w->wait_ms;
    o.max_hold_ms = PAWL_UNLIMITED;
    o.flags = w->flags;
    o.mode = shared != 0 ? PAWL_MODE_SHARED : PAWL_MODE_EXCLUSIVE;
    if (permits > 0)
        o.mode = PAWL_MODE_SEMAPHORE;
    o.limit = permits;
    w->release_ns = NEVER;
    w->started_ns = now_ns();
    rc = pawl_lock_acquire_async(client, w->key, &o, on_granted, w, &w->id);
    if (rc != 0)
        die("acquire", rc);
    pawl_owner_free(owner);
}

static struct request *request_new(const char *name, const char *key, const char *lease,
                                   const char *wait, const char *hold)
{
    struct request *w = must_alloc(1, sizeof *w);

    (void)snprintf(w->name, sizeof w->name, "%s", name);
    (void)snprintf(w->owner, sizeof w->owner, "-");
    (void)snprintf(w->key, sizeof w->key, "%s", key);
    w->lease_ms = number(lease);
    w->wait_ms = number(wait);
    w->hold_ms = number(hold);
    w->next = requests;
    requests = w;
    return w;
}

/* ---- commands ---- */

static void do_acq(char **word)
{
    struct request *w = request_new(word[1], word[2], word[3], word[4], word[5]);

    w->flags = (unsigned)number(word[6]);
    (void)snprintf(w->owner, sizeof w->owner, "%s", word[7]);
    start_acquire(w);
}

static void do_many(char **word, int each)
{
    int n = (int)number(word[2]);

    for (int i = 0; i < n; i++) {
        char name[NAME_LEN];
        char key[PAWL_NAME_MAX + 1];

        (void)snprintf(name, sizeof name, "%s%d", word[1], i);
        if (each)
            (void)snprintf(key, sizeof key, "%s%d", word[3], i);
        else
            (void)snprintf(key, sizeof key, "%s", word[3]);
        start_acquire(request_new(name, key, word[4], word[5], word[6]));
    }
    printf("asked %s %d %lld\n", word[1], n, (long long)now_ns());
}

static void do_loop(char **word)
{
    struct request *w = request_new(word[1], word[2], word[3], "-1", word[4]);

    w->until_ns = number(word[5]);
    start_acquire(w);
}

static void do_check(char **word)
{
    struct request *w = find(word[1]);

    printf("check %s %s %lld\n", word[1],
           w->lock == NULL ? "none" : pawl_result_name(pawl_lock_check(w->lock)),
           (long long)now_ns());
}

static void do_remaining(char **word)
{
    printf("remaining %lld\n", (long long)pawl_lock_remaining_ms(find(word[1])->lock));
}

static void do_owner(char **word)
{
    struct pawl_owner *owner;
    int rc = pawl_owner_new(word[1], &owner);

    if (rc != 0)
        die("owner", rc);
    printf("owner %s\n", pawl_owner_text(owner));
    pawl_owner_free(owner);
}

static void do_inspect(char **word)
{
    struct pawl_lock_info *info;
    int rc = pawl_inspect(client, word[1], &info);

    if (rc != 0) {
        printf("inspect %s\n", pawl_result_name(rc));
        return;
    }
    printf("inspect PAWL_OK %s %lld %zu %zu", info->holders[0]->owner,
           (long long)info->holders[0]->held_ms, info->n_waiters, info->waiters_len);
    for (size_t i = 0; i < info->waiters_len; i++)
        printf(" %s,%lld,%lld", info->waiters[i]->owner, (long long)info->waiters[i]->pid,
               (long long)info->waiters[i]->waiting_ms);
    printf("\n");
    pawl_lock_info_free(info);
}

static void do_force(char **word)
{
    int rc = pawl_force_release(client, word[1], 0, PAWL_FORCE_NOW);

    printf("force %s\n", pawl_result_name(rc));
}

static void do_stats(void)
{
    struct pawl_stats s = { .size = sizeof s };

    (void)pawl_client_stats(client, &s);
    printf("stats %llu %llu %llu %llu %llu %llu\n", (unsigned long long)s.commands,
           (unsigned long long)s.waiting, (unsigned long long)s.held,
           (unsigned long long)s.late_renewals, (unsigned long long)s.waits,
           (unsigned long long)s.failed_renewals);
}

static void do_rss(void)
{
    FILE *f = fopen("/proc/self/statm", "re");
    long pages = 0;
    struct timespec cpu;

    if (f == NULL || fscanf(f, "%*d %ld", &pages) != 1)
        pages = 0;
    if (f != NULL)
        fclose(f);
    clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &cpu);
    printf("rss %ld %lld\n", pages * sysconf(_SC_PAGESIZE),
           (long long)cpu.tv_sec * 1000000000 + cpu.tv_nsec);
}

static int ascending(const void *a, const void *b)
{
    int64_t x = *(const int64_t *)a;
    int64_t y = *(const int64_t *)b;

    return (x > y) - (x < y);
}

static void print_latencies(const char *what, int64_t *took_ns, int n)
{
    qsort(took_ns, (size_t)n, sizeof *took_ns, ascending);
    printf("%s %lld %lld %lld\n", what, (long long)took_ns[n / 2],
           (long long)took_ns[(int64_t)n * 99 / 100], (long long)took_ns[n - 1]);
    free(took_ns);
}

static void do_tries(char **word)
{
    int n = (int)number(word[2]);
    int64_t *took_ns = must_alloc((size_t)n, sizeof *took_ns);
    struct pawl_lock_options o = { PAWL_SIZE };

    o.wait_ms = PAWL_NO_WAIT;
    for (int i = 0; i < n; i++) {
        struct pawl_lock *lock;
        int64_t at_ns = now_ns();
        int rc = pawl_lock_acquire(client, word[1], &o, &lock);

        took_ns[i] = now_ns() - at_ns;
        if (rc != 0)
            die("try", rc);
        if (pawl_lock_release(lock) != 0)
            die("release", PAWL_ESERVER);
        pawl_lock_free(lock);
    }
    print_latencies("tries", took_ns, n);
}

static void do_extends(char **word)
{
    int n = (int)number(word[2]);
    int64_t *took_ns = must_alloc((size_t)n, sizeof *took_ns);
    struct request *w = find(word[1]);

    for (int i = 0; i < n; i++) {
        int64_t at_ns = now_ns();
        int rc = pawl_lock_extend(w->lock, w->lease_ms);

        took_ns[i] = now_ns() - at_ns;
        if (rc != 0)
            die("extend", rc);
    }
    print_latencies("extends", took_ns, n);
}

static void quit(void)
{
    pawl_client_close(client);
    exit(0);
}

static void run_command(char *line)
{
    char *word[WORDS] = { NULL };
    char *rest = line;
    int n = 0;

    while (n < WORDS && (word[n] = strsep(&rest, " ")) != NULL)
        n++;
    if (strcmp(word[0], "acq") == 0 && n == 8)
        do_acq(word);
    else if (strcmp(word[0], "line") == 0 && n == 7)
        do_many(word, 0);
    else if (strcmp(word[0], "each") == 0 && n == 7)
        do_many(word, 1);
    else if (strcmp(word[0], "loop") == 0 && n == 6)
        do_loop(word);
    else if (strcmp(word[0], "rel") == 0)
        release(find(word[1]));
    else if (strcmp(word[0], "detach") == 0)
        detach(find(word[1]));
    else if (strcmp(word[0], "cancel") == 0)
        (void)pawl_cancel(client, find(word[1])->id);
    else if (strcmp(word[0], "check") == 0)
        do_check(word);
    else if (strcmp(word[0], "remaining") == 0)
        do_remaining(word);
    else if (strcmp(word[0], "owner") == 0)
        do_owner(word);
    else if (strcmp(word[0], "inspect") == 0)
        do_inspect(word);
    else if (strcmp(word[0], "force") == 0)
        do_force(word);
    else if (strcmp(word[0], "stats") == 0)
        do_stats();
    else if (strcmp(word[0], "ready") == 0)
        printf("ready %s\n", pawl_result_name(pawl_client_ready(client, ready_ms)));
    else if (strcmp(word[0], "rss") == 0)
        do_rss();
    else if (strcmp(word[0], "tries") == 0)
        do_tries(word);
    else if (strcmp(word[0], "extends") == 0)
        do_extends(word);
    else if (strcmp(word[0], "exit") == 0)
        exit(0);
    else
        die(line, PAWL_EINVAL);
}

/* ---- the loop ---- */

static void read_commands(void)
{
    static char text[8192];
    static size_t len;
    ssize_t n = read(STDIN_FILENO, text + len, sizeof text - len - 1);
    char *end;

    if (n == 0)
        quit();
    if (n < 0)
        return;
    len += (size_t)n;
    text[len] = '\0';
    while ((end = strchr(text, '\n')) != NULL) {
        *end = '\0';
        run_command(text);
        len -= (size_t)(end + 1 - text);
        memmove(text, end + 1, len + 1);
    }
}

/* Releases the locks that are due. Returns the poll timeout in ms. */
static int release_due(void)
{
    int64_t next_ns = NEVER;
    int64_t at_ns = now_ns();

    for (struct request *w = requests; w != NULL; w = w->next) {
        if (w->release_ns <= at_ns)
            release(w);
        else if (w->release_ns < next_ns)
            next_ns = w->release_ns;
    }
    return next_ns == NEVER ? -1 : (int)((next_ns - at_ns) / 1000000 + 1);
}

static void read_option(struct pawl_client_options *o, char *arg)
{
    char *value = strchr(arg, '=');

    if (value == NULL)
        die(arg, PAWL_EINVAL);
    *value++ = '\0';
    if (strcmp(arg, "command_timeout_ms") == 0)
        o->command_timeout_ms = number(value);
    else if (strcmp(arg, "connect_timeout_ms") == 0)
        o->connect_timeout_ms = number(value);
    else if (strcmp(arg, "release_timeout_ms") == 0)
        o->release_timeout_ms = number(value);
    else if (strcmp(arg, "flags") == 0)
        o->flags = (unsigned)number(value);
    else if (strcmp(arg, "ready_ms") == 0)
        ready_ms = number(value);
    else if (strcmp(arg, "verbose") == 0)
        o->log_level = number(value) != 0 ? PAWL_LOG_INFO : PAWL_LOG_WARN;
    else if (strcmp(arg, "permits") == 0)
        permits = (int)number(value);
    else if (strcmp(arg, "shared") == 0)
        shared = (int)number(value);
    else if (strcmp(arg, "prefix") == 0)
        o->prefix = value;
    else
        die(arg, PAWL_EINVAL);
}

static void on_log(void *arg, enum pawl_log_level level, enum pawl_log_kind kind, const char *line)
{
    (void)arg;
    (void)level;
    (void)kind;
    fprintf(stderr, "actor: %s\n", line);
}

int main(int argc, char **argv)
{
    struct pawl_client_options o = { PAWL_SIZE };
    struct pollfd fds[2] = { { .fd = STDIN_FILENO, .events = POLLIN }, { .events = POLLIN } };
    int rc;

    (void)prctl(PR_SET_PDEATHSIG, SIGKILL);
    setvbuf(stdout, NULL, _IOLBF, 0);
    for (int i = 2; i < argc; i++)
        read_option(&o, argv[i]);
    o.log = on_log;
    rc = argc < 2 ? PAWL_EINVAL : pawl_client_open(argv[1], &o, &client);
    if (rc != 0)
        die("open", rc);
    rc = pawl_client_ready(client, ready_ms);
    printf("ready %s\n", pawl_result_name(rc));
    fds[1].fd = pawl_client_fd(client);
    for (;;) {
        if (poll(fds, 2, release_due()) < 0 && errno != EINTR)
            die("poll", PAWL_ESYSTEM);
        if ((fds[0].revents & (POLLIN | POLLHUP)) != 0)
            read_commands();
        if (pawl_client_dispatch(client, 0) < 0)
            die("dispatch", PAWL_ESYSTEM);
    }
}
