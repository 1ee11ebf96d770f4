/* Random bytes and the identity of this process on Windows. */
#include <stdbool.h>
#include <stdio.h>

#include "platform/platform.h"
#include "platform/windows/win32.h"

#include <bcrypt.h>

int pawli_random_bytes(void *ret_bytes, size_t len)
{
    NTSTATUS status = BCryptGenRandom(NULL, ret_bytes, (ULONG)len, BCRYPT_USE_SYSTEM_PREFERRED_RNG);

    return BCRYPT_SUCCESS(status) ? 0 : PAWL_ESYSTEM;
}

/* Leaves `scope` empty. On Windows, the start time of a process is an absolute date, so it needs no
 * boot ID to be unique. */
void pawli_process_identify(struct pawli_process *ret_process)
{
    wchar_t host[256];
    DWORD len = ARRAYSIZE(host);
    FILETIME created, unused;

    *ret_process = (struct pawli_process){ .pid = GetCurrentProcessId() };
    if (GetComputerNameExW(ComputerNameDnsHostname, host, &len))
        to_utf8(host, ret_process->host, sizeof ret_process->host);
    if (GetProcessTimes(GetCurrentProcess(), &created, &unused, &unused, &unused))
        (void)snprintf(ret_process->start, sizeof ret_process->start, "%lld",
                       (long long)created.dwHighDateTime << 32 | created.dwLowDateTime);
}

static char program_name[128];

static void find_program_name(void)
{
    wchar_t path[1024] = L"";
    const wchar_t *folder_end;

    (void)GetModuleFileNameW(NULL, path, ARRAYSIZE(path));
    folder_end = wcsrchr(path, L'\\');
    to_utf8(folder_end != NULL ? folder_end + 1 : path, program_name, sizeof program_name);
}

const char *pawli_program_name(void)
{
    static struct pawli_once once = PAWLI_ONCE_INIT;

    pawli_once(&once, find_program_name);
    return program_name;
}

/* Windows has no fork(), so the three functions for detecting one do nothing. */

int pawli_fork_watch(unsigned *ret_generation)
{
    *ret_generation = 0;
    return 0;
}

bool pawli_forked(unsigned generation)
{
    (void)generation;
    return false;
}

void pawli_at_fork(void (*before)(void), void (*in_parent)(void), void (*in_child)(void))
{
    (void)before;
    (void)in_parent;
    (void)in_child;
}
