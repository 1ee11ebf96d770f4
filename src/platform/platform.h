/* Everything that the library needs from the operating system, apart from trust_store.h and
 * folder.h. No other folder includes a system header or tests which system it runs on.
 *
 * Strings are UTF-8. Descriptors are non-blocking and are not inherited by child programs. After
 * PAWL_ESYSTEM or PAWL_ECONNECT, pawli_last_error() has the cause. */
#ifndef PAWLI_PLATFORM_PLATFORM_H
#define PAWLI_PLATFORM_PLATFORM_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <pawl.h>

#ifdef _WIN32
#include "platform/windows/types.h"
#else
#include "platform/posix/types.h"
#endif

/* ---- Errors ---- */

#define PAWLI_ERROR_TEXT_LEN 128

/* Returns this thread's errno, or GetLastError() on Windows. */
int pawli_last_error(void);
/* Returns true if the system error @error means that a file does not exist, or that this user may
 * not open it. */
bool pawli_error_is_bad_path(int error);
/* Returns true if the system error @error means that the peer has reset a connection that it had
 * accepted. Not available on Windows. */
bool pawli_error_is_reset(int error);
/* Writes the system's message for @error, and returns @ret_text. */
const char *pawli_error_text(int error, char ret_text[PAWLI_ERROR_TEXT_LEN]);

/* ---- Clocks ---- */

#define PAWLI_NS_PER_MS INT64_C(1000000)
#define PAWLI_NS_PER_US INT64_C(1000)
#define PAWLI_NEVER INT64_MAX

/* Reads the clock that all leases and deadlines use. It is monotonic, and keeps running while the
 * machine is suspended, just as a lease keeps expiring in the store. */
int64_t pawli_boot_ns(void);
/* Reads the wall clock, in nanoseconds since 1970. It can jump when the system time is set. */
int64_t pawli_real_ns(void);

/* Returns the value that pawli_boot_ns() will have @delay_ms from now. */
static inline int64_t pawli_after_ns(int64_t delay_ms)
{
    return pawli_boot_ns() + delay_ms * PAWLI_NS_PER_MS;
}

/* Returns a + b, saturating at PAWLI_NEVER. Requires b >= 0. */
static inline int64_t pawli_add_ns(int64_t a, int64_t b)
{
    return a > PAWLI_NEVER - b ? PAWLI_NEVER : a + b;
}

/* The longest single wait with a system timeout. Most such timeouts stop while the machine is
 * suspended. Waiting in short slices lets the caller notice an expired deadline soon after a
 * resume. */
#define PAWLI_WAIT_SLICE_NS (250 * PAWLI_NS_PER_MS)

/* Returns the time left until @until_ns, but at least 0 and at most PAWLI_WAIT_SLICE_NS. */
static inline int64_t pawli_wait_slice_ns(int64_t until_ns)
{
    int64_t left_ns = until_ns - pawli_boot_ns();

    if (left_ns < 0)
        return 0;
    return left_ns < PAWLI_WAIT_SLICE_NS ? left_ns : PAWLI_WAIT_SLICE_NS;
}

/* Like pawli_wait_slice_ns(), but rounded up to milliseconds, for poll(). Returns -1 (no timeout)
 * for PAWLI_NEVER. */
static inline int pawli_wait_slice_ms(int64_t until_ns)
{
    if (until_ns == PAWLI_NEVER)
        return -1;
    return (int)((pawli_wait_slice_ns(until_ns) + PAWLI_NS_PER_MS - 1) / PAWLI_NS_PER_MS);
}

/* ---- Threads ---- */

/* Starts a thread that calls @run. Signals other than faults are blocked in it, so that the
 * application's handlers do not run there. Returns 0 or PAWL_ESYSTEM. */
int pawli_thread_start(void *(*run)(void *arg), void *arg, struct pawli_thread *ret_thread);
/* Each thread must be either joined or detached, exactly once. */
void pawli_thread_join(struct pawli_thread thread);
void pawli_thread_detach(struct pawli_thread thread);
bool pawli_thread_is_current(struct pawli_thread thread);
/* Names the calling thread for debuggers, in at most 15 ASCII characters. */
void pawli_thread_set_name(const char *name);

/* Calls @run only the first time, like pthread_once(). Initialize @once with PAWLI_ONCE_INIT. */
void pawli_once(struct pawli_once *once, void (*run)(void));

/* A mutex must be initialized with PAWLI_MUTEX_INIT. It is not recursive. */
void pawli_mutex_lock(struct pawli_mutex *mutex);
void pawli_mutex_unlock(struct pawli_mutex *mutex);
void pawli_mutex_destroy(struct pawli_mutex *mutex);

void pawli_cond_init(struct pawli_cond *cond);
/* Waits until @cond is signaled or the time @until_ns, which may be PAWLI_NEVER. It can also return
 * early, so the caller must check its condition in a loop. */
void pawli_cond_wait(struct pawli_cond *cond, struct pawli_mutex *mutex, int64_t until_ns);
void pawli_cond_signal(struct pawli_cond *cond);
void pawli_cond_broadcast(struct pawli_cond *cond);
void pawli_cond_destroy(struct pawli_cond *cond);

/* ---- Waiting for descriptors ---- */

/* A wakeup lets one thread interrupt the poll of another. Its member fd is readable from
 * pawli_wakeup_signal() until pawli_wakeup_clear(). pawli_wakeup_open() returns 0 or PAWL_ESYSTEM.
 * Closing PAWLI_NO_WAKEUP, whose fd is -1, does nothing. */
int pawli_wakeup_open(struct pawli_wakeup *ret_wakeup);
void pawli_wakeup_signal(struct pawli_wakeup wakeup);
void pawli_wakeup_clear(struct pawli_wakeup wakeup);
void pawli_wakeup_close(struct pawli_wakeup wakeup);

/* A descriptor to wait for. It has the layout of struct pollfd, so that an array can be passed
 * directly to the system. */
struct pawli_pollfd {
    pawl_fd fd;
    short events;  /* PAWLI_IN, PAWLI_OUT or both */
    short revents; /* what is ready; bits other than PAWLI_IN and PAWLI_OUT mean error or hang-up */
};

/* The timer that ends pawli_poller_wait(). Only Linux uses these members, because it has a timerfd
 * on the clock of pawli_boot_ns(). */
struct pawli_poller {
    pawl_fd timer;
    int64_t armed_ns;
};

/* Returns 0 or PAWL_ESYSTEM. Call pawli_poller_close() even after a failure. */
int pawli_poller_open(struct pawli_poller *poller);
void pawli_poller_close(struct pawli_poller *poller);
/* Waits until one of the @n descriptors is ready or until the time @until_ns, but may return early.
 * If @until_ns is 0, it does not wait. @fds must have room for @n + 1 elements, because the poller
 * may add its own timer. The revents members are valid only if it returns true. */
bool pawli_poller_wait(struct pawli_poller *poller, struct pawli_pollfd *fds, size_t n,
                       int64_t until_ns);

/* ---- Addresses ---- */

struct pawli_address {
    const struct pawli_address *next;
    size_t len;
    unsigned char bytes[128]; /* a struct sockaddr */
};

struct pawli_lookup {
    /* A linked list that a single free() releases, or NULL if the lookup has failed. */
    struct pawli_address *addresses;
    bool not_found; /* the failure is not temporary: the name has no address */
    char reason[PAWLI_ERROR_TEXT_LEN];
};

/* Resolves @host. With @numeric it accepts only an IP address, and does not block. The caller frees
 * the addresses. */
void pawli_address_lookup(const char *host, uint16_t port, bool numeric,
                          struct pawli_lookup *ret_lookup);
/* Makes the address of the Unix socket at @path, which must have at most PAWLI_UNIX_PATH_MAX
 * bytes. */
void pawli_address_of_path(const char *path, struct pawli_address *ret_address);
/* Writes the IP address as text, without the port. Returns false if it does not fit. */
bool pawli_address_host(const struct pawli_address *address, char *ret_host, size_t size);
/* Parses the IP address in @text into @ret_bytes. Returns the number of bytes: 4 for IPv4, 16 for
 * IPv6, or 0 if @text is not an IP address. */
size_t pawli_parse_ip(const char *text, unsigned char ret_bytes[16]);

/* ---- Stream sockets ---- */

#define PAWLI_KEEPALIVE_IDLE_S 15
#define PAWLI_KEEPALIVE_INTERVAL_S 5
#define PAWLI_KEEPALIVE_PROBES 3

/* Starts connecting. Returns 0, PAWL_ECONNECT, or PAWL_ESYSTEM if it cannot create a socket. */
int pawli_socket_connect(const struct pawli_address *address, pawl_fd *ret_fd);
/* Checks the outcome of pawli_socket_connect() once the socket is writable. Returns 1 if it is
 * connected, 0 if it is still connecting, or PAWL_ECONNECT. */
int pawli_socket_check_connected(pawl_fd fd);
/* These return the byte count, 0 if they would block, or PAWL_ECONNECT. Read returns PAWL_ECLOSED
 * at the end of the stream. Write never raises SIGPIPE. */
ptrdiff_t pawli_socket_read(pawl_fd fd, void *data, size_t len);
ptrdiff_t pawli_socket_write(pawl_fd fd, const void *data, size_t len);

enum pawli_close_mode {
    PAWLI_CLOSE_ORDERLY,
    PAWLI_CLOSE_RESET, /* sends a TCP RST, which discards pending data */
    PAWLI_CLOSE_READS  /* shuts down only reading, so a duplicate descriptor can still write */
};

void pawli_socket_close(pawl_fd fd, enum pawli_close_mode mode);
/* Duplicates the descriptor of a socket that another library has opened, and sets close-on-exec on
 * both. Returns -1 on failure. Not available on Windows. */
pawl_fd pawli_socket_duplicate(pawl_fd fd);

/* ---- Files and environment ---- */

/* Reads from a file until it has a newline, reaches the end, or has @size - 1 bytes, and appends a
 * NUL. The result may include bytes after the newline. On POSIX systems, reading from a pipe ends
 * after 30 s. The text is not copied to any other buffer, because it may be a password.
 *
 * Returns 0, PAWL_ESYSTEM for a temporary failure, or PAWL_ESECRET for any other.
 * pawli_last_error() has the cause. */
int pawli_read_first_line(const char *path, char *ret_text, size_t size);
bool pawli_is_regular_file(const char *path);
/* Returns true if this user lacks the permission to check whether @path, relative to the home
 * folder, exists. Always false on Windows. */
bool pawli_home_denies(const char *path);
/* Returns @path as an absolute path, based on the current directory, or NULL if memory runs out.
 * The caller frees the result. */
char *pawli_absolute_path(const char *path);
/* Stores a copy of the environment variable @name in *@ret_value, or NULL if it is not set. The
 * caller frees the copy. Returns 0 or PAWL_ENOMEM. */
int pawli_getenv(const char *name, char **ret_value);

/* ---- This process ---- */

/* Fills @ret_bytes with cryptographically secure random bytes. Returns 0 or PAWL_ESYSTEM. */
int pawli_random_bytes(void *ret_bytes, size_t len);

/* Identifies a process, so that operators can see who holds a lock. Any string that is unknown is
 * empty. */
struct pawli_process {
    char host[65];
    int64_t pid;
    char start[24]; /* the start time, which tells apart processes that have had the same pid */
    char scope[24]; /* on Linux, the boot and PID namespace in which pid and start are meaningful */
};

void pawli_process_identify(struct pawli_process *ret_process);
/* The name of the executable, without its folder. */
const char *pawli_program_name(void);

/* Starts detecting fork(), and stores this process's generation: a number that changes in each
 * forked child. Pass it to pawli_forked() later. Returns 0 or PAWL_ESYSTEM. */
int pawli_fork_watch(unsigned *ret_generation);
/* Returns true if this process is a forked descendant of the one that got @generation from
 * pawli_fork_watch(). Makes no system call. */
bool pawli_forked(unsigned generation);
/* Registers handlers for fork(), like pthread_atfork(), but ignores a failure. Does nothing on
 * Windows. */
void pawli_at_fork(void (*before)(void), void (*in_parent)(void), void (*in_child)(void));

#endif
