/* A blocking connection to Redis, plain, TLS or unix socket; hiredis only as codec. Knows nothing
 * of locks. */
#include "common/store.h"

#include <errno.h>
#include <netdb.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <sys/un.h>
#include <time.h>
#include <unistd.h>

#include <openssl/err.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>

#include "common/secret.h"
#include "output/i18n.h"

struct store {
    int fd;
    SSL_CTX *tls_context;
    SSL *tls;
    redisReader *reader;
    bool broken;
    char out[16384]; /* commands that go out together, when an answer is wanted or it is full */
    size_t out_len;
};

static void set_limit(int fd, int64_t ms)
{
    struct timeval t = { ms / 1000, ms % 1000 * 1000 };

    (void)setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &t, sizeof t);
    (void)setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &t, sizeof t);
}

static int connect_unix(const struct store_address *a, int64_t ms)
{
    struct sockaddr_un name = { .sun_family = AF_UNIX };
    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);

    if (fd < 0)
        return -1;
    set_limit(fd, ms);
    (void)snprintf(name.sun_path, sizeof name.sun_path, "%s", a->host);
    if (connect(fd, (struct sockaddr *)&name, sizeof name) == 0)
        return fd;
    close(fd);
    return -1;
}

/* To the address at *@next, or the first behind it that answers; *@next is then what follows it. */
static int connect_tcp(struct addrinfo **next, int64_t ms)
{
    int fd = -1;

    while (*next != NULL && fd < 0) {
        const struct addrinfo *i = *next;

        *next = i->ai_next;
        fd = socket(i->ai_family, i->ai_socktype | SOCK_CLOEXEC, i->ai_protocol);
        if (fd < 0)
            continue;
        set_limit(fd, ms);
        if (connect(fd, i->ai_addr, i->ai_addrlen) != 0) {
            close(fd);
            fd = -1;
        }
    }
    return fd;
}

/* For a key that has one: OpenSSL would ask on the terminal, also in a cron job. */
static int no_pass_phrase(char *text, int room, int writing, void *arg)
{
    (void)text;
    (void)room;
    (void)writing;
    (void)arg;
    return -1;
}

/* OpenSSL writes by write(2), also an alert while it reads. Where the server has gone that raises
 * SIGPIPE, which to a command says that nobody reads its output any more. */
static void hold_pipe(sigset_t *ret_before)
{
    sigset_t set;

    sigemptyset(&set);
    sigaddset(&set, SIGPIPE);
    (void)sigprocmask(SIG_BLOCK, &set, ret_before);
}

static void drop_pipe(const sigset_t *before)
{
    const struct timespec now = { 0 };
    int err = errno;
    sigset_t set;

    sigemptyset(&set);
    sigaddset(&set, SIGPIPE);
    (void)sigtimedwait(&set, NULL, &now);
    (void)sigprocmask(SIG_SETMASK, before, NULL);
    errno = err;
}

/* A socket with a time limit ends its wait when the process is stopped and goes on (Ctrl-Z, then
 * fg), also where no signal has a handler. */
static bool again(ssize_t n)
{
    return n < 0 && errno == EINTR;
}

static int tls_connect(SSL *tls)
{
    sigset_t before;
    int rc;

    hold_pipe(&before);
    do {
        errno = 0; /* it may fail without a system call */
        rc = SSL_connect(tls);
    } while (again(rc));
    drop_pipe(&before);
    return rc;
}

static int tls_write(SSL *tls, const char *data, size_t len)
{
    sigset_t before;
    int n;

    hold_pipe(&before);
    errno = 0;
    n = SSL_write(tls, data, len > 16384 ? 16384 : (int)len);
    drop_pipe(&before);
    return n;
}

static int tls_read(SSL *tls, char *data, int len)
{
    sigset_t before;
    int n;

    hold_pipe(&before);
    errno = 0;
    n = SSL_read(tls, data, len);
    drop_pipe(&before);
    return n;
}

static int start_tls(struct store *s, const struct options *o, const struct store_address *a,
                     char *why, size_t why_len)
{
    const char *given = o->server_name != NULL ? o->server_name : a->host;
    size_t len = strlen(given);
    const char *reason = NULL;
    char name[256];

    /* Certificates do not carry the dot at the end of a full name. */
    (void)snprintf(name, sizeof name, "%.*s",
                   (int)(len > 1 && given[len - 1] == '.' ? len - 1 : len), given);
    s->tls_context = SSL_CTX_new(TLS_client_method());
    if (s->tls_context == NULL ||
        SSL_CTX_set_min_proto_version(s->tls_context, TLS1_2_VERSION) != 1)
        return PAWL_ENOMEM;
    SSL_CTX_set_default_passwd_cb(s->tls_context, no_pass_phrase);
    if (o->ca_file == NULL ? SSL_CTX_set_default_verify_paths(s->tls_context) != 1
                           : SSL_CTX_load_verify_locations(s->tls_context, o->ca_file, NULL) != 1)
        goto fail;
    if (o->cert_file != NULL &&
        (SSL_CTX_use_certificate_chain_file(s->tls_context, o->cert_file) != 1 ||
         SSL_CTX_use_PrivateKey_file(s->tls_context, o->key_file, SSL_FILETYPE_PEM) != 1))
        goto fail;
    s->tls = SSL_new(s->tls_context);
    if (s->tls == NULL)
        return PAWL_ENOMEM;
    if (!o->insecure) {
        SSL_set_verify(s->tls, SSL_VERIFY_PEER, NULL);
        if (X509_VERIFY_PARAM_set1_ip_asc(SSL_get0_param(s->tls), name) != 1 &&
            SSL_set1_host(s->tls, name) != 1)
            return PAWL_ENOMEM;
    }
    (void)SSL_set_tlsext_host_name(s->tls, name);
    if (SSL_set_fd(s->tls, s->fd) == 1 && tls_connect(s->tls) == 1)
        return 0;

fail:
    reason = s->tls != NULL && SSL_get_verify_result(s->tls) != X509_V_OK
                 ? X509_verify_cert_error_string(SSL_get_verify_result(s->tls))
                 : ERR_reason_error_string(ERR_peek_last_error());
    (void)snprintf(why, why_len, "TLS: %s", reason != NULL ? reason : _("no answer"));
    return PAWL_ETLS;
}

static int write_all(struct store *s, const char *data, size_t len)
{
    while (len > 0 && !s->broken) {
        ssize_t n =
            s->tls != NULL ? tls_write(s->tls, data, len) : send(s->fd, data, len, MSG_NOSIGNAL);

        if (again(n))
            continue;
        if (n <= 0) {
            s->broken = true;
            break;
        }
        data += n;
        len -= (size_t)n;
    }
    return s->broken ? -1 : 0;
}

static int flush(struct store *s)
{
    size_t len = s->out_len;

    s->out_len = 0;
    return write_all(s, s->out, len);
}

static int put(struct store *s, const char *data, size_t len)
{
    if (len > sizeof s->out - s->out_len && flush(s) < 0)
        return -1;
    if (len > sizeof s->out)
        return write_all(s, data, len);
    memcpy(s->out + s->out_len, data, len);
    s->out_len += len;
    return 0;
}

redisReply *store_receive(struct store *s)
{
    char data[16384];
    void *reply = NULL;

    if (s->broken)
        return NULL;
    for (;;) {
        ssize_t n;

        if (redisReaderGetReply(s->reader, &reply) != REDIS_OK)
            break;
        if (reply != NULL)
            return reply;
        /* A server that wants no more clients says so, and closes: there is something to read. */
        (void)flush(s);
        n = s->tls != NULL ? tls_read(s->tls, data, sizeof data)
                           : recv(s->fd, data, sizeof data, 0);
        if (again(n))
            continue;
        if (n <= 0 || redisReaderFeed(s->reader, data, (size_t)n) != REDIS_OK)
            break;
    }
    s->broken = true;
    return NULL;
}

static int send_list(struct store *s, const char *fmt, va_list ap)
{
    char *text = NULL;
    int len = redisvFormatCommand(&text, fmt, ap);
    int rc;

    if (len < 0)
        return -1;
    rc = put(s, text, (size_t)len);
    redisFreeCommand(text);
    return rc;
}

int store_send(struct store *s, const char *fmt, ...)
{
    va_list ap;
    int rc;

    va_start(ap, fmt);
    rc = send_list(s, fmt, ap);
    va_end(ap);
    return rc;
}

redisReply *store_command(struct store *s, const char *fmt, ...)
{
    va_list ap;
    int rc;

    va_start(ap, fmt);
    rc = send_list(s, fmt, ap);
    va_end(ap);
    return rc < 0 ? NULL : store_receive(s);
}

redisReply *store_argv(struct store *s, int argc, const char **argv, const size_t *lens)
{
    char *text = NULL;
    long long len = (long long)redisFormatCommandArgv(&text, argc, argv, lens);
    int rc = -1;

    if (len >= 0)
        rc = put(s, text, (size_t)len);
    redisFreeCommand(text);
    return rc < 0 ? NULL : store_receive(s);
}

static int log_in(struct store *s, const struct options *o, const struct store_address *a,
                  char *why, size_t why_len)
{
    char *read_now = o->password_file != NULL  ? secret_read(o->password_file, why, why_len)
                     : o->password_env != NULL ? secret_variable(o->password_env)
                                               : NULL;
    bool elsewhere = o->password_file != NULL || o->password_env != NULL;
    const char *password = o->password != NULL ? o->password : elsewhere ? read_now : a->password;
    const char *user = o->username != NULL ? o->username : a->user;
    redisReply *r = NULL;
    int rc = 0;

    if (elsewhere && password == NULL)
        rc = PAWL_ESECRET;
    else if (password != NULL && user != NULL && user[0] != '\0')
        r = store_command(s, "AUTH %s %s", user, password);
    else if (password != NULL)
        r = store_command(s, "AUTH %s", password);
    if (store_is_error(r, "")) {
        (void)store_text(r, why, why_len);
        /* A server that does not know AUTH repeats its arguments, in quotes. */
        why[strcspn(why, "'`\"")] = '\0';
        rc = PAWL_EAUTH;
    }
    freeReplyObject(r);
    if (read_now != NULL)
        explicit_bzero(read_now, strlen(read_now));
    free(read_now);
    if (rc != 0)
        return rc;
    r = store_command(s, "SELECT %d", a->db);
    if (r == NULL)
        rc = PAWL_ECONNECT;
    else if (store_is_error(r, "NOAUTH"))
        rc = PAWL_EAUTH;
    else if (store_is_error(r, "ERR max number of clients"))
        rc = PAWL_ESERVER;
    else if (store_is_error(r, "") && a->db != 0)
        rc = PAWL_ENOPERM; /* a managed server without SELECT is fine with database 0 */
    if (rc != 0)
        (void)snprintf(why, why_len, "%s", _("no answer"));
    if (rc != 0 && r != NULL)
        (void)store_text(r, why, why_len);
    freeReplyObject(r);
    return rc;
}

static void hang_up(struct store *s)
{
    /* Without TLS these functions are not loaded. */
    if (s->tls_context != NULL) {
        SSL_free(s->tls);
        SSL_CTX_free(s->tls_context);
    }
    if (s->fd >= 0)
        close(s->fd);
    if (s->reader != NULL)
        redisReaderFree(s->reader);
    *s = (struct store){ .fd = -1 };
}

/* Connect, shake hands, log in; @next as for connect_tcp(). */
static int open_one(struct store *s, const struct options *o, const struct store_address *a,
                    struct addrinfo **next, char *why, size_t why_len)
{
    int64_t connect_timeout_ms = o->connect_timeout_ms >= 0 ? o->connect_timeout_ms : 2000;
    int rc = 0;

    hang_up(s);
    s->reader = store_reader();
    if (s->reader == NULL)
        return PAWL_ENOMEM;
    s->fd = a->unix_socket ? connect_unix(a, connect_timeout_ms)
                           : connect_tcp(next, connect_timeout_ms);
    if (s->fd < 0) {
        (void)snprintf(why, why_len, "%s%s%s: %s", a->host, a->port == NULL ? "" : ":",
                       a->port == NULL ? "" : a->port,
                       errno == EINPROGRESS || errno == EAGAIN ? _("no answer") : strerror(errno));
        return PAWL_ECONNECT;
    }
    if (a->tls)
        rc = start_tls(s, o, a, why, why_len);
    return rc != 0 ? rc : log_in(s, o, a, why, why_len);
}

static bool is_replica(struct store *s)
{
    redisReply *r = store_command(s, "ROLE");
    bool is = r != NULL && r->type == REDIS_REPLY_ARRAY && r->elements > 0 &&
              r->element[0]->type == REDIS_REPLY_STRING && strcmp(r->element[0]->str, "slave") == 0;

    freeReplyObject(r);
    return is;
}

/* A name may lead to all servers of a set: the master is meant, as by the library, and else any. */
static int open_any(struct store *s, const struct options *o, const struct store_address *a,
                    char *why, size_t why_len)
{
    struct addrinfo hints = { .ai_socktype = SOCK_STREAM };
    struct addrinfo *list = NULL;
    struct addrinfo *next;
    bool copies = false; /* a replica was among them */
    int rc = a->unix_socket ? 0 : getaddrinfo(a->host, a->port, &hints, &list);

    if (rc != 0) {
        (void)snprintf(why, why_len, "%s:%s: %s", a->host, a->port, gai_strerror(rc));
        return PAWL_ERESOLVE;
    }
    next = list;
    rc = open_one(s, o, a, &next, why, why_len);
    while (next != NULL && (rc != 0 || is_replica(s))) {
        copies = copies || rc == 0;
        rc = open_one(s, o, a, &next, why, why_len);
    }
    for (next = list; rc != 0 && copies && next != NULL;)
        rc = open_one(s, o, a, &next, why, why_len);
    if (list != NULL)
        freeaddrinfo(list);
    return rc;
}

int store_open(const struct options *o, struct store **ret_store, char *why, size_t why_len)
{
    struct store *s = calloc(1, sizeof *s);
    struct store_address a = { 0 };
    char url[URL_TEXT];
    /* Never resolve or report a host from a URL that the library rejects. */
    int rc = pawl_url_redact(o->url, url, sizeof url);

    if (rc == 0)
        rc = store_address_parse(o->url, &a);
    (void)snprintf(why, why_len, "%s", "");
    if (s == NULL)
        rc = PAWL_ENOMEM;
    else
        s->fd = -1;
    if (rc == 0)
        rc = open_any(s, o, &a, why, why_len);
    store_address_done(&a);
    if (rc != 0) {
        store_close(s);
        return rc;
    }
    set_limit(s->fd, o->command_timeout_ms >= 0 ? o->command_timeout_ms : 5000);
    *ret_store = s;
    return 0;
}

void store_close(struct store *s)
{
    if (s == NULL)
        return;
    hang_up(s);
    free(s);
}
