/* Prometheus metrics. */
#ifndef ORDERS_METRICS_H
#define ORDERS_METRICS_H

#include "app.h"

/* Returns the text exposition format, or NULL on failure. Free it with free(). Thread-safe. */
char *metrics_format(struct app *app);

#endif
