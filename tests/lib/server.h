/* A private redis-server with its own directory, a Unix socket and an optional loopback port. It is
 * killed when the test exits. Errors fail the running test. Main thread only. */
#ifndef TESTS_LIB_SERVER_H
#define TESTS_LIB_SERVER_H

#include <stdbool.h>
#include <stddef.h>
#include <sys/types.h>

#include <hiredis/hiredis.h>

struct server_options {
    bool tcp; /* also on a port of 127.0.0.1 */
    bool appendonly;
    bool loading;          /* do not wait for a PING reply */
    const char *password;  /* requirepass; also what the admin connection uses */
    const char *acl;       /* lines of an ACL file */
    const char *config;    /* more lines of redis.conf */
    const char *preload;   /* LD_PRELOAD of the server */
    const char *cert_file; /* these three enable TLS */
    const char *key_file;
    const char *ca_file;
};

struct server {
    struct server *next; /* list of all servers */
    struct server_options opts;
    pid_t pid; /* 0: not running */
    int port;  /* 0: none */
    char dir[64];
    char socket[96];
    char url[128];             /* redis+unix://... */
    char unprotected_url[160]; /* the same with recovery_period=0 */
    char tcp_url[128];         /* redis:// or rediss://localhost:port */
    redisContext *admin;
};

/* @opts may be NULL. Its strings must outlive the server. */
struct server *server_start(const struct server_options *opts);
/* Kills it and removes its folder. NULL is allowed. */
void server_free(struct server *s);

void server_kill(struct server *s);     /* SIGKILL; the data folder stays */
void server_restart(struct server *s);  /* kills it if it runs; same addresses */
void server_relaunch(struct server *s); /* starts a killed one again */
void server_pause(struct server *s);    /* sends SIGSTOP and waits until stopped */
void server_resume(struct server *s);   /* SIGCONT */

/* Run a command on the admin connection, reconnecting if needed. @format is as for
 * redisCommand(). */
redisReply *server_command(struct server *s, const char *format,
                           ...);                                 /* free with freeReplyObject */
void server_do(struct server *s, const char *format, ...);       /* an error reply fails */
long long server_int(struct server *s, const char *format, ...); /* integer or number text */
/* Writes the reply as text ("" for nil) and returns @buf. */
const char *server_text(struct server *s, char *buf, size_t len, const char *format, ...);

/* Opens a new authenticated connection. */
redisContext *server_connect(const struct server *s);

/* How often @command was called since the last server_reset_stats(). */
long long server_calls(struct server *s, const char *command);
void server_reset_stats(struct server *s);

/* Kills the connections whose client name contains @name. Returns their number. */
int server_drop_clients(struct server *s, const char *name);

/* Collects MONITOR output on a background thread. */
struct monitor;
struct monitor *monitor_start(struct server *s);
/* Lines since the start that contain @part (NULL: all). */
size_t monitor_count(struct monitor *m, const char *part);
/* To stderr, newest first, for the log of a failed test. */
void monitor_print(struct monitor *m);
void monitor_stop(struct monitor *m);

#endif
