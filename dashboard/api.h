/* The JSON API and the metrics. Reference: pawl-dashboard(1). */
#ifndef DASHBOARD_API_H
#define DASHBOARD_API_H

#include "settings.h"
#include "support/http.h"

/* Opens the client for the store, and returns the result of pawl_client_open(). That succeeds even
 * if the store is down. @settings must stay valid until api_close(). */
int api_open(const struct settings *settings);
/* Frees the caches and closes the client. Call it after the last HTTP request has ended. */
void api_close(void);

/* Replies to an authorized GET. Thread-safe. Blocks while the store is being read. */
void api_handle(struct http_request *request);

/* Sends a JSON error with the HTTP status @status. @message is escaped, so it may contain any
 * bytes. */
void reply_problem(struct http_request *request, unsigned status, const char *message);

#endif
