/* The HTTP API, as described by static/openapi.json. */
#ifndef ORDERS_ROUTES_H
#define ORDERS_ROUTES_H

#include "support/http.h"

/* The handler for struct http_options. @arg is the struct app. */
void handle_request(void *arg, struct http_request *request);

#endif
