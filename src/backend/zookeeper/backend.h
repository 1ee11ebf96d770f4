/* The ZooKeeper backend: docs/backends/zookeeper.md. */
#ifndef PAWLI_BACKEND_ZOOKEEPER_BACKEND_H
#define PAWLI_BACKEND_ZOOKEEPER_BACKEND_H

#include "backend/backend.h"

extern const struct pawli_backend pawli_zookeeper_backend;

#endif
