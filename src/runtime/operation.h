/* A call of the user on its way through the engine: handed in, answered exactly once, by a
 * completion or to a thread that waits. Every asynchronous and synchronous call is one. */
#ifndef PAWLI_RUNTIME_OPERATION_H
#define PAWLI_RUNTIME_OPERATION_H

#include <pthread.h>
#include <semaphore.h>
#include <stdatomic.h>
#include <stdint.h>

#include <pawl.h>

#include "runtime/last_error.h"
#include "net/loop.h"
#include "util/list.h"
#include "util/map.h"

enum pawli_operation_state {
    PAWLI_OPERATION_PENDING,
    PAWLI_OPERATION_ANSWERING, /* the engine is writing the answer */
    PAWLI_OPERATION_DONE,      /* the engine answered */
    PAWLI_OPERATION_ABANDONED /* the caller was answered without the engine: canceled, or it is late
                               */
};

enum pawli_operation_kind {
    PAWLI_OPERATION_SYNC,
    PAWLI_OPERATION_ACQUIRE, /* completion pawl_acquire_cb */
    PAWLI_OPERATION_DONE_CB, /* completion pawl_done_cb; may be NULL */
    PAWLI_OPERATION_INSPECT  /* completion pawl_inspect_cb */
};

/* First member of every operation. */
struct pawli_operation {
    struct pawli_task start;  /* runs the operation on the loop */
    struct pawli_task cancel; /* tells the operation that its caller is gone */
    struct pawl_client *client;
    enum pawli_operation_kind kind;
    union {
        pawl_acquire_cb acquire;
        pawl_done_cb done;
        pawl_inspect_cb inspect;
    } cb;
    void *arg;
    _Atomic int state;
    atomic_uint refs;
    sem_t answered;         /* SYNC */
    struct pawli_list link; /* in the completion queue */
    uint64_t id;            /* for pawl_cancel(); 0: none */
    struct pawli_map_node by_id;
    int result;
    struct pawl_lock *lock;
    struct pawl_lock_info *info;
    char *detail; /* of a failure; NULL: what the result says */
    void (*free)(struct pawli_operation *call);
};

/* Answers on their way to pawl_client_dispatch(), and calls that can be canceled by number. */
struct pawli_completions {
    pthread_mutex_t mu;
    struct pawli_list answered;
    int fd;     /* eventfd: readable while answers wait that no dispatch is going to look at */
    bool shown; /* it is */
    struct pawli_map by_id;
    uint64_t last_id;
};

int pawli_completions_init(struct pawli_completions *calls);
void pawli_completions_destroy(struct pawli_completions *calls);
/* Make @epoll_fd readable while answers wait. 0 or PAWL_ESYSTEM. */
int pawli_completions_register(struct pawli_completions *calls, int epoll_fd);

/* One reference, the engine's. @client gets one that lasts as long as the call. */
int pawli_operation_init(struct pawli_operation *call, struct pawl_client *client,
                         enum pawli_operation_kind kind, void (*start)(struct pawli_task *task),
                         void (*free_fn)(struct pawli_operation *));
struct pawli_operation *pawli_operation_ref(struct pawli_operation *call);
void pawli_operation_unref(struct pawli_operation *call);

/* Give @call a number by which it can be canceled until it is answered. 0 or PAWL_ENOMEM. */
int pawli_operation_assign_id(struct pawli_operation *call, uint64_t *ret_id);

/* What stands behind the failure that may become @call's answer; NULL: nothing, or no failure any
 * more. On the loop. */
void pawli_operation_set_error(struct pawli_operation *call, const char *detail);

/* Answer with @result, and @lock or @info (given). Later calls do nothing but free what they are
 * given. @detail NULL: what was noted. On the loop. */
void pawli_operation_finish(struct pawli_operation *call, int result, struct pawl_lock *lock,
                            struct pawl_lock_info *info, const char *detail);

/* Set this thread's detail to what stood behind the failure of an answered call, if it is one. */
void pawli_operation_set_detail(const struct pawli_operation *call);

/* Answer in the engine's stead: true if the call was still pending. */
bool pawli_operation_abandon(struct pawli_operation *call, int result);

/* The first answered call, whose completion is to run; gives its reference. NULL: none waits. */
struct pawli_operation *pawli_completions_pop(struct pawli_completions *calls);
/* Who stopped taking them leaves some: let the descriptor say so. */
void pawli_completions_signal(struct pawli_completions *calls);

#endif
