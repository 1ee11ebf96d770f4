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
/* Whether @error says that a file does not exist, or that this user may not open it. */
bool pawli_error_is_bad_path(int error);
/* Writes the system's message for @error, and returns @ret_text. */
const char *pawli_error_text(int error, char ret_text[PAWLI_ERROR_TEXT_LEN]);

/* ---- Clocks ---- */

#define PAWLI_NS_PER_MS INT64_C(1000000)
#define PAWLI_NS_PER_US INT64_C(1000)
#define PAWLI_NEVER INT64_MAX

/* The clock of all leases and deadlines. It is monotonic and counts suspended time. */
int64_t pawli_boot_ns(void);
/* Time since 1970. */
int64_t pawli_real_ns(void);

/* The time that is @delay_ms from now. */
static inline int64_t pawli_after_ns(int64_t delay_ms)
{
    return pawli_boot_ns() + delay_ms * PAWLI_NS_PER_MS;
}

/* Returns a + b, saturating at PAWLI_NEVER. Requires b >= 0. */
static inline int64_t pawli_add_ns(int64_t a, int64_t b)
{
    return a > PAWLI_NEVER - b ? PAWLI_NEVER : a + b;
}

/* Most system timeouts stop during a suspend. A wait that relies on one lasts at most this long, so
 * its caller reads the clock again soon after the machine resumes. */
#define PAWLI_WAIT_SLICE_NS (250 * PAWLI_NS_PER_MS)

/* Returns how long to wait for @until_ns with such a timeout. */
static inline int64_t pawli_wait_slice_ns(int64_t until_ns)
{
    int64_t left_ns = until_ns - pawli_boot_ns();

    if (left_ns < 0)
        return 0;
    return left_ns < PAWLI_WAIT_SLICE_NS ? left_ns : PAWLI_WAIT_SLICE_NS;
}

/* The same in milliseconds, rounded up. Returns -1 for PAWLI_NEVER. */
static inline int pawli_wait_slice_ms(int64_t until_ns)
{
    if (until_ns == PAWLI_NEVER)
        return -1;
    return (int)((pawli_wait_slice_ns(until_ns) + PAWLI_NS_PER_MS - 1) / PAWLI_NS_PER_MS);
}

/* ---- Threads ---- */

/* The application's signal handlers never run on the new thread. Returns 0 or PAWL_ESYSTEM. */
int pawli_thread_start(void *(*run)(void *arg), void *arg, struct pawli_thread *ret_thread);
/* Call exactly one of these two for each thread. */
void pawli_thread_join(struct pawli_thread thread);
void pawli_thread_detach(struct pawli_thread thread);
bool pawli_thread_is_current(struct pawli_thread thread);
/* Names the calling thread for debuggers, in at most 15 ASCII characters. */
void pawli_thread_set_name(const char *name);

/* Initialize with PAWLI_ONCE_INIT. */
void pawli_once(struct pawli_once *once, void (*run)(void));

/* Initialize with PAWLI_MUTEX_INIT. Not recursive. */
void pawli_mutex_lock(struct pawli_mutex *mutex);
void pawli_mutex_unlock(struct pawli_mutex *mutex);
void pawli_mutex_destroy(struct pawli_mutex *mutex);

void pawli_cond_init(struct pawli_cond *cond);
/* Waits for a signal or for @until_ns, which may be PAWLI_NEVER. May return before either. */
void pawli_cond_wait(struct pawli_cond *cond, struct pawli_mutex *mutex, int64_t until_ns);
void pawli_cond_signal(struct pawli_cond *cond);
void pawli_cond_broadcast(struct pawli_cond *cond);
void pawli_cond_destroy(struct pawli_cond *cond);

/* ---- Waiting for descriptors ---- */

/* A wakeup is a flag that can be polled: its member fd is readable from signal until clear. Open
 * returns 0 or PAWL_ESYSTEM. Closing PAWLI_NO_WAKEUP, whose fd is -1, does nothing. */
int pawli_wakeup_open(struct pawli_wakeup *ret_wakeup);
void pawli_wakeup_signal(struct pawli_wakeup wakeup);
void pawli_wakeup_clear(struct pawli_wakeup wakeup);
void pawli_wakeup_close(struct pawli_wakeup wakeup);

/* Has the layout of struct pollfd. */
struct pawli_pollfd {
    pawl_fd fd;
    short events;  /* PAWLI_IN, PAWLI_OUT or both */
    short revents; /* any other bit is an error or a hang-up */
};

/* Used only by platforms that have a timer on the clock of pawli_boot_ns(). */
struct pawli_poller {
    pawl_fd timer;
    int64_t armed_ns;
};

/* Returns 0 or PAWL_ESYSTEM. Close the poller in either case. */
int pawli_poller_open(struct pawli_poller *poller);
void pawli_poller_close(struct pawli_poller *poller);
/* Waits for one of @n descriptors or for @until_ns, and may return before either. With 0 it does
 * not wait. The poller uses @fds[@n] itself. Returns true if it has set revents. */
bool pawli_poller_wait(struct pawli_poller *poller, struct pawli_pollfd *fds, size_t n,
                       int64_t until_ns);

/* ---- Addresses ---- */

struct pawli_address {
    const struct pawli_address *next;
    size_t len;
    unsigned char bytes[128]; /* a struct sockaddr */
};

struct pawli_lookup {
    struct pawli_address *addresses; /* a list in one allocation, or NULL after a failure */
    bool not_found;                  /* the failure is not temporary: the name has no address */
    char reason[PAWLI_ERROR_TEXT_LEN];
};

/* Resolves @host. With @numeric it accepts only an IP address, and does not block. The caller frees
 * the addresses. */
void pawli_address_lookup(const char *host, uint16_t port, bool numeric,
                          struct pawli_lookup *ret_lookup);
/* @path has at most PAWLI_UNIX_PATH_MAX bytes. */
void pawli_address_of_path(const char *path, struct pawli_address *ret_address);
/* Writes the IP address as text, without the port. Returns false if it does not fit. */
bool pawli_address_host(const struct pawli_address *address, char *ret_host, size_t size);
/* Returns the length of the IP address in @text: 4, 16, or 0 if it is none. */
size_t pawli_parse_ip(const char *text, unsigned char ret_bytes[16]);

/* ---- Stream sockets ---- */

#define PAWLI_KEEPALIVE_IDLE_S 15
#define PAWLI_KEEPALIVE_INTERVAL_S 5
#define PAWLI_KEEPALIVE_PROBES 3

/* Starts connecting. Returns 0, PAWL_ECONNECT, or PAWL_ESYSTEM if it cannot create a socket. */
int pawli_socket_connect(const struct pawli_address *address, pawl_fd *ret_fd);
/* Call when the socket is writable. Returns 1 if connected, 0 to keep waiting, or PAWL_ECONNECT. */
int pawli_socket_check_connected(pawl_fd fd);
/* These return the byte count, 0 if they would block, or PAWL_ECONNECT. Read returns PAWL_ECLOSED
 * at the end of the stream. Write never raises SIGPIPE. */
ptrdiff_t pawli_socket_read(pawl_fd fd, void *data, size_t len);
ptrdiff_t pawli_socket_write(pawl_fd fd, const void *data, size_t len);

enum pawli_close_mode {
    PAWLI_CLOSE_ORDERLY,
    PAWLI_CLOSE_RESET, /* sends a TCP RST, which discards pending data */
    PAWLI_CLOSE_READS  /* a duplicate of the socket can still write */
};

void pawli_socket_close(pawl_fd fd, enum pawli_close_mode mode);
/* Duplicates another library's socket, and hides both from child programs. Returns -1 on failure.
 * Not on Windows. */
pawl_fd pawli_socket_duplicate(pawl_fd fd);

/* ---- Files and environment ---- */

/* Reads until a newline, the end of the file or @size - 1 bytes, and appends a NUL. No buffer keeps
 * a copy. Returns 0, PAWL_ESYSTEM if a retry may succeed, or PAWL_ESECRET; pawli_last_error() has
 * the cause of both. */
int pawli_read_first_line(const char *path, char *ret_text, size_t size);
bool pawli_is_regular_file(const char *path);
/* True if permissions forbid looking for @path below the home folder. Never on Windows. */
bool pawli_home_denies(const char *path);
/* The caller frees the result. Returns NULL if out of memory. */
char *pawli_absolute_path(const char *path);
/* Sets a copy that the caller frees, or NULL if @name is not set. Returns 0 or PAWL_ENOMEM. */
int pawli_getenv(const char *name, char **ret_value);

/* ---- This process ---- */

/* Cryptographically secure. Returns 0 or PAWL_ESYSTEM. */
int pawli_random_bytes(void *ret_bytes, size_t len);

/* A string that is not known is empty. */
struct pawli_process {
    char host[65];
    int64_t pid;
    char start[24]; /* a number that tells processes with the same pid apart */
    char scope[24]; /* where pid and start are valid, such as one boot of the host */
};

void pawli_process_identify(struct pawli_process *ret_process);
/* The name of the executable, without its folder. */
const char *pawli_program_name(void);

/* Gets this process's generation number, which differs from that of every ancestor. Returns 0 or
 * PAWL_ESYSTEM. */
int pawli_fork_watch(unsigned *ret_generation);
/* True if @generation belongs to an ancestor process. Makes no system call. */
bool pawli_forked(unsigned generation);
/* Like pthread_atfork(). Best effort. */
void pawli_at_fork(void (*before)(void), void (*in_parent)(void), void (*in_child)(void));

#endif
