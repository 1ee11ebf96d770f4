/* Calls and their answers, on the way to who asked; see call.h. Touches no engine state. */
#include "runtime/operation.h"

#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <unistd.h>

#include "engine/client.h"
#include "api/dispatch.h"
#include "util/event_fd.h"
#include "util/thread.h"

int pawli_completions_init(struct pawli_completions *calls)
{
    memset(calls, 0, sizeof *calls);
    pawli_list_init(&calls->answered);
    pawli_map_init(&calls->by_id);
    calls->fd = pawli_event_fd();
    if (calls->fd < 0)
        return PAWL_ESYSTEM;
    if (pthread_mutex_init(&calls->mu, NULL) != 0) {
        close(calls->fd);
        return PAWL_ESYSTEM;
    }
    return 0;
}

int pawli_completions_register(struct pawli_completions *calls, int epoll_fd)
{
    struct epoll_event ev = { .events = EPOLLIN };

    return epoll_ctl(epoll_fd, EPOLL_CTL_ADD, calls->fd, &ev) == 0 ? 0 : PAWL_ESYSTEM;
}

void pawli_completions_destroy(struct pawli_completions *calls)
{
    close(calls->fd);
    pawli_map_destroy(&calls->by_id);
    pthread_mutex_destroy(&calls->mu);
}

int pawli_operation_init(struct pawli_operation *call, struct pawl_client *client,
                         enum pawli_operation_kind kind, void (*start)(struct pawli_task *task),
                         void (*free_fn)(struct pawli_operation *))
{
    if (kind == PAWLI_OPERATION_SYNC && sem_init(&call->answered, 0, 0) != 0)
        return PAWL_ESYSTEM;
    call->kind = kind;
    call->start.run = start;
    call->free = free_fn;
    call->client = pawli_client_ref(client);
    pawli_list_init(&call->link);
    atomic_init(&call->state, PAWLI_OPERATION_PENDING);
    atomic_init(&call->refs, 1);
    return 0;
}

struct pawli_operation *pawli_operation_ref(struct pawli_operation *call)
{
    atomic_fetch_add_explicit(&call->refs, 1, memory_order_relaxed);
    return call;
}

void pawli_operation_unref(struct pawli_operation *call)
{
    struct pawl_client *client = call->client;

    if (atomic_fetch_sub_explicit(&call->refs, 1, memory_order_acq_rel) != 1)
        return;
    if (call->kind == PAWLI_OPERATION_SYNC)
        sem_destroy(&call->answered);
    free(call->detail);
    call->free(call);
    pawli_client_unref(client);
}

int pawli_operation_assign_id(struct pawli_operation *call, uint64_t *ret_id)
{
    struct pawli_completions *calls = &call->client->calls;
    int rc;

    pthread_mutex_lock(&calls->mu);
    call->id = ++calls->last_id;
    rc = pawli_map_add(&calls->by_id, &call->by_id, call->id);
    if (rc < 0)
        call->id = 0;
    else
        *ret_id = call->id;
    pthread_mutex_unlock(&calls->mu);
    return rc;
}

/* With the mutex held: wake who watches the descriptor, if answers wait and it does not say so. */
static void show(struct pawli_completions *calls)
{
    if (calls->shown || pawli_list_empty(&calls->answered))
        return;
    calls->shown = true;
    pawli_event_fd_signal(calls->fd);
}

/* Queue the completion, and let the number go. The queue holds a reference. */
static void answer(struct pawli_operation *call)
{
    struct pawli_completions *calls = &call->client->calls;

    pthread_mutex_lock(&calls->mu);
    if (call->id != 0)
        pawli_map_remove(&calls->by_id, &call->by_id);
    call->id = 0;
    pawli_list_append(&calls->answered, &pawli_operation_ref(call)->link);
    if (!pawli_dispatching(call->client))
        show(calls);
    pthread_mutex_unlock(&calls->mu);
}

static void set_detail(struct pawli_operation *call, const char *detail)
{
    free(call->detail);
    call->detail = detail == NULL ? NULL : strdup(detail);
}

void pawli_operation_set_error(struct pawli_operation *call, const char *detail)
{
    /* Once it is answered, another thread reads it. */
    if (atomic_load_explicit(&call->state, memory_order_relaxed) == PAWLI_OPERATION_PENDING)
        set_detail(call, detail);
}

static bool wants_completion(const struct pawli_operation *call)
{
    return call->kind != PAWLI_OPERATION_SYNC &&
           !(call->kind == PAWLI_OPERATION_DONE_CB && call->cb.done == NULL);
}

void pawli_operation_finish(struct pawli_operation *call, int result, struct pawl_lock *lock,
                            struct pawl_lock_info *info, const char *detail)
{
    int pending = PAWLI_OPERATION_PENDING;

    if (!atomic_compare_exchange_strong(&call->state, &pending, PAWLI_OPERATION_ANSWERING)) {
        pawl_lock_free(lock); /* a grant that nobody took */
        pawl_lock_info_free(info);
        return;
    }
    call->lock = lock;
    call->info = info;
    call->result = result;
    if (detail != NULL)
        set_detail(call, detail);
    atomic_store_explicit(&call->state, PAWLI_OPERATION_DONE, memory_order_release);
    if (call->kind == PAWLI_OPERATION_SYNC)
        sem_post(&call->answered);
    else if (wants_completion(call))
        answer(call);
}

bool pawli_operation_abandon(struct pawli_operation *call, int result)
{
    int pending = PAWLI_OPERATION_PENDING;

    if (!atomic_compare_exchange_strong(&call->state, &pending, PAWLI_OPERATION_ABANDONED))
        return false;
    if (wants_completion(call)) {
        call->result = result;
        answer(call);
    }
    return true;
}

void pawli_operation_set_detail(const struct pawli_operation *call)
{
    if (call->result < 0)
        (void)pawli_fail_text(call->result,
                              call->detail != NULL ? call->detail : pawl_strerror(call->result));
    (void)pawli_status(call->result);
}

struct pawli_operation *pawli_completions_pop(struct pawli_completions *calls)
{
    struct pawli_list *node;

    pthread_mutex_lock(&calls->mu);
    node = pawli_list_pop(&calls->answered);
    if (calls->shown && pawli_list_empty(&calls->answered)) {
        calls->shown = false;
        pawli_event_fd_clear(calls->fd);
    }
    pthread_mutex_unlock(&calls->mu);
    return node == NULL ? NULL : PAWLI_CONTAINER(node, struct pawli_operation, link);
}

void pawli_completions_signal(struct pawli_completions *calls)
{
    pthread_mutex_lock(&calls->mu);
    show(calls);
    pthread_mutex_unlock(&calls->mu);
}

int pawl_cancel(struct pawl_client *client, uint64_t id)
{
    PAWLI_NO_THREAD_CANCEL;
    struct pawli_map_node *node;
    struct pawli_operation *call = NULL;
    int rc = pawli_client_check(client);

    if (rc < 0)
        return rc;
    pthread_mutex_lock(&client->calls.mu);
    node = pawli_map_first(&client->calls.by_id, id);
    if (node != NULL)
        call = pawli_operation_ref(PAWLI_CONTAINER(node, struct pawli_operation, by_id));
    pthread_mutex_unlock(&client->calls.mu);
    if (call == NULL)
        return pawli_status(PAWL_ALREADY_COMPLETED);
    rc = pawli_status(PAWL_ALREADY_COMPLETED);
    if (pawli_operation_abandon(call, PAWL_CANCELED)) {
        rc = 0;
        pawli_operation_ref(call); /* for the task */
        pawli_client_post(client, &call->cancel);
    }
    pawli_operation_unref(call);
    return rc;
}
