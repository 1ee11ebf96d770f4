/* main.c: starts one instance of the order API and ends it well. */
#include "app.h"

#include "clock.h"
#include "log.h"

#include <errno.h>
#include <fcntl.h>
#include <jansson.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <unistd.h>

/* Lock store, database, log, listeners, checks: the connections of customers never get these. */
#define RESERVED_FDS 160
#define END_CHECK_MS 20
#define END_LINGER_US 2000000 /* for clients that are slow to take their last answer */
/* One wish to end often comes as two signals: from the terminal and from a parent that passes its
 * own on, or as two HUPs when a terminal closes. */
#define SAME_WISH_US 500000

struct run {
    struct app app;
    struct event *signals[3], *end_check;
    int64_t idle_us;  /* since when nothing is left to finish; 0: something is */
    int64_t asked_us; /* when the first signal came; 0: none has */
    int stock_failed;
};

static void on_pawl(evutil_socket_t fd, short what, void *arg)
{
    struct app *app = arg;

    (void)fd;
    (void)what;
    pawl_client_dispatch(app->pawl);
}

static void on_pawl_log(void *arg, enum pawl_log_level level, const char *line)
{
    static const enum log_level levels[] = { LOG_ERROR, LOG_WARN, LOG_INFO, LOG_DEBUG };

    (void)arg;
    log_line(levels[level], "pawl: %s", line);
}

static void on_answered(void *arg, const char *route, int status, int64_t took_us)
{
    struct app *app = arg;

    metrics_answer(&app->metrics, route, status, took_us);
}

/* Runs from TERM on: ends the loop when everything that was held is finished and answered. */
static void on_end_check(evutil_socket_t fd, short what, void *arg)
{
    struct run *run = arg;
    struct app *app = &run->app;

    (void)fd;
    (void)what;
    if (app->n_submits > 0 || app->n_jobs > 0) {
        run->idle_us = 0;
        return;
    }
    if (run->idle_us == 0)
        run->idle_us = clock_run_us();
    if (http_n_connections(app->http) == 0 || clock_run_us() - run->idle_us > END_LINGER_US)
        event_base_loopbreak(app->base);
}

static void on_signal(evutil_socket_t number, short what, void *arg)
{
    const struct timeval tv = { 0, END_CHECK_MS * 1000 };
    struct run *run = arg;
    struct app *app = &run->app;

    (void)what;
    if (run->asked_us != 0 && clock_run_us() - run->asked_us < SAME_WISH_US)
        return;
    if (run->asked_us != 0) {
        log_line(LOG_WARN, "second signal: ending at once; %zu locks go when their lease ends",
                 app->n_held);
        _exit(128 + (int)number);
    }
    run->asked_us = clock_run_us();
    log_line(LOG_INFO, "stopping: %zu in their section finish, %zu waiting are sent away",
             app->n_held, app->n_waiting);
    app->stopping = 1;
    http_stop(app->http);
    submit_stop_waiting(app);
    event_add(run->end_check, &tv);
}

static enum log_level level_of(const char *name)
{
    static const char *const names[] = { "error", "warn", "info", "debug" };
    size_t i;

    for (i = 0; i < 3 && strcmp(names[i], name) != 0; i++)
        continue;
    return (enum log_level)i;
}

/* As many descriptors as we may have, and fewer connections than that. */
static void fit_limits(struct config *config)
{
    struct rlimit limit;
    int64_t room;

    if (getrlimit(RLIMIT_NOFILE, &limit) < 0)
        return;
    limit.rlim_cur = limit.rlim_max;
    if (setrlimit(RLIMIT_NOFILE, &limit) < 0 && getrlimit(RLIMIT_NOFILE, &limit) < 0)
        return;
    if (limit.rlim_cur > INT32_MAX)
        return;
    room = (int64_t)limit.rlim_cur - RESERVED_FDS;
    if (room < RESERVED_FDS / 4)
        room = RESERVED_FDS / 4;
    if (config->max_connections > room)
        config->max_connections = room;
}

static int no_memory(void)
{
    fprintf(stderr, "pawl-orders: out of memory\n");
    return -1;
}

static int open_pawl(struct app *app)
{
    const struct config *config = &app->config;
    struct pawl_client_options options = PAWL_CLIENT_OPTIONS_INIT;
    int rc;

    options.name = "pawl-orders";
    options.log = on_pawl_log;
    options.log_level = (int)level_of(config->log_level);
    options.password_file = config->password_file[0] == '\0' ? NULL : config->password_file;
    options.ca_file = config->ca_file[0] == '\0' ? NULL : config->ca_file;
    options.cert_file = config->cert_file[0] == '\0' ? NULL : config->cert_file;
    options.key_file = config->key_file[0] == '\0' ? NULL : config->key_file;
    rc = pawl_client_open(config->url, &options, &app->pawl);
    if (rc != 0) {
        fprintf(stderr, "pawl-orders: %s: %s\n", pawl_strerror(rc), pawl_error_detail());
        return -1;
    }
    app->pawl_event =
        event_new(app->base, pawl_client_fd(app->pawl), EV_READ | EV_PERSIST, on_pawl, app);
    return app->pawl_event == NULL || event_add(app->pawl_event, NULL) < 0 ? no_memory() : 0;
}

static void on_moved_log(evutil_socket_t number, short what, void *arg)
{
    struct run *run = arg;

    (void)number;
    (void)what;
    log_reopen(run->app.config.log_file);
}

/* HUP is logrotate's, if there is a file to rotate, where a closed terminal ends nothing: there is
 * none, or nohup says to ignore that. */
static int is_for_log(const struct config *config, int ignored)
{
    int terminal = ignored ? -1 : open("/dev/tty", O_RDWR | O_CLOEXEC | O_NOCTTY);

    if (terminal >= 0)
        close(terminal);
    return terminal < 0 && config->log_file[0] != '\0';
}

/* A closed terminal ends the service as gently as TERM does, unless nohup says to ignore it. But
 * nohup does not mean logrotate: with a file to rotate a HUP opens a new one, which does no harm
 * when it comes from the terminal. */
static int listen_to_signals(struct run *run)
{
    static const int numbers[] = { SIGTERM, SIGINT, SIGHUP };
    struct sigaction now;
    event_callback_fn run_it;
    int ignored;
    size_t i;

    for (i = 0; i < sizeof numbers / sizeof numbers[0]; i++) {
        ignored =
            numbers[i] == SIGHUP && sigaction(SIGHUP, NULL, &now) == 0 && now.sa_handler == SIG_IGN;
        run_it = numbers[i] == SIGHUP && is_for_log(&run->app.config, ignored) ? on_moved_log
                                                                               : on_signal;
        if (ignored && run_it == on_signal)
            continue;
        run->signals[i] = evsignal_new(run->app.base, numbers[i], run_it, run);
        if (run->signals[i] == NULL || event_add(run->signals[i], NULL) < 0)
            return -1;
    }
    return 0;
}

static void *or_end(void *memory, size_t len)
{
    if (memory != NULL || len == 0)
        return memory;
    log_line(LOG_ERROR, "out of memory: ending at once; locks go when their lease ends");
    _exit(EXIT_FAILURE);
}

static void *take_memory(size_t len)
{
    return or_end(malloc(len), len);
}

static void *change_memory(void *memory, size_t len)
{
    return or_end(realloc(memory, len), len);
}

static int open_loop(struct run *run)
{
    struct app *app = &run->app;
    struct event_config *how;

    /* libevent does not survive a lack of memory: it crashes while it accepts a connection, or it
     * forgets a timer, and then the instance is there and never answers again. */
    event_set_mem_functions(take_memory, change_memory, free);
    /* jansson calls it a mistake in the client's text. */
    json_set_alloc_funcs(take_memory, free);
    how = event_config_new();
    if (how == NULL)
        return -1;
    event_config_set_flag(how, EVENT_BASE_FLAG_PRECISE_TIMER);
    app->base = event_base_new_with_config(how);
    event_config_free(how);
    if (app->base == NULL || mailbox_new(app->base, &app->mailbox) < 0)
        return -1;
    run->end_check = event_new(app->base, -1, EV_PERSIST, on_end_check, run);
    return run->end_check == NULL ? -1 : listen_to_signals(run);
}

static int open_parts(struct run *run)
{
    struct app *app = &run->app;
    const struct config *c = &app->config;
    const struct http_settings http = { .bind = c->bind,
                                        .instance = c->instance,
                                        .request_ms = c->request_ms,
                                        .idle_ms = c->idle_ms,
                                        .max_header = c->max_header,
                                        .max_body = c->max_body,
                                        .max_connections = c->max_connections,
                                        .handle = routes_handle,
                                        .answered = on_answered,
                                        .arg = app };
    char why[STORE_WHY_MAX];

    if (open_loop(run) < 0) {
        fprintf(stderr, "pawl-orders: no event loop: %s\n", strerror(errno));
        return -1;
    }
    if (store_open(c->db, c->db_busy_ms, strcmp(c->db_sync, "full") == 0, app->mailbox, &app->store,
                   why) < 0) {
        fprintf(stderr, "pawl-orders: db: %s\n", why);
        return -1;
    }
    if (open_pawl(app) < 0)
        return -1;
    return http_new(app->base, &http, &app->http) < 0 ? no_memory() : 0;
}

static void on_prepared(struct store_job *job)
{
    struct run *run = job->arg;

    if (job->result != STORE_OK && job->verb == STORE_SET_STOCK) {
        fprintf(stderr, "pawl-orders: stock %s: %s\n", job->order.sku, job->why);
        run->stock_failed = 1;
    }
    if (--run->app.n_jobs == 0)
        event_base_loopbreak(run->app.base);
    free(job);
}

static int ask_prepare(struct run *run, enum store_verb verb, const struct config_stock *stock)
{
    struct store_job *job = calloc(1, sizeof *job);

    if (job == NULL)
        return no_memory();
    job->verb = verb;
    if (stock != NULL) {
        job->quantity = stock->quantity;
        memcpy(job->order.sku, stock->sku, sizeof job->order.sku);
    }
    job->done = on_prepared;
    job->arg = run;
    run->app.n_jobs++;
    store_ask(run->app.store, job);
    return 0;
}

/* Before anybody can buy: set the stock, and look at the database, so that the log tells at once of
 * one that cannot be used. The service starts all the same and waits for it. */
static int prepare_store(struct run *run)
{
    const struct config *config = &run->app.config;
    size_t i;
    int rc = ask_prepare(run, STORE_PING, NULL);

    for (i = 0; rc == 0 && i < config->n_stock; i++)
        rc = ask_prepare(run, STORE_SET_STOCK, &config->stock[i]);
    if (rc == 0)
        event_base_dispatch(run->app.base);
    return rc < 0 || run->stock_failed ? -1 : 0;
}

static int listen_all(struct app *app)
{
    const struct config *c = &app->config;
    int port, own = CONFIG_NO_PORT;

    port = http_listen(app->http, (int)c->port, 1);
    if (port < 0) {
        fprintf(stderr, "pawl-orders: bind %s port %lld: %s\n", c->bind, (long long)c->port,
                errno == EINVAL ? "not an IP address" : strerror(errno));
        return -1;
    }
    if (c->own_port != CONFIG_NO_PORT)
        own = http_listen(app->http, (int)c->own_port, 0);
    if (c->own_port != CONFIG_NO_PORT && own < 0) {
        fprintf(stderr, "pawl-orders: own-port %lld: %s\n", (long long)c->own_port,
                strerror(errno));
        return -1;
    }
    /* For scripts: the ports that were really taken. */
    printf("pawl-orders %s ready port=%d own-port=%d pid=%ld\n", c->instance, port, own,
           (long)getpid());
    fflush(stdout);
    log_line(LOG_INFO, "ready port=%d own_port=%d lease_ms=%lld wait_ms=%lld max_hold_ms=%lld%s",
             port, own, (long long)c->lease_ms, (long long)c->wait_ms, (long long)c->max_hold_ms,
             c->unsafe    ? " UNSAFE"
             : c->no_lock ? " NO LOCK"
                          : "");
    return 0;
}

static void close_parts(struct run *run)
{
    struct app *app = &run->app;
    size_t i;

    http_free(app->http);
    if (app->pawl_event != NULL)
        event_free(app->pawl_event);
    pawl_client_close(app->pawl);
    store_close(app->store);
    mailbox_free(app->mailbox);
    for (i = 0; i < sizeof run->signals / sizeof run->signals[0]; i++)
        if (run->signals[i] != NULL)
            event_free(run->signals[i]);
    if (run->end_check != NULL)
        event_free(run->end_check);
    if (app->base != NULL)
        event_base_free(app->base);
    log_close();
}

static int serve(struct run *run)
{
    struct app *app = &run->app;
    const struct sigaction ignore = { .sa_handler = SIG_IGN };
    int status = EXIT_FAILURE;

    /* evhttp writes to sockets that clients have closed, and a log may reach the limit of a file's
     * size; a program may decide this for itself. */
    sigaction(SIGPIPE, &ignore, NULL);
    sigaction(SIGXFSZ, &ignore, NULL);
    fit_limits(&app->config);
    if (log_open(app->config.log_file, app->config.instance, level_of(app->config.log_level)) < 0) {
        fprintf(stderr, "pawl-orders: log-file %s: %s\n", app->config.log_file, strerror(errno));
        return status;
    }
    /* TERM may have come while the database was looked at: then nobody is told that it is ready. */
    if (open_parts(run) == 0 && prepare_store(run) == 0 &&
        (app->stopping || listen_all(app) == 0)) {
        event_base_dispatch(app->base);
        log_line(LOG_INFO, "stopped");
        status = EXIT_SUCCESS;
    }
    close_parts(run);
    return status;
}

int main(int argc, char **argv)
{
    static struct run run;
    struct config *config = &run.app.config;

    if (config_load(config, argc, argv, stderr) < 0)
        return 2;
    if (config->help) {
        config_usage(stdout);
        return 0;
    }
    if (config->version) {
        printf("pawl-orders %s\n", pawl_version());
        return 0;
    }
    if (config->print_config) {
        config_print(config, stdout);
        return 0;
    }
    return serve(&run);
}
