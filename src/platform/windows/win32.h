/* The Windows headers, and what the files in this folder share. Needs Windows 10. */
#ifndef PAWLI_PLATFORM_WINDOWS_WIN32_H
#define PAWLI_PLATFORM_WINDOWS_WIN32_H

#define WIN32_LEAN_AND_MEAN
#include <winsock2.h>

#include <afunix.h>
#include <windows.h>
#include <ws2tcpip.h>

#include "platform/platform.h"

/* Looks up a function of kernelbase.dll at run time. Returns NULL if it is missing, as can happen
 * on Wine and on older versions of Windows 10. */
static inline void (*optional_function(const char *name))(void)
{
    return (void (*)(void))GetProcAddress(GetModuleHandleW(L"kernelbase.dll"), name);
}

/* Converts UTF-16 @text to UTF-8, truncated to fit in @size bytes including the NUL. */
static inline void to_utf8(const wchar_t *text, char *ret_text, int size)
{
    memset(ret_text, 0, (size_t)size);
    (void)WideCharToMultiByte(CP_UTF8, 0, text, -1, ret_text, size - 1, NULL, NULL);
}

#endif
