/* LD_PRELOAD shim that logs the system calls made by the pawl executable and can fail one. It
 * appends "PROCESS CALL N" to the file PAWL_CALLS, where PROCESS is 0 for the first process, 0.1
 * for its first child, and so on. PAWL_CALL_FAILS="PROCESS CALL N ERROR" fails that call with errno
 * ERROR and logs "failed". If ERROR is "stop", the process suspends itself before the call. */
#undef _FORTIFY_SOURCE /* it defines poll() and readlink() inline */
#include <dirent.h>
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <link.h>
#include <poll.h>
#include <signal.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/signalfd.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/timerfd.h>
#include <unistd.h>

static uintptr_t program;
static uintptr_t program_end;
static char process[64] = "0";
static unsigned n_children;

/* The first object is the executable. Jobs started by pawl are not instrumented. */
static int find_program(struct dl_phdr_info *info, size_t size, void *arg)
{
    (void)size;
    (void)arg;
    for (size_t i = 0; i < info->dlpi_phnum; i++) {
        const ElfW(Phdr) *part = &info->dlpi_phdr[i];

        if (part->p_type == PT_LOAD && (part->p_flags & PF_X) != 0) {
            program = info->dlpi_addr + part->p_vaddr;
            program_end = program + part->p_memsz;
        }
    }
    return 1;
}

__attribute__((constructor)) static void begin(void)
{
    if (strcmp(program_invocation_short_name, "pawl") == 0)
        (void)dl_iterate_phdr(find_program, NULL);
}

/* Uses raw system calls so that logging is not logged. */
static void append(const char *line)
{
    int flags = O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC;
    long fd = syscall(SYS_openat, AT_FDCWD, getenv("PAWL_CALLS"), flags, 0600);

    (void)syscall(SYS_write, fd, line, strlen(line));
    (void)syscall(SYS_close, fd);
}

/* The errno with which this call fails, or 0. */
static int error_of(const char *call, atomic_uint *n, const void *from)
{
    const char *wanted = getenv("PAWL_CALL_FAILS");
    int saved = errno;
    char line[128];
    size_t len;
    int error = 0;

    if ((uintptr_t)from < program || (uintptr_t)from >= program_end)
        return 0;
    (void)snprintf(line, sizeof line, "%s %s %u ", process, call, atomic_fetch_add(n, 1) + 1);
    len = strlen(line);
    if (wanted != NULL && strncmp(wanted, line, len) == 0)
        error = (int)strtol(wanted + len, NULL, 10);
    (void)snprintf(line + len, sizeof line - len, "%s\n", error == 0 ? "" : "failed");
    append(line);
    if (wanted != NULL && strncmp(wanted, line, len) == 0 && strcmp(wanted + len, "stop") == 0)
        (void)kill(getpid(), SIGSTOP);
    errno = saved;
    return error;
}

typedef void (*function)(void);

static function next(const char *name)
{
    void *found = dlsym(RTLD_NEXT, name);
    function result;

    memcpy(&result, &found, sizeof result);
    return result;
}

/* Arguments: return type, name, parameters, parameter names, failure value. */
#define WRAPPED(type, name, params, args, failure)                                                 \
    type name params                                                                               \
    {                                                                                              \
        static atomic_uint n;                                                                      \
        int error = error_of(#name, &n, __builtin_return_address(0));                              \
                                                                                                   \
        if (error == 0) {                                                                          \
            type(*original) params = (__typeof__(original))next(#name);                            \
                                                                                                   \
            return original args;                                                                  \
        }                                                                                          \
        errno = error;                                                                             \
        return failure;                                                                            \
    }

WRAPPED(int, setpgid, (pid_t pid, pid_t group), (pid, group), -1)
WRAPPED(int, socketpair, (int family, int type, int protocol, int fds[2]),
        (family, type, protocol, fds), -1)
WRAPPED(int, signalfd, (int fd, const sigset_t *mask, int flags), (fd, mask, flags), -1)
WRAPPED(int, timerfd_create, (clockid_t clock, int flags), (clock, flags), -1)
WRAPPED(int, dup2, (int from, int to), (from, to), -1)
WRAPPED(int, poll, (struct pollfd * fds, nfds_t n_fds, int ms), (fds, n_fds, ms), -1)
WRAPPED(int, execvpe, (const char *file, char *const *argv, char *const *env), (file, argv, env),
        -1)
WRAPPED(ssize_t, write, (int fd, const void *data, size_t len), (fd, data, len), -1)
WRAPPED(ssize_t, readlink, (const char *path, char *to, size_t len), (path, to, len), -1)
WRAPPED(DIR *, opendir, (const char *path), (path), NULL)
WRAPPED(struct dirent64 *, readdir64, (DIR * dir), (dir), NULL)
WRAPPED(void *, reallocarray, (void *old, size_t n_items, size_t size), (old, n_items, size), NULL)
WRAPPED(void *, mmap64, (void *at, size_t len, int prot, int flags, int fd, off64_t offset),
        (at, len, prot, flags, fd, offset), MAP_FAILED)

/* __typeof__ does not work here: glibc 2.41 declares this function twice for clang. */
typedef int (*opening)(const char *path, int flags, ...);

int open64(const char *path, int flags, ...)
{
    static atomic_uint n;
    int error = error_of("open64", &n, __builtin_return_address(0));

    /* pawl run creates no files, so there is no mode argument. */
    if (error == 0)
        return ((opening)next("open64"))(path, flags);
    errno = error;
    return -1;
}

pid_t fork(void)
{
    static atomic_uint n;
    int error = error_of("fork", &n, __builtin_return_address(0));
    size_t len = strlen(process);
    pid_t pid;

    n_children++;
    errno = error;
    pid = error == 0 ? ((__typeof__(&fork))next("fork"))() : -1;
    if (pid == 0) {
        (void)snprintf(process + len, sizeof process - len, ".%u", n_children);
        n_children = 0;
    }
    return pid;
}

/* pawl makes the pidfd calls through syscall(). No system call has more than six arguments. */
long syscall(long number, ...)
{
    static atomic_uint n_opens;
    static atomic_uint n_signals;
    long (*original)(long, ...) = (__typeof__(original))next("syscall");
    long args[6];
    va_list list;
    int error = 0;

    va_start(list, number);
    for (size_t i = 0; i < 6; i++)
        args[i] = va_arg(list, long);
    va_end(list);
    if (number == SYS_pidfd_open)
        error = error_of("pidfd_open", &n_opens, __builtin_return_address(0));
    else if (number == SYS_pidfd_send_signal)
        error = error_of("pidfd_send_signal", &n_signals, __builtin_return_address(0));
    if (error == 0)
        return original(number, args[0], args[1], args[2], args[3], args[4], args[5]);
    errno = error;
    return -1;
}
