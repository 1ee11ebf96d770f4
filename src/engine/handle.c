/* The handle of one hold: what a user reads from it on any thread. Touches no socket. */
#include "engine/handle.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "engine/client.h"
#include "engine/lease.h"
#include "engine/release.h"
#include "util/event_fd.h"
#include "util/thread.h"

int pawli_lock_new(struct pawl_client *client, struct pawli_key *key, struct pawl_owner *owner,
                   const char *hold_id, const struct pawl_lock_options *opts,
                   const struct pawli_lock_settings *settings, struct pawl_lock **ret_lock)
{
    /* What comes and goes with each call is made by malloc(): until 2.41 glibc's calloc() passes by
     * the thread's cache of free pieces, and takes several times as long. */
    struct pawl_lock *lock = malloc(sizeof *lock);
    int rc;

    if (lock == NULL)
        return pawli_fail(PAWL_ENOMEM, "no memory for a lock");
    *lock = (struct pawl_lock){ 0 };
    lock->release = pawli_release_new();
    if (lock->release == NULL) {
        rc = pawli_fail(PAWL_ENOMEM, "no memory for a lock");
        goto fail;
    }
    rc = opts->on_event == NULL ? 0 : pawli_notifier_start(&client->notifier);
    if (rc < 0) {
        (void)pawli_fail(rc, "the callback thread could not be started");
        goto fail;
    }
    memcpy(lock->hold_id, hold_id, PAWLI_ID_LEN);
    atomic_init(&lock->refs, 1);
    atomic_init(&lock->state, PAWLI_LOCK_NEW);
    atomic_init(&lock->fd, -1);
    lock->client = pawli_client_ref(client);
    lock->key = pawli_key_ref(key);
    lock->owner = pawli_owner_ref(owner);
    lock->settings = *settings;
    lock->initial_lease_ms = settings->lease_ms;
    pawli_list_init(&lock->link);
    pawli_pending_events_init(&lock->note, lock, opts->on_event, opts->on_event_arg);
    *ret_lock = lock;
    return 0;

fail:
    pawli_release_free(lock->release);
    free(lock);
    return rc;
}

struct pawl_lock *pawli_lock_ref(struct pawl_lock *lock)
{
    atomic_fetch_add_explicit(&lock->refs, 1, memory_order_relaxed);
    return lock;
}

void pawli_lock_unref(struct pawl_lock *lock)
{
    struct pawl_client *client;
    int fd;

    if (lock == NULL || atomic_fetch_sub_explicit(&lock->refs, 1, memory_order_acq_rel) != 1)
        return;
    client = lock->client;
    fd = atomic_load(&lock->fd);
    if (fd >= 0)
        close(fd);
    pawli_release_free(lock->release);
    pawli_lease_unref(lock->held);
    pawli_key_unref(lock->key);
    pawl_owner_free(lock->owner);
    free(lock);
    pawli_client_unref(client);
}

bool pawli_lock_begin_release(struct pawl_lock *lock)
{
    int held = PAWLI_LOCK_HELD;

    return atomic_compare_exchange_strong(&lock->state, &held, PAWLI_LOCK_RELEASED);
}

void pawli_lock_signal_fd(struct pawl_lock *lock)
{
    int fd = atomic_load(&lock->fd);

    if (fd >= 0)
        pawli_event_fd_signal(fd);
}

void pawli_lock_notify(struct pawl_lock *lock, enum pawl_event event, int result)
{
    if (event == PAWL_EVENT_EXPIRING || event == PAWL_EVENT_LOST)
        pawli_lock_signal_fd(lock);
    pawli_notify(&lock->client->notifier, &lock->note, event, result);
}

int pawli_lock_deliver(struct pawl_lock *lock, struct pawl_lock **ret_lock)
{
    int rc = pawli_client_check(lock->client);

    if (rc == 0)
        rc = pawli_lease_check(lock->held);
    if (rc < 0 || pawl_is_lost(rc))
        pawl_lock_free(lock);
    if (rc < 0)
        return rc;
    if (pawl_is_lost(rc))
        return pawli_fail(PAWL_EINDETERMINATE, "granted, but not taken in time; %s",
                          pawl_strerror(rc));
    *ret_lock = lock; /* first: the callback may look there */
    pawli_pending_events_open(&lock->client->notifier, &lock->note);
    return 0;
}

/* ---- public ---- */

/* model: lease/check */
int pawl_lock_check(struct pawl_lock *lock)
{
    int rc;

    if (lock == NULL)
        return pawli_fail(PAWL_EINVAL, "lock is NULL");
    rc = pawli_client_check(lock->client);
    if (rc < 0)
        return rc;
    rc = pawli_lease_lost(lock->held);
    if (rc == 0 && atomic_load_explicit(&lock->state, memory_order_relaxed) != PAWLI_LOCK_HELD)
        rc = PAWL_NOT_OWNER;
    return pawli_status(rc != 0 ? rc : pawli_lease_check(lock->held));
}

static int64_t left_ms(int64_t left_ns)
{
    return left_ns <= 0 ? 0 : left_ns / PAWLI_NS_PER_MS;
}

int64_t pawl_lock_remaining_ms(struct pawl_lock *lock)
{
    int rc = pawl_lock_check(lock);

    if (rc != 0 && rc != PAWL_EXPIRING)
        return 0;
    return left_ms(pawli_lease_left_ns(lock->held));
}

int64_t pawl_lock_max_hold_remaining_ms(struct pawl_lock *lock)
{
    const struct pawli_clock *clock;
    int64_t end_ns;

    if (lock == NULL)
        return 0;
    end_ns = atomic_load(&lock->held->max_end_ns);
    if (end_ns == PAWLI_NEVER)
        return PAWL_UNLIMITED;
    clock = pawli_loop_clock(lock->client->loop);
    return left_ms(end_ns - clock->boot_ns(clock));
}

uint64_t pawl_lock_token(const struct pawl_lock *lock)
{
    return lock == NULL ? 0 : lock->held->token;
}

int pawl_lock_hold_count(const struct pawl_lock *lock)
{
    return lock == NULL ? 0 : atomic_load(&lock->held->count);
}

const char *pawl_lock_owner(const struct pawl_lock *lock)
{
    return lock == NULL ? "" : lock->owner->text;
}

const void *pawl_lock_key(const struct pawl_lock *lock, size_t *ret_len)
{
    if (lock == NULL)
        return NULL;
    if (ret_len != NULL)
        *ret_len = lock->key->name_len - lock->key->prefix_len;
    return lock->key->name + lock->key->prefix_len;
}

int pawl_lock_fd(struct pawl_lock *lock)
{
    PAWLI_NO_THREAD_CANCEL;
    char text[64];
    int none = -1;
    int rc;
    int fd;

    if (lock == NULL)
        return pawli_fail(PAWL_EINVAL, "lock is NULL");
    rc = pawli_client_check(lock->client);
    if (rc < 0)
        return rc;
    fd = atomic_load(&lock->fd);
    if (fd >= 0)
        return fd;
    fd = pawli_event_fd();
    if (fd < 0)
        return pawli_fail(PAWL_ESYSTEM, "no descriptor for the lock: %s",
                          strerror_r(errno, text, sizeof text));
    if (!atomic_compare_exchange_strong(&lock->fd, &none, fd)) {
        close(fd);
        return none;
    }
    /* What happened before the descriptor existed, a close too, is shown by it as well. */
    if (atomic_load(&lock->held->lost) != 0 || atomic_load(&lock->held->expiring) ||
        atomic_load(&lock->client->closed))
        pawli_event_fd_signal(fd);
    return fd;
}
