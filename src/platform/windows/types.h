/* The types and constants of platform.h on Windows. They keep <windows.h> and its macros out of the
 * rest of the library. */
#ifndef PAWLI_PLATFORM_WINDOWS_TYPES_H
#define PAWLI_PLATFORM_WINDOWS_TYPES_H

struct pawli_thread {
    void *handle;
};

struct pawli_once {
    void *state; /* has the layout of a Win32 INIT_ONCE */
};

struct pawli_mutex {
    void *state; /* has the layout of a Win32 SRWLOCK */
};

struct pawli_cond {
    void *state; /* has the layout of a Win32 CONDITION_VARIABLE */
};

struct pawli_wakeup {
    pawl_fd fd;
};

/* clang-format off */
#define PAWLI_ONCE_INIT { NULL }
#define PAWLI_MUTEX_INIT { NULL }
#define PAWLI_NO_WAKEUP ((struct pawli_wakeup){ -1 })
/* clang-format on */

#define PAWLI_IN 0x100u /* the value of POLLRDNORM for WSAPoll() */
#define PAWLI_OUT 0x10u /* the value of POLLWRNORM for WSAPoll() */

#define PAWLI_UNIX_PATH_MAX 107

#endif
