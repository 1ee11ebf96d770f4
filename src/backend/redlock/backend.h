/* Locks held on a majority of independent Redis servers. See docs/backends/redlock.md. */
#ifndef PAWLI_REDLOCK_BACKEND_H
#define PAWLI_REDLOCK_BACKEND_H

#include "backend/backend.h"

extern const struct pawli_backend pawli_redlock_backend;

#endif
