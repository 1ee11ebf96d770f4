/* The Redis backend. */
#ifndef PAWLI_REDIS_BACKEND_H
#define PAWLI_REDIS_BACKEND_H

#include "backend/backend.h"

extern const struct pawli_backend pawli_redis_backend;

#endif
