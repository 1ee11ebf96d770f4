/* pawl.h: a distributed lock whose lifetime follows the work it protects.
 *
 * This header has everything that an application needs to use locks. pawl_admin.h adds inspection,
 * administration and statistics. The rules below apply to the functions of both headers.
 *
 * Terms. The store is the system that keeps the locks, such as Redis. The store grants a lock for a
 * limited time, the lease, so that the lock of a crashed process becomes free. While the
 * application works, pawl's watchdog renews the lease in the background. A try is an acquire that
 * does not wait for a busy lock.
 *
 * Results. 0 is success, and a positive value is success with extra information, such as
 * PAWL_STILL_HELD. A negative value means that the call did not succeed: `if (rc < 0)` covers every
 * case in which a lock is not held, including a busy lock. pawl_error_detail() explains a negative
 * result. Besides the results it lists, a function that takes a client or a lock can return
 * PAWL_EINVAL, PAWL_ENOMEM, PAWL_ECLOSED and PAWL_EFORKED. A function that contacts the store can
 * also return any store error. A ret_* argument is set only on success.
 *
 * Options. Start each options struct with PAWL_SIZE, and set only what you need. Zero and NULL
 * select the default:
 *
 *     &(struct pawl_lock_options){ PAWL_SIZE, .lease_ms = 10000 }
 *
 * Time. Durations are milliseconds and their names end in _ms. A call that sends one request and
 * has no timeout argument, such as pawl_lock_extend(), has the same time limit as a try: by default
 * 8.5 s (docs/urls.md). On a new client, the time for the first connection may be added.
 *
 * Text. Lock names are compared as bytes, and the bindings use UTF-8. On Windows, pass all text in
 * UTF-8, not in the ANSI code page.
 *
 * Threads. A blocking call may do network I/O on the calling thread, which needs 128 KiB of stack.
 * Calls are not interrupted by signals and are not async-signal-safe. Do not cancel a thread that
 * is inside a call. Callbacks must return normally: no exceptions and no longjmp().
 *
 * fork(). A child cannot use its parent's clients or locks, and must open its own client. Such a
 * use returns PAWL_EFORKED, but only if the child was created by a call that runs the fork
 * handlers, as fork() does. With TLS, fork() waits up to 10 s until the threads of pawl have left
 * OpenSSL.
 *
 * Descriptors. Keep standard input, output and error open. Otherwise a connection can get one of
 * their descriptors, and the program's output would be sent to the store.
 *
 * The library installs no signal handlers, raises no SIGPIPE, sets no locale and prints nothing.
 */
#ifndef PAWL_H
#define PAWL_H

#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

/* The first number of PAWL_VERSION. The build and all packages read their version from these
 * macros. */
#define PAWL_VERSION_MAJOR 0
/* The second number of PAWL_VERSION. */
#define PAWL_VERSION_MINOR 1
/* The third number of PAWL_VERSION. */
#define PAWL_VERSION_PATCH 0
/* The version of this header. pawl_version() returns the version of the loaded library. */
#define PAWL_VERSION "0.1.0"

/**
 * Get the version of the loaded library.
 *
 * @return "major.minor.patch", a static string.
 * @note Thread-safe.
 */
const char *pawl_version(void);

/* ==== Results ==== */

/* Groups results by how a caller should react. */
enum pawl_class {
    PAWL_CLASS_OK,          /* Success. */
    PAWL_CLASS_USAGE,       /* A bug or a wrong setting. Retrying does not help. */
    PAWL_CLASS_RETRYABLE,   /* The request was not executed and can be retried. */
    PAWL_CLASS_UNAVAILABLE, /* The store is unreachable. The request was not executed. */
    /* Wrong credentials, permissions or address. A waiting acquire fails at once and does not
     * retry. */
    PAWL_CLASS_DENIED,
    /* The store may or may not have executed the request. If an acquire was granted after all, pawl
     * releases the lock in the background. */
    PAWL_CLASS_INDETERMINATE,
    /* No request failed, but the lock is not held: for example, it is busy or was lost. */
    PAWL_CLASS_NOT_HELD
};

/* All results, as X(name, number, class, message). Numbers never change after a release. */
#define PAWL_RESULT_MAP(X)                                                                         \
    X(OK, 0, OK, "success")                                                                        \
    X(STILL_HELD, 1, OK, "released once; the same owner still holds the lock")                     \
    X(EXPIRING, 2, OK, "the maximum hold time is reached; stop within the grace period")           \
    X(ALREADY_COMPLETED, 3, OK, "the operation has already completed")                             \
    X(EINVAL, -1, USAGE, "invalid argument")                                                       \
    X(ERANGE, -2, USAGE, "value out of range")                                                     \
    X(EURL, -3, USAGE, "invalid store URL")                                                        \
    X(ENAME, -4, USAGE, "invalid lock name")                                                       \
    X(EOWNER, -5, USAGE, "invalid owner")                                                          \
    X(EFORKED, -6, USAGE, "this handle belongs to the parent process")                             \
    X(ECLOSED, -7, USAGE, "the client is closed")                                                  \
    X(EWRONGTYPE, -8, USAGE, "the key exists but is not a lock")                                   \
    X(ENOTSUP, -9, USAGE, "this store does not support the feature")                               \
    X(ESECRET, -10, USAGE, "the password could not be read")                                       \
    X(EMODE, -11, USAGE, "the lock is held with a conflicting mode or limit")                      \
    X(EUPGRADE, -12, USAGE, "a shared lock cannot be upgraded; release it first")                  \
    X(ENOMEM, -20, RETRYABLE, "out of memory")                                                     \
    X(ESYSTEM, -21, RETRYABLE, "a system resource is unavailable")                                 \
    X(ENOTREADY, -22, RETRYABLE, "the store is not ready to serve the request")                    \
    X(ENOSPACE, -24, RETRYABLE, "the store has reached its memory or storage limit")               \
    X(EREADONLY, -26, RETRYABLE, "the store is not accepting writes")                              \
    X(EDEADLINE, -33, RETRYABLE, "the request reached the server after its deadline")              \
    X(EQUEUEFULL, -34, RETRYABLE, "the lock's wait queue is full")                                 \
    X(ESERVER, -35, RETRYABLE, "the server rejected the request")                                  \
    X(ECONNECT, -50, UNAVAILABLE, "the store cannot be reached")                                   \
    X(ERESOLVE, -51, UNAVAILABLE, "the store's host name does not resolve")                        \
    X(ETLS, -52, UNAVAILABLE, "the TLS connection failed")                                         \
    X(ENOTPRIMARY, -53, UNAVAILABLE, "no primary was found at this address")                       \
    X(EVERSION, -54, UNAVAILABLE, "unsupported server version or data format")                     \
    X(EPROTOCOL, -55, UNAVAILABLE, "the server sent an invalid reply")                             \
    X(EAUTH, -70, DENIED, "the user name or password is wrong or missing")                         \
    X(ENOPERM, -72, DENIED, "a required command is disabled or not permitted")                     \
    X(EADDRESS, -73, DENIED, "the address or its TLS setup is wrong")                              \
    X(EINDETERMINATE, -90, INDETERMINATE, "no reply; the request may have been executed")          \
    X(EPARTIAL, -91, INDETERMINATE, "the request failed and may be partly executed")               \
    X(EBUSY, -100, NOT_HELD, "another owner holds the lock")                                       \
    X(ECANCELED, -101, NOT_HELD, "the wait was canceled")                                          \
    X(ENOTHELD, -102, NOT_HELD, "this handle does not hold the lock")                              \
    X(ENOTLOCKED, -103, NOT_HELD, "the lock is not held")                                          \
    X(EUNCONFIRMED, -104, NOT_HELD, "the lock is being confirmed with the store")                  \
    X(ELOST_TAKEN, -110, NOT_HELD, "lost: the lock was deleted or has another owner")              \
    X(ELOST_EXPIRED, -111, NOT_HELD, "lost: the lease expired before it was renewed")              \
    X(ELOST_UNREACHABLE, -112, NOT_HELD, "lost: the store was unreachable or rejected renewals")   \
    X(ELOST_MAX_HOLD, -113, NOT_HELD, "lost: the maximum hold time and grace period have passed")  \
    X(ELOST_REVOKED, -114, NOT_HELD, "lost: an operator revoked the lock")                         \
    X(ELOST_FENCED, -115, NOT_HELD, "lost: a resource has rejected the fencing token")

enum pawl_result {
#define PAWL_RESULT_ENUM(name, number, class_, text) PAWL_##name = (number),
    PAWL_RESULT_MAP(PAWL_RESULT_ENUM)
#undef PAWL_RESULT_ENUM
};

/**
 * Describe a result in English.
 *
 * @return A static string; "unknown result" for an unknown number.
 * @note Thread-safe.
 */
const char *pawl_strerror(int result);

/**
 * Get the symbolic name of a result, such as "PAWL_EBUSY".
 *
 * @return A static string; "PAWL_?" for an unknown number.
 * @note Thread-safe.
 */
const char *pawl_result_name(int result);

/**
 * Get the class of a result.
 *
 * @return The class; PAWL_CLASS_USAGE for an unknown number.
 * @note Thread-safe.
 */
enum pawl_class pawl_result_class(int result);

/**
 * Test whether a result means that the lock was lost.
 *
 * @return 1 for every PAWL_ELOST_* result, otherwise 0.
 * @note Thread-safe.
 */
int pawl_is_lost(int result);

/**
 * Explain the last negative result on this thread.
 *
 * The text names the rejected value and the rule that it breaks, or quotes the server's error. It
 * never contains a secret. It gives units, and refers to an option by its meaning or its URL
 * parameter ("lease of 5 ms", not "lease_ms"), so that a binding for another language can show it
 * unchanged. Do not parse it. Inside a completion callback it explains the result passed to that
 * callback.
 *
 * @return A string valid until the next pawl call on this thread.
 * @note Thread-safe.
 */
const char *pawl_error_detail(void);

/* The detail of PAWL_EBUSY for an ordinary holder. Any other text names an unusual cause. */
#define PAWL_BUSY_DETAIL "it was not released in time; retry later, or allow a longer wait"

/* ==== Limits ==== */

#define PAWL_NAME_MAX 512       /* Maximum bytes in a lock name, including the prefix. */
#define PAWL_LABEL_MAX 96       /* Maximum bytes in an owner's label. */
#define PAWL_LIMIT_MAX 10000    /* Maximum number of holders of a semaphore. */
#define PAWL_WAITERS_MAX 100000 /* Maximum number of waiters for one lock in one client. */
/* How many waiters for one exclusive lock a client puts into the store's wait queue. Further
 * waiters wait inside the client, where they cause no load on the store. */
#define PAWL_FIFO_WAITERS 16
/* The shortest lease. With a shorter one, ordinary scheduling delays would make renewals late. */
#define PAWL_LEASE_MIN_MS 100
#define PAWL_LEASE_MAX_MS 3600000       /* The longest lease: 1 hour. */
#define PAWL_WAIT_MAX_MS 604800000      /* The longest finite wait timeout: 7 days. */
#define PAWL_MAX_HOLD_MAX_MS 2592000000 /* The largest finite max_hold_ms: 30 days. */

#define PAWL_FOREVER (-1)   /* For wait_ms: no timeout. */
#define PAWL_NO_WAIT (-2)   /* For wait_ms: try once. For release_timeout_ms: do not wait. */
#define PAWL_UNLIMITED (-1) /* For max_hold_ms: no maximum hold time. */
#define PAWL_NO_GRACE (-2)  /* For grace_ms: end the lock right at the maximum hold time. */

/* The sizes of the options structs in the header that a program was compiled with. They tell a
 * later library, whose structs may have more members, how many bytes it may read. C programs set
 * them with PAWL_SIZE. A binding needs to set only the size of the struct that it passes. */
struct pawl_size {
    uint32_t client_options; /* sizeof(struct pawl_client_options) */
    uint32_t lock_options;   /* sizeof(struct pawl_lock_options) */
};

/* Sets the size member. Write it first in the initializer of struct pawl_client_options or struct
 * pawl_lock_options. */
#define PAWL_SIZE .size = { sizeof(struct pawl_client_options), sizeof(struct pawl_lock_options) }

/* ==== Client ==== */

struct pawl_client;
struct pawl_owner;
struct pawl_lock;
struct pawl_transaction;

/* Something to wait for with poll() or select(): a file descriptor, or a SOCKET on Windows. */
#ifdef _WIN32
typedef intptr_t pawl_fd;
#else
typedef int pawl_fd;
#endif

enum pawl_log_level { PAWL_LOG_ERROR = 1, PAWL_LOG_WARN, PAWL_LOG_INFO, PAWL_LOG_DEBUG };

/* What a log line is about. Filter lines by their kind, because their text can change in any
 * version. Later versions can add kinds. */
enum pawl_log_kind {
    PAWL_LOG_KIND_STORE = 1,           /* The store's connections, replies or configuration. */
    PAWL_LOG_KIND_CONNECTED,           /* The store became usable. */
    PAWL_LOG_KIND_CREDENTIALS,         /* The credentials callback supplied no password. */
    PAWL_LOG_KIND_LINES_DROPPED,       /* Lines were dropped: the log callback is too slow. */
    PAWL_LOG_KIND_LEASE_SHORTENED,     /* A lease was cut to the URL's recovery_period. */
    PAWL_LOG_KIND_RENEWAL,             /* A renewal succeeded, came late or failed. */
    PAWL_LOG_KIND_LOCK_LOST,           /* A lock was lost before its holder released it. */
    PAWL_LOG_KIND_RELEASE_UNCONFIRMED, /* pawl stopped retrying a release that kept failing. */
    PAWL_LOG_KIND_LEFT_TO_EXPIRE,      /* pawl_client_detach() left a held lock to expire. */
    PAWL_LOG_KIND_MAX_HOLD_NEAR,       /* A lock has used two thirds of its max_hold_ms. */
    /* A lock was lost because it was held beyond max_hold_ms. Such a loss is not also logged as
     * PAWL_LOG_KIND_LOCK_LOST. */
    PAWL_LOG_KIND_MAX_HOLD_LOST,
    PAWL_LOG_KIND_PRIVATE_FOLDER, /* A file store's folder is not shared with other containers. */
    PAWL_LOG_KIND_LONG_HOLD,      /* A lock without a max_hold_ms has been held for 180 s. */
};

/* Receives one log line, without a newline and without secrets, on pawl's log thread. The line is
 * valid until the callback returns. A slow callback does not delay locks or renewals, but
 * pawl_client_close() waits for it, so the callback must not call that function. If the callback
 * falls far behind, lines are dropped and a warning gives their number. */
typedef void (*pawl_log_cb)(void *arg, enum pawl_log_level level, enum pawl_log_kind kind,
                            const char *line);

struct pawl_credentials;

/* Supplies a short-lived password, such as a cloud access token, by calling pawl_credentials_set().
 * To report a failure, it returns without that call. pawl then keeps the previous password, logs a
 * warning and retries within 5 s.
 *
 * pawl first calls the callback right after pawl_client_open(). It calls it again when half of the
 * password's remaining validity has passed, or when a server has rejected the password. Open
 * connections then authenticate again.
 *
 * Calls run one at a time on a helper thread, and may block. Only the first connection and
 * pawl_client_close() wait for a call, and there are no calls after the close. The callback must
 * not use the client that it belongs to. */
typedef void (*pawl_credentials_cb)(void *arg, struct pawl_credentials *credentials);

/**
 * Pass the result of a credentials callback to pawl.
 *
 * @param credentials The callback's argument. Valid until the callback returns.
 * @param username    NULL or "" for the user of the options or the URL. Copied.
 * @param password    The password or access token, of any length. Copied.
 * @param valid_ms    Time until the password expires. With 0 (unknown), the callback is called
 *                    once a minute.
 * @retval PAWL_OK     The values are copied.
 * @retval PAWL_ERANGE valid_ms is negative.
 * @note Call it from one thread at a time.
 */
int pawl_credentials_set(struct pawl_credentials *credentials, const char *username,
                         const char *password, int64_t valid_ms);

/* Client flag: accept any TLS certificate. The client logs a warning. */
#define PAWL_TLS_INSECURE 1u
/* Client flag: let asynchronous calls save thread switches. A call then writes its request on the
 * calling thread. If it is the only pending call, and the last calls came in quick succession and
 * took under 0.3 ms each, it also waits that long for its result. It then runs its own callback
 * before it returns. The file store ignores the flag, because a disk can block for any time. */
#define PAWL_EAGER 2u
/* Every valid client flag. */
#define PAWL_CLIENT_FLAGS_ALL (PAWL_TLS_INSECURE | PAWL_EAGER)

/* Options for pawl_client_open(). A member that is set overrides the same setting in the URL. The
 * exception is prefix: if both the URL and the options set it, the values must be equal. Choosing
 * one silently could make clients that should exclude each other use different locks. */
struct pawl_client_options {
    struct pawl_size size; /* Initialize it with PAWL_SIZE. */

    /* The client's name, by which operators can recognize its connections on the server. Up to 32
     * bytes of printable ASCII, no spaces. Default: the name of the program. */
    const char *name;
    /* Prepended to every lock name. Up to 256 bytes of UTF-8, not starting with "pawl:" or "~".
     * It must not have braces, invisible or look-alike characters, or quotes or spaces around it.
     * Clients that share locks must use the same prefix. */
    const char *prefix;

    const char *username; /* "" counts as not set. */
    /* "" counts as not set, but a user without any other password logs in with it. pawl wipes its
     * copy once the client is closed and all of its lock handles are freed. */
    const char *password;
    const char *password_env;  /* Environment variable with the password. Read once, at open. */
    const char *password_file; /* File whose first line is the password. Read again every 2 s. */
    /* Callback that supplies the password. Set at most one of password, password_env, password_file
     * and credentials. The callback is not supported with ZooKeeper. */
    pawl_credentials_cb credentials;
    void *credentials_arg; /* Passed to the credentials callback. */

    /* PEM file with the CA certificates to trust. Default: the system's trust store.
     *
     * Setting ca_file, cert_file, key_file or server_name requires verified TLS: a server address
     * that does not allow TLS is refused with PAWL_EURL. The PEM files are read again for each new
     * connection. */
    const char *ca_file;
    const char *cert_file;   /* Client certificate. Needs key_file. */
    const char *key_file;    /* Private key of the client certificate. */
    const char *server_name; /* Name expected in the server's certificate. Default: the host. */

    unsigned flags;  /* PAWL_TLS_INSECURE, PAWL_EAGER or 0. */
    int log_level;   /* Most verbose level to log. Default PAWL_LOG_WARN. */
    pawl_log_cb log; /* NULL disables logging. */
    void *log_arg;   /* Passed to the log callback. */

    /* Time limit for one connection attempt: DNS, TCP, TLS and authentication together. 100 to
     * 60000, default 2000. After an attempt has timed out, the next attempt allows at least
     * command_timeout_ms for each reply, so that a server that is merely slow can be reached. */
    int64_t connect_timeout_ms;
    /* Time limit for a reply. If it passes, the client replaces the connection. The backoff before
     * a reconnect or a repeated renewal never exceeds this time either. 50 to 60000. A value that
     * you set must be below a third of the shortest lease, so that a renewal can be retried in
     * time.
     *
     * The default is 4500. While the client renews a lease below 9000, it replaces a connection
     * that has died after half of that lease, but not before 1000 or two round trips. */
    int64_t command_timeout_ms;
    /* How long a release waits for the store's confirmation. Up to 60000, or PAWL_NO_WAIT. Default
     * 4500, or command_timeout_ms if that is longer. With the default, or a value up to 5000, a
     * release stops waiting once the store is known to have been down for 1 s. */
    int64_t release_timeout_ms;

    /* The next four members apply to every acquire that leaves the member of the same name in
     * struct pawl_lock_options at 0. That struct documents their meanings and ranges. */
    int64_t lease_ms;    /* The lease. Default 30000. */
    int64_t wait_ms;     /* The wait timeout. Default 5000. */
    int64_t max_hold_ms; /* The maximum hold time. Default 24 hours; see PAWL_SHORT_HOLD. */
    int64_t grace_ms;    /* The grace period after the maximum hold time. Default 5000. */
};

/**
 * Create a client and start connecting in the background.
 *
 * The call does not wait for the store, so a service can start while its store is down. Use
 * pawl_client_ready() to wait. One client serves all threads of a process.
 *
 * @param url             Store address, such as "redis://user:password@host:6379/0". Copied.
 * @param opts            NULL for the defaults. Copied, including all strings.
 * @param[out] ret_client Set on success. Free with pawl_client_close().
 * @retval PAWL_OK      The client is open.
 * @retval PAWL_EURL    The URL is invalid.
 * @retval PAWL_ERANGE  An option is out of range.
 * @retval PAWL_ESECRET The password file or variable cannot be read.
 * @retval PAWL_ESYSTEM A thread or file descriptor could not be created.
 * @note Thread-safe. URL syntax: docs/urls.md.
 */
int pawl_client_open(const char *url, const struct pawl_client_options *opts,
                     struct pawl_client **ret_client);

/* Flag for pawl_url_redact(): remove the passwords and copy the rest unchanged, so that the URL can
 * be passed to another process. Do not log the result. It keeps the user name, which may be a
 * password that lacks its colon, as in redis://secret@host. */
#define PAWL_REDACT_REMOVE 0x1u

/**
 * Format a store URL without its secrets, for logs and messages.
 *
 * Passwords become "***", and most parameters are left out. Text that does not parse is never
 * copied: it becomes "(invalid URL)".
 *
 * @param flags    0 or PAWL_REDACT_REMOVE.
 * @param[out] buf Receives a string, truncated to fit. Must not overlap url.
 * @param size     Size of buf in bytes, at least 1.
 * @return PAWL_OK, PAWL_EURL or PAWL_ENOMEM. In all three cases buf is set. PAWL_EINVAL, with buf
 *         unchanged, if buf is NULL, size is 0 or a flag is unknown.
 * @note Thread-safe. A successful call does not change pawl_error_detail().
 */
int pawl_url_redact(const char *url, unsigned flags, char *buf, size_t size);

/**
 * Wait until the client is connected and authenticated.
 *
 * @param wait_ms 0 to PAWL_WAIT_MAX_MS. With 0 the call reports the current state.
 * @return PAWL_OK, or the reason why the store is not usable. PAWL_EVERSION and the errors of
 *         PAWL_CLASS_DENIED are returned at once. After any other error the call keeps waiting
 *         until wait_ms has passed.
 * @note Thread-safe.
 */
int pawl_client_ready(struct pawl_client *client, int64_t wait_ms);

/* Capability: waiters get the lock in order of arrival, as long as each client has at most
 * PAWL_FIFO_WAITERS of them. With more, the order holds only among the waiters of one client, and
 * the lock alternates between the clients. While waiters keep timing out or being canceled, newer
 * waiters can overtake older ones, but no waiter starves. A store without this capability (Redlock)
 * promises no order. See docs/modes.md. */
#define PAWL_CAP_FIFO 0x001u
#define PAWL_CAP_SHARED 0x002u       /* The store supports PAWL_MODE_SHARED. */
#define PAWL_CAP_SEMAPHORE 0x004u    /* The store supports PAWL_MODE_SEMAPHORE. */
#define PAWL_CAP_MIN_HOLD 0x008u     /* The store supports the lock option min_hold_ms. */
#define PAWL_CAP_SHARED_OWNER 0x010u /* An owner can re-enter a lock through another client. */
#define PAWL_CAP_DETACH 0x020u       /* The store supports pawl_release_detached(). */
#define PAWL_CAP_EXTEND 0x040u       /* The store supports pawl_lock_extend(). */
#define PAWL_CAP_ASSERT_HELD 0x080u  /* The store supports pawl_lock_assert_sql(). */
/* Capability: a try (PAWL_NO_WAIT) gets a free lock as quickly as an acquire that may wait. On a
 * store without this capability, a try first reads the wait queue, which takes one more request. */
#define PAWL_CAP_FAST_TRY 0x100u

/**
 * Get the optional features that the client's store supports.
 *
 * A call that needs a missing feature returns PAWL_ENOTSUP. PAWL_CAP_FIFO, PAWL_CAP_SHARED_OWNER
 * and PAWL_CAP_FAST_TRY only describe how the store behaves: no call is refused for lack of them.
 *
 * @return A set of PAWL_CAP_* bits. It depends only on the URL and the client options.
 * @note Thread-safe.
 */
unsigned pawl_client_capabilities(const struct pawl_client *client);

/**
 * Release all locks of a client, stop its threads and free it.
 *
 * The call waits for as long as the store keeps confirming releases, and gives up when
 * release_timeout_ms passes without a confirmation. With the default timeout, it waits only 1.8 s
 * for a store that is known to be down.
 *
 * Pending acquires end with PAWL_ECLOSED, and completion callbacks that have not been dispatched
 * run inside this call. Lock handles still need pawl_lock_free(); until then they report
 * PAWL_ECLOSED. In a forked child the call does nothing.
 *
 * @param client May be NULL.
 * @note No thread may start another call with this client. Do not call it from a callback.
 */
void pawl_client_close(struct pawl_client *client);

/**
 * Close a client, but leave the locks that it still holds to expire.
 *
 * Use it at shutdown if work may still be running under a lock, because a release would let another
 * process start too early. Each held lock is logged by name, is no longer renewed, and excludes
 * other owners for at least pawl_lock_remaining_ms(). In all other ways the call behaves like
 * pawl_client_close(): releases that have already started are completed.
 *
 * @param client May be NULL.
 * @note No thread may start another call with this client. Do not call it from a callback.
 */
void pawl_client_detach(struct pawl_client *client);

/**
 * Get a file descriptor that is readable while completions wait for pawl_client_dispatch().
 *
 * Add it to an event loop as level-triggered. Do not read from it or close it.
 *
 * @return The descriptor, owned by the client, or an error.
 * @note Thread-safe.
 */
pawl_fd pawl_client_fd(const struct pawl_client *client);

/**
 * Run pending completion callbacks on this thread. If there are none, wait for one.
 *
 * Completion callbacks receive the results of asynchronous calls. Leases are renewed even if the
 * application calls this function late. A call from one of the client's own completion callbacks
 * does nothing. While it waits, the call may do the client's network I/O, which is faster than
 * polling pawl_client_fd().
 *
 * @param wait_ms 0 to PAWL_WAIT_MAX_MS, or PAWL_FOREVER. With 0 the call does not wait.
 * @return The number of callbacks that ran, or an error. It is 0 after the timeout, after
 *         pawl_client_wake(), or if another thread ran the completion.
 * @retval PAWL_ECLOSED Another thread called pawl_client_close() during the wait.
 * @note Thread-safe. No call may start during pawl_client_close(). To stop a thread that dispatches
 *       in a loop, set a flag, call pawl_client_wake() and join the thread before closing.
 */
int pawl_client_dispatch(struct pawl_client *client, int64_t wait_ms);

/**
 * End the wait of a thread in pawl_client_dispatch().
 *
 * If no thread is waiting, the next pawl_client_dispatch() with a nonzero wait_ms returns without
 * waiting. Several wakeups before that dispatch count as one. A wakeup does not make
 * pawl_client_fd() readable.
 *
 * @return PAWL_OK, or an error.
 * @note Thread-safe. It may be called from a callback.
 */
int pawl_client_wake(struct pawl_client *client);

/**
 * Collect the next asynchronous calls, to send them to the store together, like TCP_CORK.
 *
 * Use it around a burst of calls, which then cost less in both the client and the store. The calls
 * start when the client is uncorked, and at the latest after a few milliseconds. Renewals are never
 * held back.
 *
 * @param corked Nonzero to cork the client, 0 to uncork it. The calls do not nest.
 * @return PAWL_OK, or an error.
 * @note Thread-safe. It may be called from a callback.
 */
int pawl_client_cork(struct pawl_client *client, int corked);

/* ==== Owner ====
 *
 * An owner is the identity that holds a lock. Create one per request and pass it down the call
 * chain. An owner that holds a lock can acquire it again from any thread, which is called re-entry.
 * Re-entry through another client needs PAWL_CAP_SHARED_OWNER. The lock becomes free when the owner
 * has released it as often as it has acquired it.
 */

/* Maximum length of the result of pawl_owner_text(), without the NUL. */
#define PAWL_OWNER_TEXT_MAX (32 + 1 + PAWL_LABEL_MAX)

/**
 * Create an owner from 128 random bits and an optional label.
 *
 * @param label          NULL, or up to PAWL_LABEL_MAX bytes of UTF-8 without control or
 *                       bidirectional characters. Copied. Operators can see it.
 * @param[out] ret_owner Set on success. Free with pawl_owner_free().
 * @retval PAWL_OK     The owner was created.
 * @retval PAWL_EOWNER The label is invalid.
 * @note Thread-safe.
 */
int pawl_owner_new(const char *label, struct pawl_owner **ret_owner);

/**
 * Recreate an owner from its text form, usually in another process.
 *
 * @param text           Output of pawl_owner_text() or pawl_lock_detach(). Copied.
 * @param[out] ret_owner Set on success. Free with pawl_owner_free().
 * @retval PAWL_OK     The owner was created.
 * @retval PAWL_EOWNER The text is invalid.
 * @note Thread-safe.
 */
int pawl_owner_parse(const char *text, struct pawl_owner **ret_owner);

/**
 * Get the text form of an owner.
 *
 * @return 32 hex digits, then ':' and the label if there is one. Valid until the owner is freed.
 * @note Thread-safe.
 */
const char *pawl_owner_text(const struct pawl_owner *owner);

/**
 * Free an owner without releasing its locks.
 *
 * @param owner May be NULL.
 * @note Thread-safe.
 */
void pawl_owner_free(struct pawl_owner *owner);

/* ==== Lock ====
 *
 * Each successful acquire adds one hold to the lock and returns a handle for that hold. An owner
 * that acquires the same lock again (a re-entry) has several holds, and must release each one.
 *
 * A re-entry through the same client normally sends no request, and neither does its release. The
 * new handle shares the lease of the owner's earlier handle. If the lock was deleted or revoked in
 * the store, such a re-entry therefore still succeeds until the next renewal.
 *
 * A re-entry does send a request if it has another mode or a longer lease than the earlier handle,
 * if either handle has a minimum hold time or PAWL_NO_RENEW, or if the lock is unconfirmed,
 * expiring or failing to renew.
 */

/* What can happen to a held lock, as reported to its event callback. AT_RISK and RECOVERED can
 * alternate. EXPIRING and LOST each occur at most once, and EXPIRING never follows LOST. If a lock
 * recovers before its callback has received AT_RISK, neither event is delivered. */
enum pawl_event {
    PAWL_EVENT_AT_RISK,   /* Renewals fail and the lease ends soon. The result is the error. */
    PAWL_EVENT_RECOVERED, /* A renewal succeeded after AT_RISK. The result is PAWL_OK. */
    PAWL_EVENT_EXPIRING,  /* The maximum hold time is reached. The result is PAWL_EXPIRING. */
    PAWL_EVENT_LOST,      /* The lock is lost. The result is a PAWL_ELOST_* value. */
    /* A lock with the default maximum hold time has been held for 180 s. The result is PAWL_OK. A
     * re-entry also gets it if it outlives the owner's first handle after that time. */
    PAWL_EVENT_LONG_HOLD
};

/* Receives a lock's events on pawl's event thread, from when the acquire delivers the handle until
 * pawl_lock_free() returns. It must not block: all locks of a client share that thread, so a slow
 * callback delays the loss notification of other locks. It must not call pawl_client_close().
 * Signals are blocked on that thread: unblock them in a child process before exec. */
typedef void (*pawl_event_cb)(void *arg, struct pawl_lock *lock, enum pawl_event event, int result);

/* Lock flag: disable automatic renewal (the watchdog). The lock expires when its lease ends.
 * Because no renewal checks the lock, pawl_lock_check() may not notice that the store has lost
 * it. */
#define PAWL_NO_RENEW 1u
/* Lock flag for work that should be short, such as a web request: the default maximum hold time is
 * 180 s, or the lease if that is longer, instead of 24 hours. It has no effect if the lock or the
 * client sets max_hold_ms, or while another handle of the same owner and client lacks the flag. */
#define PAWL_SHORT_HOLD 2u
/* Every valid lock flag. */
#define PAWL_LOCK_FLAGS_ALL (PAWL_NO_RENEW | PAWL_SHORT_HOLD)

/* How many owners can hold a lock at once. In every mode, each owner that holds the lock has its
 * own lease and fencing token. With PAWL_CAP_FIFO, the waiters of all modes share one queue, in the
 * order that the capability describes. A re-entry does not wait for other owners, keeps the token
 * and uses no further permit of a semaphore.
 *
 * To downgrade, the exclusive holder acquires the lock again in shared mode, and then releases its
 * exclusive holds. An upgrade from shared to exclusive fails with PAWL_EUPGRADE.
 *
 * While a name is held as a semaphore, a request with another mode or limit fails with PAWL_EMODE.
 * So does a semaphore request for a name that is held in another mode. See docs/modes.md. */
enum pawl_mode {
    PAWL_MODE_EXCLUSIVE, /* One owner at a time, like a mutex. */
    PAWL_MODE_SHARED,    /* Any number of owners, but no exclusive one. Needs PAWL_CAP_SHARED. */
    PAWL_MODE_SEMAPHORE  /* Up to `limit` owners. Needs PAWL_CAP_SEMAPHORE. */
};

/* Options for one acquire. A duration of 0 selects the client's default. The lease must not exceed
 * the maximum hold time, so if only one of the two is set, the default of the other is adjusted: a
 * long lease_ms raises the maximum hold time, and a short max_hold_ms lowers the lease. */
struct pawl_lock_options {
    struct pawl_size size; /* Initialize it with PAWL_SIZE. */
    /* The identity that will hold the lock. Copied. NULL creates a new owner for this acquire,
     * which then waits even if the same thread already holds the lock. */
    const struct pawl_owner *owner;
    /* The lease: how long the store keeps the lock without a renewal, for example after a crash.
     * PAWL_LEASE_MIN_MS to PAWL_LEASE_MAX_MS. The watchdog renews it every lease_ms / 3. A lease
     * above the URL's recovery_period is shortened to that period, or with PAWL_NO_RENEW is refused
     * with PAWL_ERANGE. */
    int64_t lease_ms;
    /* How long to wait for a busy lock: up to PAWL_WAIT_MAX_MS, PAWL_NO_WAIT to try once, or
     * PAWL_FOREVER.
     *
     * This timeout limits only the time in the queue. Every acquire makes one full attempt, so by
     * default a call can take 8.5 s if the store does not reply. Once the store is known to have
     * been down for 4 s, PAWL_NO_WAIT fails at once, and a wait ends at its timeout
     * (docs/urls.md). Storing min_hold_ms takes one more request after the grant. */
    int64_t wait_ms;
    /* The maximum hold time, which stops hung work from keeping the lock for ever: lease_ms to
     * PAWL_MAX_HOLD_MAX_MS, or PAWL_UNLIMITED. After this time renewal stops, and the holder gets
     * PAWL_EVENT_EXPIRING. A warning is logged after two thirds of the time.
     *
     * With the default of 24 hours, a hold of 180 s is also logged. From then on, pawl_inspect()
     * and the statistics report it as a long hold if somebody else wants the lock. */
    int64_t max_hold_ms;
    /* The grace period: how long the holder has to stop its work after PAWL_EVENT_EXPIRING, before
     * pawl releases the lock. Up to 60000, or PAWL_NO_GRACE. It is capped at lease_ms / 3. */
    int64_t grace_ms;
    unsigned flags;         /* PAWL_NO_RENEW, PAWL_SHORT_HOLD, both, or 0. */
    pawl_event_cb on_event; /* Receives the lock's events, such as its loss. May be NULL. */
    void *on_event_arg;     /* Passed to on_event. */
    enum pawl_mode mode;    /* Default PAWL_MODE_EXCLUSIVE. */
    int limit;              /* With PAWL_MODE_SEMAPHORE, 1 to PAWL_LIMIT_MAX. Otherwise 0. */
    /* The minimum hold time: the lock stays taken for this long after the grant, even if it is
     * released earlier or its holder crashes. Use it to keep a scheduled job from running twice.
     * After the release, the former owner has to wait like any other. 0 to PAWL_MAX_HOLD_MAX_MS. A
     * value above 0 needs PAWL_CAP_MIN_HOLD. */
    int64_t min_hold_ms;
    /* The caller's transactions, whose kept locks the acquire may enter: see "Transactions". */
    struct pawl_transaction *const *transactions;
    size_t n_transactions;
    /* The handles under which the caller works, innermost first. The acquire re-enters each of
     * their names as the owner that holds it. If `owner` is NULL, it gets further names as the
     * owner with which the first of these handles was requested. */
    const struct pawl_lock *const *outer;
    size_t n_outer;
};

/**
 * Acquire a lock, blocking until it is granted or the wait timeout expires.
 *
 * Temporary errors are retried until the wait timeout. If the store is still failing then, the call
 * returns that error: an outage is never reported as a busy lock.
 *
 * A long wait does not use up the lease. pawl counts the lease from when it sent a recent request
 * for the lock, so a new handle has somewhat less than the full lease left.
 *
 * @param name          Lock name: 1 to PAWL_NAME_MAX bytes with the client's prefix, not starting
 *                      with "pawl:". Copied.
 * @param opts          NULL for the client's defaults. Copied.
 * @param[out] ret_lock Set on success. Free with pawl_lock_free(), which also releases it.
 * @retval PAWL_OK             The lock is held.
 * @retval PAWL_EBUSY          Another owner held it for the whole wait timeout. If the key is not
 *                             a pawl lock, pawl_error_detail() says so.
 * @retval PAWL_ENAME          The name is invalid.
 * @retval PAWL_ERANGE         An option is out of range.
 * @retval PAWL_EWRONGTYPE     The store has data that is not a lock under this name.
 * @retval PAWL_ENOTSUP        The store does not support the mode or min_hold_ms.
 * @retval PAWL_EMODE          The mode or limit conflicts with that of the holders.
 * @retval PAWL_EUPGRADE       The request is exclusive, and the owner has only shared holds.
 * @retval PAWL_EQUEUEFULL     This client has PAWL_WAITERS_MAX waiters for the lock, or the
 *                             store's queue is full.
 * @retval PAWL_EINDETERMINATE No reply came in time. If the store has granted the lock, pawl
 *                             releases it in the background.
 * @note Thread-safe. Protocol: docs/protocol.md, "Acquire".
 */
int pawl_lock_acquire(struct pawl_client *client, const char *name,
                      const struct pawl_lock_options *opts, struct pawl_lock **ret_lock);

/**
 * Release the hold of this handle, and wait up to release_timeout_ms for the store to confirm.
 *
 * After a store error the release is retried in the background. The handle stays valid until
 * pawl_lock_free().
 *
 * PAWL_OK does not prove that the lock was held until now. If a reply was lost, or the store is in
 * a recovery period, a missing lock counts as released, even if an operator had freed it. But
 * within the minimum hold time, the result is an error unless the store confirms the release.
 *
 * @retval PAWL_OK         The owner no longer holds the lock. The minimum hold time applies, unless
 *                         the lock was revoked. On Redlock, a release without that time can
 *                         overlook the owner's holds in other clients.
 * @retval PAWL_STILL_HELD The owner had other holds on the lock, or a transaction keeps the handle.
 *                         The lock may be lost by now.
 * @retval PAWL_ENOTHELD   This handle was already released.
 * @retval PAWL_ELOST_*    The lock was lost before the release.
 * @note Thread-safe. Protocol: docs/protocol.md, "Release".
 */
int pawl_lock_release(struct pawl_lock *lock);

/**
 * Free a handle, releasing it in the background if it is still held.
 *
 * The call waits for a running event callback of this lock, unless it is made from that callback.
 * In a forked child it does nothing.
 *
 * @param lock May be NULL.
 * @note No other thread may use the handle during or after this call.
 */
void pawl_lock_free(struct pawl_lock *lock);

/**
 * Check whether the lock is still held, without contacting the store.
 *
 * The process can be paused right after the check, and lose the lock before it continues. Only a
 * resource that checks the fencing token is safe against such a pause.
 *
 * Forward steps of this machine's wall clock count as elapsed time, because the machine may have
 * been frozen. If they have used up the lease since its last renewal, the check fails.
 *
 * @retval PAWL_OK           The lock is held.
 * @retval PAWL_EXPIRING     The lock is held, but the maximum hold time is reached: stop working.
 * @retval PAWL_EUNCONFIRMED The lock may have ended early, for example because a clock jumped. pawl
 *                           is renewing it to find out, so check again soon. pawl_error_detail()
 *                           has the reason.
 * @retval PAWL_ENOTHELD     This handle was released.
 * @retval PAWL_ELOST_*      The lock is lost. This is final. If renewals have failed,
 *                           pawl_error_detail() has the cause.
 * @note Thread-safe. Guarantee: docs/guarantees.md.
 */
int pawl_lock_check(struct pawl_lock *lock);

/**
 * Find out why a lock is not being renewed, as after PAWL_EVENT_AT_RISK or PAWL_EVENT_LOST.
 *
 * @return PAWL_OK, or the error of the last renewal, whose cause is in pawl_error_detail(). A
 *         renewal without a reply counts as failed once the lock is at risk.
 * @note Thread-safe. Does not contact the store.
 */
int pawl_lock_renewal_error(struct pawl_lock *lock);

/**
 * Get the time for which the lock stays held even if every further renewal fails.
 *
 * @return Milliseconds; 0 if the lock is lost, released or unconfirmed.
 * @note Thread-safe.
 */
int64_t pawl_lock_remaining_ms(struct pawl_lock *lock);

/**
 * Get the length of the lease that is in effect for a handle.
 *
 * It can differ from the requested lease_ms. A store may round or cap the lease, a re-entry may get
 * the longer lease of the owner's earlier handle, and pawl_lock_extend() sets a new length.
 *
 * @return Milliseconds.
 * @note Thread-safe.
 */
int64_t pawl_lock_lease_ms(const struct pawl_lock *lock);

/**
 * Get the time left until the maximum hold time.
 *
 * @return Milliseconds, or PAWL_UNLIMITED, as while pawl_lock_keep() suspends the limit.
 * @note Thread-safe.
 */
int64_t pawl_lock_max_hold_remaining_ms(struct pawl_lock *lock);

/**
 * Get the maximum hold time that applies to a lock, for example to show it in an error message.
 *
 * A re-entry does not restart the maximum hold time: it has the limit of the owner's first acquire.
 * If that acquire was made through another client, the result is the time that was left at the
 * re-entry. A multi-key lock has the shortest limit of its names.
 *
 * @return Milliseconds, PAWL_UNLIMITED, or 0 if lock is NULL.
 * @note Thread-safe.
 */
int64_t pawl_lock_max_hold_ms(const struct pawl_lock *lock);

/**
 * Set or clear the flag PAWL_SHORT_HOLD of a held lock.
 *
 * Clear it if the work outlives its request. Set it if the program has lost the means to release
 * the handle. The limit still counts from the grant, so the grace period can begin at once.
 *
 * @param is_short 1 to set the flag, or 0 to clear it.
 * @retval PAWL_OK     The change takes effect shortly. It has none on an expiring or released lock.
 * @retval PAWL_ENOMEM Nothing has changed.
 * @note Thread-safe. Does not block.
 */
int pawl_lock_set_short_hold(struct pawl_lock *lock, int is_short);

/**
 * Get the fencing token.
 *
 * Every new grant of a lock has a larger token, so a resource can use the token to reject a holder
 * that has lost the lock. Re-entry keeps the token. A reader's token lies between the tokens of the
 * writers before and after it. Readers and semaphore holders run concurrently, so a larger token
 * among them does not show that another holder is stale.
 *
 * @return A number from 1 to 2^53 - 1.
 * @note Thread-safe. Guarantee: docs/guarantees.md.
 */
uint64_t pawl_lock_token(const struct pawl_lock *lock);

/**
 * Get the owner's re-entry count: how many of its acquires of this lock are not yet released.
 *
 * @return The owner's holds in this client, plus its holds in other clients as the store last
 *         reported them. Re-entries that another client made without a request are not included.
 * @note Thread-safe.
 */
int pawl_lock_hold_count(const struct pawl_lock *lock);

/**
 * Get the text form of the lock's owner.
 *
 * @return A string valid until the handle is freed.
 * @note Thread-safe.
 */
const char *pawl_lock_owner(const struct pawl_lock *lock);

/**
 * Get the lock name, without the client's prefix.
 *
 * For a multi-key lock, this is the first of its names in bytewise order.
 *
 * @return A string valid until the handle is freed.
 * @note Thread-safe.
 */
const char *pawl_lock_name(const struct pawl_lock *lock);

/**
 * Get a file descriptor that becomes readable when the holder must stop.
 *
 * It becomes and stays readable when the lock is expiring or lost, or the client is closed.
 *
 * @return The descriptor, owned by the handle, or an error such as PAWL_ESYSTEM.
 * @note Thread-safe.
 */
pawl_fd pawl_lock_fd(struct pawl_lock *lock);

/**
 * Make the lock last at least lease_ms from now.
 *
 * The call never moves the expiry earlier. The holder still loses the lock after the maximum hold
 * time and its grace period. If its process dies first, a store other than Redis can keep the lock
 * for all of lease_ms. The URL's recovery_period limits lease_ms as it does for an acquire.
 *
 * The call ends with pawl_lock_check(), and returns that result unless it is PAWL_OK. So after a
 * store error, the lock is still held until its previous deadline.
 *
 * @param lease_ms PAWL_LEASE_MIN_MS to PAWL_LEASE_MAX_MS; 0 for the client's default. Later
 *                 renewals use it.
 * @retval PAWL_OK           The lease was extended, and the lock is held.
 * @retval PAWL_EXPIRING     The maximum hold time is reached.
 * @retval PAWL_EUNCONFIRMED The lock may have ended early; see pawl_lock_check().
 * @retval PAWL_ENOTHELD     This handle was released, before or during the call.
 * @retval PAWL_ELOST_*      The lock was lost, before or during the call.
 * @note Thread-safe.
 */
int pawl_lock_extend(struct pawl_lock *lock, int64_t lease_ms);

/**
 * Declare that the work under a handle has ended, and that the handle is only kept. Release it as
 * usual afterwards. The release of a handle that a transaction keeps includes this call.
 *
 * While all of the owner's handles of a lock in this client are kept, the maximum hold time applies
 * only if somebody waits for the lock. Until then the lock is renewed, even with PAWL_NO_RENEW, and
 * gets no warning and no PAWL_EVENT_EXPIRING. A lock that is already expiring stays so.
 *
 * Once the maximum hold time has passed, pawl checks the store for waiters twice a second. The
 * first waiter starts the grace period. So does a try, or a store that answers no check for a whole
 * lease. A try through another client is noticed only if the lock has a single holder. The default
 * limit of a kept lock is 180 s from the end of its work, or with PAWL_SHORT_HOLD from the grant.
 *
 * A re-entry into a kept lock restarts the maximum hold time, but a waiter still ends the lock
 * after the original time. If max_hold_ms has shortened the default lease, a lock that is kept
 * beyond that time gets the client's lease again.
 *
 * @retval PAWL_OK       The handle is kept. Only pawl_lock_check() shows whether it is still held.
 * @retval PAWL_ENOTHELD This handle was released.
 * @note Thread-safe. Does not block, and may be repeated.
 */
int pawl_lock_keep(struct pawl_lock *lock);

/**
 * Check in the store whether the grant of each of a handle's names still exists.
 *
 * Unlike pawl_lock_check(), this finds a loss that no renewal has found yet. It sends one request
 * for each name, and does not change the handle: a store that has lost its data may still let pawl
 * restore the lock.
 *
 * @retval PAWL_OK         The store shows no name as ended. With over PAWL_INFO_LIST_MAX holders,
 *                         it may be unable to tell.
 * @retval PAWL_ENOTLOCKED The grant of a name has ended.
 * @return Any other result is an error of the request, and proves nothing about the lock.
 * @note Thread-safe.
 */
int pawl_lock_confirm(struct pawl_lock *lock);

/**
 * Report that a resource has rejected a fencing token, so that no work continues under that grant.
 *
 * All of the client's handles with this name and token are lost with PAWL_ELOST_FENCED when the
 * call returns, and a later re-entry fails with that result. If one of them is a multi-key lock,
 * the same happens to its other names. The store may still have the lock, so pawl renews it until
 * the handles are released. A lock that was already lost keeps its reason.
 *
 * @return PAWL_OK, even if no handle has the token, or an error.
 * @note Thread-safe. Does not contact the store.
 */
int pawl_reject(struct pawl_client *client, const char *name, uint64_t token);

#define PAWL_DETACHED_SIZE 2048 /* Buffer size for pawl_lock_detach(). */

/**
 * Free a handle without releasing its lock.
 *
 * Renewal stops, and the handle's hold stays in the store for at least pawl_lock_remaining_ms(),
 * unless it is released with pawl_release_detached(). If text is NULL, the call cannot fail. With
 * any result but PAWL_OK the handle stays valid.
 *
 * @param[out] text NULL, or receives one opaque line with which pawl_release_detached() can release
 *                  the hold. It is a secret: do not log it. Requires PAWL_CAP_DETACH, and that this
 *                  client has no other handle with the same name and owner. The call also fails if
 *                  the hold is shared with a re-entry that was detached without text.
 * @param size      Size of text in bytes, at least PAWL_DETACHED_SIZE.
 * @retval PAWL_OK       The handle was freed.
 * @retval PAWL_ENOTSUP  A requirement for text is not met, or this is a multi-key lock.
 * @retval PAWL_ENOTHELD This handle was released.
 * @retval PAWL_ELOST_*  The lock is lost.
 * @note No other thread may use the handle during or after this call.
 */
int pawl_lock_detach(struct pawl_lock *lock, char *text, size_t size);

/**
 * Release a hold that pawl_lock_detach() left in the store, usually from another process.
 *
 * The call makes one attempt. Repeating it is safe: it never affects another hold. If the lock was
 * acquired with min_hold_ms, it stays taken until that time has passed.
 *
 * @param client Must use the same store and prefix as the client that detached the hold.
 * @param name   The expected lock name, or NULL to accept the name in text.
 * @param text   Output of pawl_lock_detach().
 * @retval PAWL_OK             The hold was released, or it has no minimum hold time and a
 *                             recovering server does not have it.
 * @retval PAWL_STILL_HELD     The hold was released, and its owner has other holds.
 * @retval PAWL_ENOTHELD       The hold was released before, has expired, or has another name. A
 * hold with a minimum hold time also gets this result if a recovering server does not have it.
 * @retval PAWL_EINDETERMINATE The store did not reply. The hold may have been released.
 * @note Thread-safe.
 */
int pawl_release_detached(struct pawl_client *client, const char *name, const char *text);

#if defined(__GNUC__) || defined(__clang__)
static inline void pawl_lock_cleanup_(struct pawl_lock **lock)
{
    if (*lock != NULL)
        (void)pawl_lock_release(*lock);
    pawl_lock_free(*lock);
}

/* "PAWL_SCOPED struct pawl_lock *lock = NULL;" releases and frees the lock when its block ends. It
 * waits for the store as pawl_lock_release() does. To release the lock earlier or to see the
 * result, call pawl_lock_release(), not pawl_lock_free(). */
#define PAWL_SCOPED __attribute__((cleanup(pawl_lock_cleanup_)))
#endif

/* ==== Asynchronous calls ====
 *
 * If an asynchronous call returns PAWL_OK, pawl_client_dispatch() later runs its completion
 * callback exactly once. Otherwise the callback never runs.
 */

/* Receives the result of an asynchronous acquire. With PAWL_OK the callback owns the handle, which
 * must be freed with pawl_lock_free(). With any other result, lock is NULL. */
typedef void (*pawl_acquire_cb)(void *arg, int result, struct pawl_lock *lock);
/* Receives the result of an asynchronous release, extend or confirmation. */
typedef void (*pawl_done_cb)(void *arg, int result);

/**
 * Start pawl_lock_acquire() without blocking.
 *
 * @param cb          Receives the result.
 * @param[out] ret_id Receives an id for pawl_cancel(). May be NULL.
 * @return PAWL_OK if the acquire has started, or an error.
 * @note Thread-safe.
 */
int pawl_lock_acquire_async(struct pawl_client *client, const char *name,
                            const struct pawl_lock_options *opts, pawl_acquire_cb cb, void *arg,
                            uint64_t *ret_id);

/**
 * Cancel an asynchronous acquire.
 *
 * The call does not wait for the store. A grant that arrives later is released.
 *
 * @param id From pawl_lock_acquire_async().
 * @retval PAWL_OK                The completion receives PAWL_ECANCELED.
 * @retval PAWL_ALREADY_COMPLETED Too late. The completion receives the real result.
 * @note Thread-safe.
 */
int pawl_cancel(struct pawl_client *client, uint64_t id);

/**
 * Start pawl_lock_release() without blocking.
 *
 * @param lock May be freed as soon as the call returns.
 * @param cb   Receives the result. May be NULL.
 * @return PAWL_OK if the release has started; PAWL_EINVAL if the handle was already released.
 * @note Thread-safe.
 */
int pawl_lock_release_async(struct pawl_lock *lock, pawl_done_cb cb, void *arg);

/**
 * Start pawl_lock_extend() without blocking.
 *
 * @param lock May be freed as soon as the call returns. cb then receives PAWL_ENOTHELD.
 * @param cb   Receives the result, which describes the lock at the time when cb runs.
 * @return PAWL_OK if the request has started. Otherwise an error, or the result of
 *         pawl_lock_check() for a lock that is lost, released or expiring.
 * @note Thread-safe.
 */
int pawl_lock_extend_async(struct pawl_lock *lock, int64_t lease_ms, pawl_done_cb cb, void *arg);

/**
 * Start pawl_lock_confirm() without blocking.
 *
 * @param lock May be freed as soon as the call returns.
 * @param cb   Receives the result.
 * @return PAWL_OK if the request has started, or an error.
 * @note Thread-safe.
 */
int pawl_lock_confirm_async(struct pawl_lock *lock, pawl_done_cb cb, void *arg);

/* ==== Multi-key locks ==== */

#define PAWL_NAMES_MAX 256 /* Maximum number of names in one multi-key lock. */

/**
 * Acquire several locks as one handle: all of them within one wait timeout, or none.
 *
 * If a name is busy, the call waits for that name and within 0.5 s releases the names that it
 * already has, so that it does not block their other users. Only after several failed rounds does
 * it take the names in sorted order and keep them. Multi-key acquires cannot deadlock each other,
 * but are not served in order of arrival.
 *
 * Each lock's maximum hold time counts from its own grant. If one lock is lost, the whole handle
 * reports the loss, but the other locks stay held until the handle is released. Before the call
 * returns a timeout or an error, it waits up to release_timeout_ms until the locks that it got are
 * released.
 *
 * pawl_lock_name(), pawl_lock_token(), pawl_lock_owner() and pawl_lock_hold_count() describe the
 * first name in bytewise order. min_hold_ms, pawl_lock_extend() and pawl_lock_detach() with text
 * give PAWL_ENOTSUP.
 *
 * @param names   The names, in any order. Duplicates count once. Copied.
 * @param n_names 1 to PAWL_NAMES_MAX.
 * @return As pawl_lock_acquire(). PAWL_EINDETERMINATE also means that one lock was lost while the
 *         call waited for another.
 * @note Thread-safe. Example: docs/modes.md.
 */
int pawl_lock_acquire_many(struct pawl_client *client, const char *const *names, size_t n_names,
                           const struct pawl_lock_options *opts, struct pawl_lock **ret_lock);

/**
 * Start pawl_lock_acquire_many() without blocking.
 *
 * @return As pawl_lock_acquire_async().
 * @note Thread-safe.
 */
int pawl_lock_acquire_many_async(struct pawl_client *client, const char *const *names,
                                 size_t n_names, const struct pawl_lock_options *opts,
                                 pawl_acquire_cb cb, void *arg, uint64_t *ret_id);

/**
 * Get the fencing token for one name of a multi-key lock.
 *
 * @return The token, or 0 if the handle does not include that name.
 * @note Thread-safe.
 */
uint64_t pawl_lock_name_token(const struct pawl_lock *lock, const char *name);

/**
 * Get the text form of the owner that holds one name of a multi-key lock.
 *
 * It differs from pawl_lock_owner() only if the acquire had `transactions` or `outer` handles.
 *
 * @return A string valid until the handle is freed; "" if the handle does not include that name.
 * @note Thread-safe.
 */
const char *pawl_lock_name_owner(const struct pawl_lock *lock, const char *name);

/* ==== Transactions ====
 *
 * If a lock is released before the database has committed the work under it, the next holder reads
 * old data. A struct pawl_transaction stands for one database transaction, and delays the release
 * of the handles that it keeps until that transaction has ended.
 *
 * An acquire that lists the transaction in its options enters a kept lock instead of waiting for
 * it, whichever owners hold its names. A kept name goes to one handle at a time, or to several
 * readers. So the acquire first waits until the other handles of that name are released, and their
 * minimum hold time has passed. Only a re-entry, through `outer` or with the kept lock's own owner,
 * does not wait. If the kept lock is lost, the acquire fails with that PAWL_ELOST_* result.
 *
 * pawl_transaction_confirm() and pawl_transaction_end() wait for the store for at most 500 ms, or
 * for release_timeout_ms if the application has set a longer one. That time counts from the
 * client's oldest such call that still lacks a reply, so a stalled store blocks no further threads.
 */

/* Flag for pawl_transaction_keep(): work continues under the lock after the handle's release, as
 * for a streamed reply. So the maximum hold time applies as before, and the minimum hold time does
 * not delay acquires in the transaction. */
#define PAWL_KEEP_WORKING 1u

/**
 * Create a transaction for the locks of one client.
 *
 * @param[out] ret_transaction Set on success. Free with pawl_transaction_free().
 * @retval PAWL_OK The transaction is open.
 * @note Thread-safe. Does not contact the store.
 */
int pawl_transaction_new(struct pawl_client *client, struct pawl_transaction **ret_transaction);

/**
 * Keep a lock until the transaction has ended. Release and free the handle as usual.
 *
 * Several transactions can keep one handle. The lock is released when the application has released
 * the handle and all of them have ended. Until then, pawl_lock_check() reports its state.
 *
 * @param flags 0 or PAWL_KEEP_WORKING.
 * @retval PAWL_OK                The transaction keeps the handle.
 * @retval PAWL_STILL_HELD        It keeps all of the handle's names already, and needs no more.
 * @retval PAWL_ALREADY_COMPLETED It has ended, and keeps nothing.
 * @retval PAWL_ENOTHELD          The lock was released.
 * @note Thread-safe. Does not block.
 */
int pawl_transaction_keep(struct pawl_transaction *transaction, struct pawl_lock *lock,
                          unsigned flags);

/**
 * Check all kept locks at once. Call it just before the commit, and roll back unless it succeeds.
 *
 * A lock that the store no longer has is lost with PAWL_ELOST_TAKEN. If the store does not reply in
 * time, a valid lease is enough.
 *
 * @return PAWL_OK, or the most serious result of pawl_lock_check() for a kept handle.
 * @retval PAWL_ENOTHELD The transaction has ended.
 * @note Thread-safe.
 */
int pawl_transaction_confirm(struct pawl_transaction *transaction);

/**
 * Start pawl_transaction_confirm() without blocking.
 *
 * @param cb Receives the result.
 * @return PAWL_OK if the request has started, or an error.
 * @note Thread-safe.
 */
int pawl_transaction_confirm_async(struct pawl_transaction *transaction, pawl_done_cb cb,
                                   void *arg);

/**
 * Release the kept locks. Call it after the commit or rollback. Repeating the call does nothing.
 *
 * A release that the store has not confirmed in time continues in the background. If a release
 * finds its lock lost, pawl logs that, and pawl_lock_check() of the handle reports it.
 *
 * @retval PAWL_OK The transaction has ended.
 * @note Thread-safe.
 */
int pawl_transaction_end(struct pawl_transaction *transaction);

/**
 * Start pawl_transaction_end() without blocking.
 *
 * @param cb Receives the result. May be NULL.
 * @return PAWL_OK if the releases have started; PAWL_EINVAL if the transaction had ended before.
 * @note Thread-safe.
 */
int pawl_transaction_end_async(struct pawl_transaction *transaction, pawl_done_cb cb, void *arg);

/**
 * Free a transaction, ending it in the background if it is still open.
 *
 * In a forked child the call does nothing.
 *
 * @param transaction May be NULL.
 * @note No other thread may pass the transaction to pawl during or after this call.
 */
void pawl_transaction_free(struct pawl_transaction *transaction);

/* ==== Fencing ====
 *
 * Fencing lets a database reject a stale holder, which has lost its lock without noticing. First
 * claim the resource by storing your token with it. Then read it, and write only if the stored
 * claim is still yours. Rejecting lower tokens only on write is not enough: a stale holder could
 * write between the new holder's read and write.
 */

enum pawl_sql_dialect {
    PAWL_SQL_SQLITE,     /* The statements use the parameters ?1, ?2 and ?3. */
    PAWL_SQL_POSTGRESQL, /* The statements use the parameters $1, $2 and $3. */
    PAWL_SQL_MYSQL,      /* Also MariaDB. Parameters: @resource, @token, @owner. */
    PAWL_SQL_SQLSERVER   /* Experimental: not tested on a real server. Parameters as for MySQL. */
};

enum pawl_sql_statement {
    PAWL_SQL_TABLE, /* Creates the table pawl_fence. Run it once, as a migration. */
    /* Stores the holder's token for the resource. Run it before reading. If it changes no row, a
     * newer holder has claimed the resource. */
    PAWL_SQL_CLAIM,
    /* Checks that the stored token is still the holder's own. Run it before COMMIT, and roll back
     * if it changes no row. */
    PAWL_SQL_CHECK
};

/**
 * Get a SQL statement that fences a resource in a database.
 *
 * CLAIM and CHECK take three parameters: resource name, token (64-bit integer) and owner text. They
 * normally show success by changing one row. CHECK on MySQL, and both statements on SQL Server,
 * show it by returning a row instead. The row count of MySQL's CLAIM is not reliable, so run CHECK
 * right after it.
 *
 * @return A static string, or NULL for an unknown dialect or statement.
 * @note Thread-safe. Example: docs/fencing.md.
 */
const char *pawl_fence_sql(enum pawl_sql_dialect dialect, enum pawl_sql_statement statement);

/**
 * Get the SQL with which a transaction checks a lock that is stored in the same PostgreSQL
 * database.
 *
 * The SQL calls pawl.assert_held() for each name of the handle. Use it instead of the statements of
 * pawl_fence_sql(), and run it in the transaction that writes. If it succeeds, the lock passes to
 * nobody else until that transaction ends. It raises SQLSTATE PW001 if the lock is no longer held,
 * and 25P01 outside a transaction. The text is ASCII and has no parameters. Its statements are
 * separated by "; ".
 *
 * @param[out] buf Receives the text, truncated to fit. May be NULL if size is 0.
 * @return The length of the whole text without its NUL, as for snprintf(), or an error.
 * @retval PAWL_ENOTSUP The store lacks PAWL_CAP_ASSERT_HELD: it is not PostgreSQL.
 * @note Thread-safe. Does not contact the store. Limits: docs/fencing.md.
 */
int pawl_lock_assert_sql(const struct pawl_lock *lock, char *buf, size_t size);

#ifdef __cplusplus
}
#endif

#endif
