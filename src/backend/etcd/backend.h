/* The backend for etcd:// and etcds:// URLs: see docs/backends/etcd.md. */
#ifndef PAWLI_BACKEND_ETCD_BACKEND_H
#define PAWLI_BACKEND_ETCD_BACKEND_H

#include "backend/backend.h"

extern const struct pawli_backend pawli_etcd_backend;

#endif
