/* The backends of this build. */
#ifndef PAWLI_BACKEND_REGISTRY_H
#define PAWLI_BACKEND_REGISTRY_H

#include "backend/backend.h"

/* Returns the backend for the URL's scheme, or NULL. */
const struct pawli_backend *pawli_backend_for(const struct pawli_url *url);

#endif
