/* Each point of each scene fails once: the loop ends by itself where no point is left. After each
 * one the next ordinary acquire works, and no memory, descriptor or thread is left behind. */
#include "failures/points.h"

#include <dirent.h>
#include <signal.h>
#include <unistd.h>

#include "failures/crowd.h"
#include "failures/stage.h"
#include "lib/certs.h"

#define PASSWORD "open sesame"
#define HANG_S 20   /* no scene takes a tenth of it */
#define SLOW_MAX 50 /* times that the machine may be too busy for short limits */
#define LOOPS_MAX 8

/* What a client must not leave behind. */
struct litter {
    long blocks;
    size_t descriptors;
    size_t threads;
};

/* Of this process. */
static const struct scene *scene;
static unsigned only_point; /* 0: all */
static char only_mark;      /* of its loop */
static struct server *server;
static struct relay *relay;
static char certs[64]; /* a folder; "": none */
static char password_file[128];
static bool broken;       /* a failed test has left clients behind, so the next would fail too */
static char playing[160]; /* for the log of a point that hangs */
static unsigned n_played;

/* ---- fixtures ---- */

static void on_alarm(int sig)
{
    (void)sig;
    if (write(STDERR_FILENO, playing, strlen(playing)) > 0)
        abort();
}

static int scene_up(void **state)
{
    struct server_options opts = { .tcp = scene->way == BY_NAME, .password = PASSWORD };
    struct sigaction act = { .sa_handler = on_alarm };

    (void)state;
    sigaction(SIGALRM, &act, NULL);
    if (scene->way == BY_TLS) {
        make_folder(certs, sizeof certs);
        certs_make(certs);
        opts.ca_file = certs_path(certs, "ca.crt");
        opts.cert_file = certs_path(certs, "good.crt");
        opts.key_file = certs_path(certs, "good.key");
    }
    server = server_start(&opts);
    relay = relay_start(server->socket);
    snprintf(password_file, sizeof password_file, "%s/password", server->dir);
    write_file(password_file, PASSWORD "\n");
    return 0;
}

static int scene_down(void **state)
{
    (void)state;
    relay_free(relay);
    server_free(server);
    if (certs[0] != '\0')
        remove_folder(certs);
    return 0;
}

/* ---- one point ---- */

static size_t entries(const char *folder)
{
    DIR *dir = opendir(folder);
    size_t n = 0;

    assert_non_null(dir);
    while (readdir(dir) != NULL)
        n++;
    closedir(dir);
    return n;
}

static struct litter look_round(void)
{
    return (struct litter){ .blocks = faults_blocks(),
                            .descriptors = entries("/proc/self/fd"),
                            .threads = entries("/proc/self/task") };
}

static bool is_same(const struct litter *a, const struct litter *b)
{
    return a->blocks == b->blocks && a->descriptors == b->descriptors && a->threads == b->threads;
}

static void expect_clean(const struct stage *stage, const struct litter *before,
                         const struct faults_seen *seen)
{
    struct litter after = look_round();
    int64_t end_ms = now_ms() + slack_ms(1000);

    /* A name lookup and the relay end by themselves. */
    while (!is_same(before, &after) && now_ms() < end_ms) {
        pause_ms(1);
        after = look_round();
    }
    if (!is_same(before, &after))
        fail_msg(
            "%s: after %s() called from %#zx failed, %ld blocks of memory, %zd descriptors and "
            "%zd threads are left",
            stage->key, seen->call, seen->from, after.blocks - before->blocks,
            (ssize_t)(after.descriptors - before->descriptors),
            (ssize_t)(after.threads - before->threads));
}

/* What goes on failing is met with patience: short limits then. */
static void set_stage(struct stage *stage, const struct loop *loop, unsigned n)
{
    const int64_t limit_ms = slack_ms(loop->onwards ? 300 : 5000);

    memset(stage, 0, sizeof *stage);
    stage->server = server;
    stage->url = scene->way == BY_SOCKET ? server->url : server->tcp_url;
    if (loop->breaks != BREAKS_CALL) {
        stage->relay = relay;
        stage->url = relay_url(relay);
        stage->way = loop->breaks == BREAKS_REQUEST ? RELAY_UP : RELAY_DOWN;
    }
    /* A lock outlives a request without an answer, also where that is waited for longer. */
    stage->lease_ms = loop->onwards && 4 * limit_ms > LEASE_MS ? 4 * limit_ms : LEASE_MS;
    stage->hasty = loop->onwards;
    stage->wait_ms = slack_ms(loop->onwards ? 500 : 2000);
    stage->opts = (struct pawl_client_options)PAWL_CLIENT_OPTIONS_INIT;
    stage->opts.password_file = password_file;
    stage->opts.ca_file = server->opts.ca_file;
    stage->opts.connect_timeout_ms = limit_ms;
    stage->opts.command_timeout_ms = limit_ms;
    stage->opts.release_timeout_ms = limit_ms;
    stage->opts.retry_min_ms = 10;
    stage->opts.retry_max_ms = 20;
    /* A point that is played again must not meet what its last time left to the lease. */
    snprintf(stage->key, sizeof stage->key, "%s%c%u.%u", scene->name, "-+"[loop->onwards], n,
             ++n_played);
    snprintf(playing, sizeof playing, "%s, %s: hangs\n", loop->name, stage->key);
}

static struct pawl_client *enter(const struct stage *stage, bool wanted)
{
    return wanted ? open_client(stage->url, &stage->opts) : NULL;
}

/* The next ordinary acquire works, also where the last one left something to its lease. */
static void go_on(struct stage *stage)
{
    if (stage->client == NULL)
        stage->client = enter(stage, true);
    EXPECT_RESULT(pawl_client_ready(stage->client, slack_ms(3000)), 0);
    put(stage, get(stage, stage->client, NULL, slack_ms(3000)), 0);
}

/* Point @n is a call, a byte, or a reply; 0: none. */
static void arm(const struct stage *stage, const struct loop *loop, unsigned n)
{
    if (loop->breaks == BREAKS_CALL)
        faults_arm(loop->fault, loop->onwards, n);
    else if (loop->breaks == BREAKS_SILENTLY)
        relay_mute_at(stage->relay, stage->way, n);
    else if (n > 0)
        relay_cut_after(stage->relay, stage->way, n - 1);
}

static struct faults_seen disarm(const struct stage *stage)
{
    struct faults_seen seen = faults_disarm();

    if (stage->relay != NULL)
        seen = (struct faults_seen){ .hit = !relay_spare(stage->relay, stage->way), .call = "" };
    return seen;
}

static struct faults_seen play(const struct loop *loop, unsigned n, struct stage *stage)
{
    struct faults_seen seen;
    int64_t began_ms;

    patience_begin(); /* else each point waits longer than the one before */
    set_stage(stage, loop, n);
    alarm((unsigned)slack_ms(HANG_S));
    stage->client = enter(stage, scene->cast != NOBODY);
    stage->rival = enter(stage, scene->cast == TWO_CLIENTS);
    began_ms = now_ms();
    arm(stage, loop, n);
    scene->play(stage);
    seen = disarm(stage);
    go_on(stage);
    pawl_client_close(stage->client);
    pawl_client_close(stage->rival);
    EVENTUALLY(1000, relay_idle(relay));
    if (!loop->onwards) /* an error is noticed at once and not by a time limit */
        (void)limited(stage, began_ms, 2 * LEASE_MS, 0, "one fault costs a lease at most");
    alarm(0);
    return seen;
}

/* ---- all points ---- */

/* OpenSSL allocates 6,000 times for one connection, which takes minutes to go through: with
 * PAWL_EVERY_POINT set. */
static unsigned step_of(const struct loop *loop)
{
    bool is_long = scene->way == BY_TLS && loop->fault == FAULT_MEMORY;

    return is_long && getenv("PAWL_EVERY_POINT") == NULL ? 97 : loop->step;
}

static void play_points(void **state)
{
    const struct loop *loop = *state;
    struct litter before = look_round();
    int64_t began_ms = now_ms();
    struct faults_seen seen;
    struct stage stage;
    unsigned n_slow = 0;
    unsigned n = 0;

    if (broken)
        skip();
    if (only_point > 0 && only_mark != "-+"[loop->onwards])
        return;
    if (loop->breaks != BREAKS_CALL && scene->way != BY_SOCKET)
        return; /* the relay has one address */
    broken = true;
    /* Without any fault first: what is made once for the process is no litter. */
    (void)play(loop, 0, &stage);
    EVENTUALLY(1000, entries("/proc/self/task") == before.threads);
    before = look_round();
    do {
        seen = play(loop, only_point > 0 ? only_point : 1 + n * step_of(loop), &stage);
        expect_clean(&stage, &before, &seen);
        n += !stage.slow;
        n_slow += stage.slow;
        if (n_slow > SLOW_MAX)
            fail_msg("%s: without any fault it fails again and again", stage.key);
    } while ((seen.hit || stage.slow) && only_point == 0);
    assert_int_equal(immortals(server), 0);
    broken = false;
    if (only_point > 0)
        print_message("%s: %s() called from %#zx\n", stage.key, seen.call, seen.from);
    else
        print_message("%s, %s: %u points, %lld ms\n", scene->name, loop->name, n - 1,
                      (long long)(now_ms() - began_ms));
}

static const struct loop *all_loops;
static size_t n_all_loops;

static int play_scene(size_t i)
{
    struct CMUnitTest tests[LOOPS_MAX] = { 0 };

    scene = &scenes[i];
    for (size_t j = 0; j < n_all_loops; j++) {
        tests[j].name = all_loops[j].name;
        tests[j].test_func = play_points;
        tests[j].initial_state = (void *)&all_loops[j];
    }
    return _cmocka_run_group_tests(scene->name, tests, n_all_loops, scene_up, scene_down);
}

int play_scenes(const struct loop *loops, size_t n_loops, const char *only)
{
    all_loops = loops;
    n_all_loops = n_loops;
    if (only == NULL)
        return crowd_run(n_scenes, play_scene);
    for (size_t i = 0; i < n_scenes; i++) {
        size_t len = strlen(scenes[i].name);

        if (strncmp(only, scenes[i].name, len) != 0 || strchr("-+", only[len]) == NULL)
            continue;
        only_mark = only[len];
        only_point = only_mark == '\0' ? 0 : (unsigned)strtoul(only + len + 1, NULL, 10);
        return play_scene(i);
    }
    print_error("there is no scene '%s'\n", only);
    return 1;
}
