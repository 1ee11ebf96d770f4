#include "lib/server.h"

#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cmocka.h>

#include "lib/files.h"
#include "lib/redis_format.h"
#include "lib/timing.h"
#include "lib/server_choice.h"

static struct server *all_servers;

/* Reserves @port (0 for any) by leaving it in TIME_WAIT. The kernel then does not assign it, but a
 * server with SO_REUSEADDR can bind it. Returns the port, or 0 if it is in use or reserved. */
static int reserve_port(int port)
{
    struct sockaddr_in address = { .sin_family = AF_INET, .sin_port = htons((uint16_t)port) };
    struct sockaddr *at = (struct sockaddr *)&address;
    socklen_t len = sizeof address;
    int listener = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    int client = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    int on = 1;
    bool reserved;

    address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    /* Set the option only after bind(), which would otherwise take another test's reservation. */
    reserved = bind(listener, at, len) == 0 && getsockname(listener, at, &len) == 0 &&
               setsockopt(listener, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on) == 0 &&
               listen(listener, 1) == 0 && connect(client, at, len) == 0 &&
               close(accept(listener, NULL, NULL)) == 0;
    if (!reserved && port == 0)
        fail_msg("no free port: %s", strerror(errno));
    close(client);
    close(listener);
    return reserved ? ntohs(address.sin_port) : 0;
}

/* The cluster bus port (port + 10000) must also be free. */
static int free_port(void)
{
    int port;

    do
        port = reserve_port(0) - 10000;
    while (port < 1024 || reserve_port(port) == 0);
    return port;
}

/* ---- configuration ---- */

/* PAWL_TEST_ACL holds ACL rules that restrict the default user. The test's own connection then
 * logs in as "admin". */
static const char *acl_rules(const struct server *s)
{
    return s->opts.acl != NULL || s->opts.password != NULL ? NULL : getenv("PAWL_TEST_ACL");
}

static void write_config(const struct server *s)
{
    const struct server_options *o = &s->opts;
    const char *rules = acl_rules(s);
    bool tls = o->cert_file != NULL;
    char path[128];
    FILE *f;

    snprintf(path, sizeof path, "%s/redis.conf", s->dir);
    f = fopen(path, "we");
    assert_non_null(f);
    fprintf(f,
            "dir %s\nunixsocket %s\nbind 127.0.0.1\nport %d\ndaemonize no\nsave \"\"\n"
            "appendonly %s\nlogfile %s/log\n",
            s->dir, s->socket, tls ? 0 : s->port, o->appendonly ? "yes" : "no", s->dir);
    if (!server_is_redis_6())
        fputs("enable-debug-command yes\n", f);
    if (tls)
        fprintf(f,
                "tls-port %d\ntls-cert-file %s\ntls-key-file %s\ntls-ca-cert-file %s\n"
                "tls-auth-clients optional\n",
                s->port, o->cert_file, o->key_file, o->ca_file);
    if (o->password != NULL)
        fprintf(f, "requirepass \"%s\"\n", o->password);
    if (o->acl != NULL) {
        char acl[128];

        snprintf(acl, sizeof acl, "%s/users.acl", s->dir);
        write_file(acl, o->acl);
        fprintf(f, "aclfile %s\n", acl);
    }
    if (rules != NULL)
        fprintf(f, "user admin on >admin ~* &* +@all\nuser default on nopass %s\n", rules);
    if (o->config != NULL)
        fprintf(f, "%s\n", o->config);
    fclose(f);
}

/* ---- process ---- */

/* Use a symlink, because LD_PRELOAD splits paths at spaces and colons. */
static void preload(const struct server *s)
{
    char *path = realpath(s->opts.preload, NULL);
    char link[128];

    snprintf(link, sizeof link, "%s/preload.so", s->dir);
    if (path != NULL && (symlink(path, link) == 0 || errno == EEXIST))
        setenv("LD_PRELOAD", link, 1);
    free(path);
}

static void run_server(const struct server *s, const char *program)
{
    char config[128];
    int null = open("/dev/null", O_RDWR);

    prctl(PR_SET_PDEATHSIG, SIGKILL);
    dup2(null, 0);
    dup2(null, 1);
    dup2(null, 2);
    if (s->opts.preload != NULL)
        preload(s);
    setenv("LC_ALL", "C", 1); /* Redis 7.2+ exits if the locale is not installed */
    snprintf(config, sizeof config, "%s/redis.conf", s->dir);
    execlp(program, program, config, (char *)NULL);
    _exit(127);
}

static redisContext *dial(const struct server *s)
{
    struct timeval limit = { .tv_sec = slack_ms(20000) / 1000 };
    redisContext *c = redisConnectUnixWithTimeout(s->socket, limit);
    redisReply *r;

    if (c == NULL || c->err != 0) {
        redisFree(c);
        return NULL;
    }
    redisSetTimeout(c, limit);
    if (s->opts.password != NULL) {
        r = redisCommand(c, "AUTH %s", s->opts.password);
        freeReplyObject(r);
    }
    if (acl_rules(s) != NULL) {
        r = redisCommand(c, "AUTH admin admin");
        freeReplyObject(r);
    }
    return c;
}

static bool responds_to_ping(struct server *s)
{
    redisContext *c = dial(s);
    redisReply *r = c == NULL ? NULL : redisCommand(c, "PING");
    bool up = r != NULL && (r->type != REDIS_REPLY_ERROR || s->opts.loading);

    freeReplyObject(r);
    redisFree(c);
    return up;
}

static bool has_exited(struct server *s)
{
    if (waitpid(s->pid, NULL, WNOHANG) != s->pid)
        return false;
    s->pid = 0;
    return true;
}

void server_relaunch(struct server *s)
{
    const char *program = server_program();
    int64_t end_ms = now_ms() + slack_ms(20000);

    unlink(s->socket);
    s->pid = fork();
    if (s->pid == 0)
        run_server(s, program);
    assert_true(s->pid > 0);
    while (!responds_to_ping(s)) {
        if (has_exited(s) || now_ms() > end_ms) {
            char path[128];

            snprintf(path, sizeof path, "%s/log", s->dir);
            print_file(path);
            fail_msg("redis-server did not start");
        }
        pause_ms(5);
    }
}

static void kill_all(void)
{
    while (all_servers != NULL)
        server_free(all_servers);
}

struct server *server_start(const struct server_options *opts)
{
    static bool registered;
    struct server *s = calloc(1, sizeof *s);
    bool tls;

    assert_non_null(s);
    if (opts != NULL)
        s->opts = *opts;
    tls = s->opts.cert_file != NULL;
    make_folder(s->dir, sizeof s->dir);
    snprintf(s->socket, sizeof s->socket, "%s/s", s->dir);
    snprintf(s->url, sizeof s->url, "redis+unix://%s", s->socket);
    snprintf(s->unprotected_url, sizeof s->unprotected_url, "redis+unix://%s?recovery_period=0",
             s->socket);
    if (s->opts.tcp || tls) {
        s->port = free_port();
        snprintf(s->tcp_url, sizeof s->tcp_url, "%s://localhost:%d", tls ? "rediss" : "redis",
                 s->port);
    }
    if (!registered)
        atexit(kill_all);
    registered = true;
    s->next = all_servers;
    all_servers = s;
    write_config(s);
    server_relaunch(s);
    if (!s->opts.loading)
        skip_first_wait(s);
    return s;
}

void server_kill(struct server *s)
{
    redisFree(s->admin);
    s->admin = NULL;
    if (s->pid <= 0)
        return;
    kill(s->pid, SIGKILL);
    while (waitpid(s->pid, NULL, 0) < 0 && errno == EINTR)
        ;
    s->pid = 0;
}

void server_restart(struct server *s)
{
    server_kill(s);
    server_relaunch(s);
}

void server_free(struct server *s)
{
    struct server **at;

    if (s == NULL)
        return;
    for (at = &all_servers; *at != NULL && *at != s; at = &(*at)->next)
        ;
    if (*at == s)
        *at = s->next;
    server_kill(s);
    remove_folder(s->dir);
    free(s);
}

void server_pause(struct server *s)
{
    int status;

    kill(s->pid, SIGSTOP);
    waitpid(s->pid, &status, WUNTRACED);
}

void server_resume(struct server *s)
{
    kill(s->pid, SIGCONT);
}

/* ---- commands ---- */

redisContext *server_connect(const struct server *s)
{
    redisContext *c = dial(s);

    if (c == NULL)
        fail_msg("no connection to the server");
    return c;
}

static redisReply *run_command(struct server *s, const char *format, va_list args)
{
    va_list again;
    redisReply *r;

    va_copy(again, args);
    if (s->admin == NULL)
        s->admin = server_connect(s);
    r = redisvCommand(s->admin, format, args);
    if (r == NULL) { /* the server was restarted, or the connection killed */
        redisFree(s->admin);
        s->admin = server_connect(s);
        r = redisvCommand(s->admin, format, again);
    }
    va_end(again);
    if (r == NULL)
        fail_msg("no reply to: %s", format);
    return r;
}

redisReply *server_command(struct server *s, const char *format, ...)
{
    va_list args;
    redisReply *r;

    va_start(args, format);
    r = run_command(s, format, args);
    va_end(args);
    return r;
}

void server_do(struct server *s, const char *format, ...)
{
    va_list args;
    redisReply *r;

    va_start(args, format);
    r = run_command(s, format, args);
    va_end(args);
    if (r->type == REDIS_REPLY_ERROR)
        fail_msg("%s: %s", format, r->str);
    freeReplyObject(r);
}

long long server_int(struct server *s, const char *format, ...)
{
    va_list args;
    redisReply *r;
    long long n;

    va_start(args, format);
    r = run_command(s, format, args);
    va_end(args);
    if (r->type == REDIS_REPLY_ERROR)
        fail_msg("%s: %s", format, r->str);
    n = r->type == REDIS_REPLY_INTEGER ? r->integer
        : r->str == NULL               ? 0
                                       : strtoll(r->str, NULL, 10);
    freeReplyObject(r);
    return n;
}

const char *server_text(struct server *s, char *buf, size_t len, const char *format, ...)
{
    va_list args;
    redisReply *r;

    va_start(args, format);
    r = run_command(s, format, args);
    va_end(args);
    snprintf(buf, len, "%s", r->str == NULL ? "" : r->str);
    freeReplyObject(r);
    return buf;
}

long long server_calls(struct server *s, const char *command)
{
    redisReply *r = server_command(s, "INFO commandstats");
    char key[64];
    const char *at;
    long long n = 0;

    snprintf(key, sizeof key, "cmdstat_%s:calls=", command);
    at = strstr(r->str, key);
    if (at != NULL)
        n = strtoll(at + strlen(key), NULL, 10);
    freeReplyObject(r);
    return n;
}

void server_reset_stats(struct server *s)
{
    server_do(s, "CONFIG RESETSTAT");
}

int server_drop_clients(struct server *s, const char *name)
{
    redisReply *r = server_command(s, "CLIENT LIST");
    char *rest = NULL;
    int n = 0;

    for (char *line = strtok_r(r->str, "\n", &rest); line != NULL;
         line = strtok_r(NULL, "\n", &rest)) {
        const char *at = strstr(line, " name=");
        char value[128] = "";

        if (at == NULL || sscanf(at, " name=%127s", value) != 1 || strstr(value, name) == NULL)
            continue;
        n += (int)server_int(s, "CLIENT KILL ID %lld", strtoll(line + 3, NULL, 10));
    }
    freeReplyObject(r);
    return n;
}
