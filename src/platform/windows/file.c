/* System errors, files and environment variables on Windows. This file avoids the C runtime's
 * fopen() and getenv(): they use the ANSI code page instead of UTF-8, and getenv() misses variables
 * that the application sets after startup. */
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "platform/platform.h"
#include "platform/windows/win32.h"

#define TEXT_MAX ((DWORD)32768) /* the longest path or variable, in UTF-16 units */

int pawli_last_error(void)
{
    return (int)GetLastError();
}

bool pawli_error_is_bad_path(int error)
{
    return error == ERROR_FILE_NOT_FOUND || error == ERROR_PATH_NOT_FOUND ||
           error == ERROR_ACCESS_DENIED;
}

const char *pawli_error_text(int error, char ret_text[PAWLI_ERROR_TEXT_LEN])
{
    wchar_t text[512];
    DWORD len = FormatMessageW(FORMAT_MESSAGE_FROM_SYSTEM | FORMAT_MESSAGE_IGNORE_INSERTS |
                                   FORMAT_MESSAGE_MAX_WIDTH_MASK,
                               NULL, (DWORD)error, 0, text, ARRAYSIZE(text), NULL);

    while (len > 0 && (text[len - 1] == L' ' || text[len - 1] == L'.'))
        text[--len] = L'\0';
    if (len > 0)
        to_utf8(text, ret_text, PAWLI_ERROR_TEXT_LEN);
    else
        (void)snprintf(ret_text, PAWLI_ERROR_TEXT_LEN, "Windows error %d", error);
    return ret_text;
}

/* utf16_copy() and utf8_copy() convert a string into a new allocation, which the caller frees. They
 * return NULL if memory runs out. */
static wchar_t *utf16_copy(const char *text)
{
    int len = MultiByteToWideChar(CP_UTF8, 0, text, -1, NULL, 0);
    wchar_t *copy = calloc((size_t)len + 1, sizeof *copy);

    if (copy != NULL)
        (void)MultiByteToWideChar(CP_UTF8, 0, text, -1, copy, len);
    return copy;
}

static char *utf8_copy(const wchar_t *text)
{
    int size = WideCharToMultiByte(CP_UTF8, 0, text, -1, NULL, 0, NULL, NULL) + 1;
    char *copy = malloc((size_t)size);

    if (copy != NULL)
        to_utf8(text, copy, size);
    return copy;
}

/* Opens a file for reading, but lets other processes change or replace it while it is open, as when
 * a password is rotated. */
static HANDLE open_file(const wchar_t *path)
{
    return CreateFileW(path, GENERIC_READ, FILE_SHARE_READ | FILE_SHARE_WRITE | FILE_SHARE_DELETE,
                       NULL, OPEN_EXISTING, 0, NULL);
}

int pawli_read_first_line(const char *path, char *ret_text, size_t size)
{
    wchar_t *wide = utf16_copy(path);
    HANDLE file = wide != NULL ? open_file(wide) : INVALID_HANDLE_VALUE;
    DWORD error = file == INVALID_HANDLE_VALUE ? GetLastError() : 0;
    int rc = wide == NULL || error == ERROR_SHARING_VIOLATION ? PAWL_ESYSTEM : PAWL_ESECRET;
    size_t len = 0;
    DWORD n = 1;

    while (error == 0 && n != 0 && len < size - 1 && memchr(ret_text, '\n', len) == NULL) {
        if (!ReadFile(file, ret_text + len, (DWORD)(size - 1 - len), &n, NULL) &&
            GetLastError() != ERROR_BROKEN_PIPE)
            error = GetLastError();
        len += n;
    }
    ret_text[len] = '\0';
    if (file != INVALID_HANDLE_VALUE)
        (void)CloseHandle(file);
    free(wide);
    SetLastError(error);
    return file != INVALID_HANDLE_VALUE && error == 0 ? 0 : rc;
}

bool pawli_home_denies(const char *path)
{
    (void)path;
    return false;
}

/* A path that begins with \\.\ is a pipe or a device. It is rejected by its name alone, because
 * asking for its attributes would open it. */
bool pawli_is_regular_file(const char *path)
{
    wchar_t *wide = strncmp(path, "\\\\.\\", 4) != 0 ? utf16_copy(path) : NULL;
    DWORD attributes = wide != NULL ? GetFileAttributesW(wide) : INVALID_FILE_ATTRIBUTES;

    free(wide);
    return attributes != INVALID_FILE_ATTRIBUTES && (attributes & FILE_ATTRIBUTE_DIRECTORY) == 0;
}

char *pawli_absolute_path(const char *path)
{
    wchar_t *wide = utf16_copy(path);
    wchar_t *full = wide != NULL && path[0] != '\0' ? _wfullpath(NULL, wide, 0) : NULL;
    char *absolute = full != NULL ? utf8_copy(full) : _strdup(path);

    free(full);
    free(wide);
    return absolute;
}

int pawli_getenv(const char *name, char **ret_value)
{
    wchar_t *wide = utf16_copy(name);
    wchar_t *value = calloc(TEXT_MAX, sizeof *value);
    int rc = wide != NULL && value != NULL ? 0 : PAWL_ENOMEM;

    *ret_value = NULL;
    if (rc == 0 && GetEnvironmentVariableW(wide, value, TEXT_MAX) > 0) {
        *ret_value = utf8_copy(value);
        /* Erase the buffer, because the variable may be a password. */
        SecureZeroMemory(value, TEXT_MAX * sizeof *value);
        rc = *ret_value != NULL ? 0 : PAWL_ENOMEM;
    }
    free(value);
    free(wide);
    return rc;
}
