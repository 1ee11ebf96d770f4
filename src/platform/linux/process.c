/* Random bytes and the identity of this process on Linux. */
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "platform/platform.h"

int pawli_random_bytes(void *ret_bytes, size_t len)
{
    unsigned char *at = ret_bytes;

    while (len > 0) {
        /* Use the raw system call, because glibc before 2.25 has no getrandom(). */
        long n = syscall(SYS_getrandom, at, len, 0);

        if (n < 0 && errno == EINTR)
            continue;
        if (n <= 0)
            return PAWL_ESYSTEM;
        at += n;
        len -= (size_t)n;
    }
    return 0;
}

/* Reads the start time in clock ticks since boot, field 22 of /proc/self/stat. Fields are counted
 * from the last ')' because the command name may contain spaces. Writes nothing inside a time
 * namespace, where the value differs from what other processes see. */
static void start_ticks(char *ret_text, size_t len)
{
    const ino_t initial_ns_inode = 0xeffffffa;
    char text[1024];
    struct stat st;
    char *field;
    char *end;

    if ((stat("/proc/self/ns/time", &st) == 0 && st.st_ino != initial_ns_inode) ||
        pawli_read_first_line("/proc/self/stat", text, sizeof text) < 0)
        return;
    field = strrchr(text, ')');
    for (int i = 2; field != NULL && i < 22; i++)
        field = strchr(field + 1, ' ');
    end = field == NULL ? NULL : strchr(field + 1, ' ');
    if (end != NULL)
        (void)snprintf(ret_text, len, "%.*s", (int)(end - field - 1), field + 1);
}

/* Writes a text that identifies where this process's pid is meaningful: the first 8 digits of the
 * boot ID. In a container, '.' and the last 7 hex digits of the PID namespace's inode number
 * follow. */
static void pid_scope(char *ret_text, size_t len)
{
    const ino_t initial_ns_inode = 0xeffffffc;
    struct stat st;
    char boot[64];

    if (pawli_read_first_line("/proc/sys/kernel/random/boot_id", boot, sizeof boot) < 0 ||
        boot[0] == '\0')
        return;
    if (stat("/proc/self/ns/pid", &st) == 0 && st.st_ino != initial_ns_inode)
        (void)snprintf(ret_text, len, "%.8s.%lx", boot, (unsigned long)st.st_ino & 0xfffffff);
    else
        (void)snprintf(ret_text, len, "%.8s", boot);
}

void pawli_process_identify(struct pawli_process *ret_process)
{
    *ret_process = (struct pawli_process){ .pid = getpid() };
    (void)gethostname(ret_process->host, sizeof ret_process->host);
    start_ticks(ret_process->start, sizeof ret_process->start);
    pid_scope(ret_process->scope, sizeof ret_process->scope);
}

const char *pawli_program_name(void)
{
    return program_invocation_short_name;
}
