/* Counts the threads that are inside OpenSSL or getaddrinfo(), so that fork() and exit() can wait
 * for them. */
#include "net/guard.h"

#include <stdatomic.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <openssl/ssl.h>

#include "platform/platform.h"
#include "platform/trust_store.h"

/* How long exit() and fork() wait for pawl's threads to leave OpenSSL, and how long fork() waits
 * for getaddrinfo(). A fork waits long for OpenSSL, because a large CA file can take seconds to
 * load. It waits only briefly for a DNS lookup: one that takes longer is blocked on a slow DNS
 * server, and then holds no mutex. */
#define EXIT_TIMEOUT_MS 1000
#define FORK_OPENSSL_TIMEOUT_MS 10000
#define FORK_DNS_TIMEOUT_MS 100

static struct guard {
    struct pawli_mutex mutex;
    struct pawli_cond changed;
    unsigned n_inside;
    unsigned n_closing;
} openssl, dns;

static atomic_bool shut_down;

static void guard_reset(struct guard *guard)
{
    *guard = (struct guard){ .mutex = PAWLI_MUTEX_INIT };
    pawli_cond_init(&guard->changed);
}

static void guard_enter(struct guard *guard)
{
    pawli_mutex_lock(&guard->mutex);
    while (guard->n_closing > 0)
        pawli_cond_wait(&guard->changed, &guard->mutex, PAWLI_NEVER);
    guard->n_inside++;
    pawli_mutex_unlock(&guard->mutex);
}

/* Waits up to @timeout_ms until no thread is inside the guarded library. No thread can enter until
 * the caller decrements n_closing. */
static void guard_close(struct guard *guard, int64_t timeout_ms)
{
    int64_t until_ns = pawli_after_ns(timeout_ms);

    pawli_mutex_lock(&guard->mutex);
    guard->n_closing++;
    while (guard->n_inside > 0 && pawli_boot_ns() < until_ns)
        pawli_cond_wait(&guard->changed, &guard->mutex, until_ns);
    pawli_mutex_unlock(&guard->mutex);
}

static void decrement(struct guard *guard, unsigned *counter)
{
    pawli_mutex_lock(&guard->mutex);
    (*counter)--;
    pawli_cond_broadcast(&guard->changed);
    pawli_mutex_unlock(&guard->mutex);
}

static void before_fork(void)
{
    guard_close(&dns, FORK_DNS_TIMEOUT_MS);
    guard_close(&openssl, FORK_OPENSSL_TIMEOUT_MS);
}

static void after_fork_parent(void)
{
    decrement(&openssl, &openssl.n_closing);
    decrement(&dns, &dns.n_closing);
}

static void after_fork_child(void)
{
    /* If fork() timed out while a thread was inside OpenSSL, that thread's mutexes stay locked in
     * the child. Disable TLS there instead of risking a deadlock. */
    if (openssl.n_inside > 0)
        atomic_store(&shut_down, true);
    guard_reset(&openssl);
    guard_reset(&dns);
}

static void init_guards(void)
{
    guard_reset(&openssl);
    guard_reset(&dns);
    pawli_at_fork(before_fork, after_fork_parent, after_fork_child);
}

void pawli_guard_init(void)
{
    static struct pawli_once once = PAWLI_ONCE_INIT;

    pawli_once(&once, init_guards);
}

void pawli_dns_enter(void)
{
    guard_enter(&dns);
}

void pawli_dns_leave(void)
{
    decrement(&dns, &dns.n_inside);
}

/* Runs before OpenSSL frees its global state at exit. Waits for pawl's threads to leave OpenSSL,
 * and keeps them from using it again. */
static void on_openssl_cleanup(void)
{
    atomic_store(&shut_down, true);
    guard_close(&openssl, EXIT_TIMEOUT_MS);
    decrement(&openssl, &openssl.n_closing);
}

#if OPENSSL_VERSION_MAJOR >= 4
static atomic_bool has_used_openssl;

/* OpenSSL 4 has no cleanup handlers. If the application has called OPENSSL_cleanup(), OpenSSL frees
 * its state in a destructor. This destructor runs before that one, because libpawl depends on
 * OpenSSL. A handler of atexit() would run too early: the application's own handlers and static
 * destructors may still release locks. */
__attribute__((destructor)) static void before_openssl_destructor(void)
{
    if (atomic_load(&has_used_openssl))
        on_openssl_cleanup();
}
#endif

static void init_openssl(void)
{
    pawli_guard_init();
    /* Disables cleanup at exit, unless the application has already initialized OpenSSL. */
    (void)OPENSSL_init_ssl(OPENSSL_INIT_NO_ATEXIT | pawli_openssl_config_options(), NULL);
#if OPENSSL_VERSION_MAJOR >= 4
    atomic_store(&has_used_openssl, true);
#else
    (void)OPENSSL_atexit(on_openssl_cleanup);
#endif
}

void pawli_openssl_init(void)
{
    static struct pawli_once once = PAWLI_ONCE_INIT;

    pawli_once(&once, init_openssl);
}

bool pawli_openssl_enter(void)
{
    pawli_openssl_init();
    guard_enter(&openssl);
    if (!atomic_load(&shut_down))
        return true;
    pawli_openssl_leave();
    return false;
}

void pawli_openssl_leave(void)
{
    decrement(&openssl, &openssl.n_inside);
}
