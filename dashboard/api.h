/* The JSON API and the metrics. Reference: docs/dashboard.md. */
#ifndef DASHBOARD_API_H
#define DASHBOARD_API_H

#include "settings.h"
#include "support/http.h"

/* Borrows @settings. Returns the result of pawl_client_open(), so the store may be down. */
int api_open(const struct settings *settings);
/* Call it after the last request has ended. */
void api_close(void);

/* Replies to an authorized GET. Thread-safe. Blocks while the store is being read. */
void api_handle(struct http_request *request);

/* Replies with an error. @message may contain any bytes. */
void reply_problem(struct http_request *request, unsigned status, const char *message);

#endif
