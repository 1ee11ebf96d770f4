/* pawl-dashboard: startup, access control and routing. */
#include <signal.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <pawl.h>

#include "api.h"
#include "output/message.h"
#include "support/log.h"

extern const struct http_file static_files[];

/* Returns true if the Host header names a loopback address. This check prevents DNS rebinding, by
 * which a foreign web page could read the dashboard. Any port is accepted, because an SSH tunnel
 * can change it. */
static bool has_loopback_host(struct http_request *request)
{
    const char *header = http_header(request, "Host");
    char host[64];

    return header != NULL &&
           (sscanf(header, "[%63[^]]", host) == 1 || sscanf(header, "%63[^:]", host) == 1) &&
           is_loopback(host);
}

/* Returns true if the request has the right bearer token. The comparison takes the same time
 * however many characters match, so that timing does not reveal the token. */
static bool has_token(struct http_request *request, const char *token)
{
    static const char scheme[] = "Bearer ";
    const char *header = http_header(request, "Authorization");
    size_t start = strlen(scheme), len = strlen(token);
    volatile int difference = 0;

    if (header == NULL || strncasecmp(header, scheme, start) != 0 || strlen(header) != start + len)
        return false;
    for (size_t i = 0; i < len; i++)
        difference |= header[start + i] ^ token[i];
    return difference == 0;
}

static void handle_request(void *arg, struct http_request *request)
{
    const char *token = arg;

    if (token == NULL && !has_loopback_host(request)) {
        reply_problem(request, 403, "Without --token-file, the Host must be a loopback address");
    } else if (strcmp(request->method, "GET") != 0) {
        reply_problem(request, 405, "The dashboard is read-only");
        http_reply_header(request, "Allow", "GET, HEAD");
    } else if (http_reply_file(request, static_files)) {
        return; /* static files need no token: they hold no lock data, and show the login form */
    } else if (token != NULL && !has_token(request, token)) {
        reply_problem(request, 401, "The bearer token is missing or wrong");
        http_reply_header(request, "WWW-Authenticate", "Bearer");
    } else {
        api_handle(request);
    }
}

int main(int argc, char **argv)
{
    const struct settings *settings = settings_load(argc, argv);
    bool ipv6 = strchr(settings->bind, ':') != NULL;
    sigset_t stop_signals;
    int signal_number;

    (void)log_init("dashboard", "info");
    (void)sigaction(SIGPIPE, &(struct sigaction){ .sa_handler = SIG_IGN }, NULL);
    sigemptyset(&stop_signals);
    sigaddset(&stop_signals, SIGINT);
    sigaddset(&stop_signals, SIGTERM);
    pthread_sigmask(SIG_BLOCK, &stop_signals, NULL);

    if (api_open(settings) != PAWL_OK)
        exit_usage("%s", pawl_error_detail());
    struct http_server *server = http_server_start(&(struct http_options){
        .address = settings->bind,
        .port = settings->port,
        .max_connections = 400, /* stays within the usual limit of 1024 open descriptors */
        .idle_timeout_s = 15,
        .handler = handle_request,
        .arg = (void *)settings->token,
    });
    if (server == NULL)
        return EXIT_FAILURE;
    printf("Dashboard: http://%s%s%s:%d/\n", ipv6 ? "[" : "", settings->bind, ipv6 ? "]" : "",
           http_server_port(server));
    (void)fflush(stdout);

    (void)sigwait(&stop_signals, &signal_number);
    http_server_stop(server);
    api_close();
    return EXIT_SUCCESS;
}
