#include "runtime/holder_info.h"

#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

/* Reads the start of a file, or "" on error. */
static void read_text(const char *path, char *ret_text, size_t len)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    ssize_t n = -1;

    if (fd >= 0) {
        n = read(fd, ret_text, len - 1);
        close(fd);
    }
    ret_text[n > 0 ? n : 0] = '\0';
}

/* Reads the process start time, field 22 of /proc/self/stat. Fields are counted from the last ')'
 * because the command name may contain spaces. Writes "-" inside a time namespace, where the value
 * differs from what other processes see. */
static void start_ticks(char *ret_text, size_t len)
{
    const ino_t initial_ns_inode = 0xeffffffa;
    char text[1024] = "";
    struct stat st;
    char *field;
    char *end;

    if (stat("/proc/self/ns/time", &st) != 0 || st.st_ino == initial_ns_inode)
        read_text("/proc/self/stat", text, sizeof text);
    field = strrchr(text, ')');
    for (int i = 2; field != NULL && i < 22; i++)
        field = strchr(field + 1, ' ');
    end = field == NULL ? NULL : strchr(field + 1, ' ');
    if (end == NULL)
        (void)snprintf(ret_text, len, "-");
    else
        (void)snprintf(ret_text, len, "%.*s", (int)(end - field - 1), field + 1);
}

/* Identifies the scope in which the PID is meaningful: the boot ID and, in a container, the PID
 * namespace. */
static void pid_scope(char *ret_text, size_t len)
{
    const ino_t initial_ns_inode = 0xeffffffc;
    struct stat st;
    char boot[64];

    read_text("/proc/sys/kernel/random/boot_id", boot, sizeof boot);
    if (boot[0] == '\0')
        (void)snprintf(ret_text, len, "-");
    else if (stat("/proc/self/ns/pid", &st) == 0 && st.st_ino != initial_ns_inode)
        (void)snprintf(ret_text, len, "%.8s.%lx", boot, (unsigned long)st.st_ino & 0xfffffff);
    else
        (void)snprintf(ret_text, len, "%.8s", boot);
}

void pawli_holder_info(char *ret_text, size_t len)
{
    char host[HOST_NAME_MAX + 1] = "-";
    char scope[24];
    char start[24];

    if (gethostname(host, sizeof host) != 0)
        (void)snprintf(host, sizeof host, "-");
    host[HOST_NAME_MAX] = '\0';
    for (char *c = host; *c != '\0'; c++)
        if (*c <= ' ' || *c > '~')
            *c = '?';
    pid_scope(scope, sizeof scope);
    start_ticks(start, sizeof start);
    (void)snprintf(ret_text, len, "%s %ld %s %s", host, (long)getpid(), start, scope);
}
