/* The file store's folder and file operations on Windows. See platform/folder.h. */
#include "platform/folder.h"

#include <ctype.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <wchar.h>

#include <pawl.h>

#include "platform/windows/win32.h"

#include <sddl.h>

#define PATH_LEN 1024
#define SHARE_ALL (FILE_SHARE_READ | FILE_SHARE_WRITE | FILE_SHARE_DELETE)
/* The address of a counter that changes with each boot: KUSER_SHARED_DATA.BootId in ntddk.h.
 * Windows 10 maps it into every process. */
#define BOOT_ID_ADDRESS 0x7ffe02c4
/* The byte on which file locks are taken. It lies far beyond the file's data, because on Windows a
 * lock also keeps other processes from reading the locked range. */
#define LOCKED_BYTE ((OVERLAPPED){ .OffsetHigh = 0x40000000 })

static int result_of_last_error(void)
{
    switch (GetLastError()) {
    case ERROR_ACCESS_DENIED:
        return PAWL_ENOPERM;
    case ERROR_WRITE_PROTECT:
        return PAWL_EREADONLY;
    case ERROR_DISK_FULL:
    case ERROR_HANDLE_DISK_FULL:
        return PAWL_ENOSPACE;
    case ERROR_LOCK_VIOLATION:
    case ERROR_SHARING_VIOLATION: /* another program, such as a virus scanner, has it open */
        return PAWL_EBUSY;
    default:
        return PAWL_ESYSTEM;
    }
}

static bool join_path(const char *folder, const char *name, wchar_t ret_path[PATH_LEN])
{
    char path[PATH_LEN];

    if (snprintf(path, sizeof path, "%s\\%s", folder, name) >= PATH_LEN) {
        SetLastError(ERROR_FILENAME_EXCED_RANGE);
        return false;
    }
    return MultiByteToWideChar(CP_UTF8, MB_ERR_INVALID_CHARS, path, -1, ret_path, PATH_LEN) > 0;
}

static HANDLE handle_of(struct pawli_file file)
{
    return (HANDLE)file.handle;
}

static OVERLAPPED at_offset(int64_t offset)
{
    return (OVERLAPPED){ .Offset = (DWORD)offset, .OffsetHigh = (DWORD)(offset >> 32) };
}

int pawli_boot_identify(struct pawli_boot *ret_boot)
{
    *ret_boot = (struct pawli_boot){ 0 };
    (void)snprintf(ret_boot->id, sizeof ret_boot->id, "%lu", *(volatile ULONG *)BOOT_ID_ADDRESS);
    return 0;
}

/* Turns "/C:/locks" into "C:/locks". A path without a drive is rejected, because processes with
 * different current drives would use different folders. */
const char *pawli_path_in_url(const char *path)
{
    bool has_drive =
        isalpha((unsigned char)path[1]) && path[2] == ':' && (path[3] == '/' || path[3] == '\\');

    return has_drive ? path + 1 : NULL;
}

/* Returns a security descriptor that gives full access only to this user, the system and the
 * administrators. Files in the folder inherit it. Free it with LocalFree(). Returns NULL after an
 * error. */
static PSECURITY_DESCRIPTOR private_descriptor(void)
{
    union {
        TOKEN_USER user;
        char bytes[sizeof(TOKEN_USER) + SECURITY_MAX_SID_SIZE];
    } info;
    PSECURITY_DESCRIPTOR descriptor = NULL;
    char text[320], *sid = NULL;
    HANDLE token;
    DWORD len;

    if (!OpenProcessToken(GetCurrentProcess(), TOKEN_QUERY, &token))
        return NULL;
    if (GetTokenInformation(token, TokenUser, &info, sizeof info, &len) &&
        ConvertSidToStringSidA(info.user.User.Sid, &sid)) {
        (void)snprintf(text, sizeof text, "D:P(A;OICI;FA;;;%s)(A;OICI;FA;;;SY)(A;OICI;FA;;;BA)",
                       sid);
        (void)ConvertStringSecurityDescriptorToSecurityDescriptorA(text, SDDL_REVISION_1,
                                                                   &descriptor, NULL);
    }
    (void)LocalFree(sid);
    (void)CloseHandle(token);
    return descriptor;
}

static int create_private_folder(const wchar_t *path)
{
    SECURITY_ATTRIBUTES attributes = { sizeof attributes, private_descriptor(), FALSE };
    int rc = 0;

    if (attributes.lpSecurityDescriptor == NULL ||
        (!CreateDirectoryW(path, &attributes) && GetLastError() != ERROR_ALREADY_EXISTS))
        rc = result_of_last_error();
    (void)LocalFree(attributes.lpSecurityDescriptor);
    return rc;
}

static bool is_missing(DWORD error)
{
    return error == ERROR_FILE_NOT_FOUND || error == ERROR_PATH_NOT_FOUND;
}

/* Creates only the parts of @path that are known to be missing. A user can have access to a folder
 * but not to its parents, and an attempt to create those would fail. */
int pawli_folder_create(const char *path)
{
    wchar_t part[PATH_LEN];
    int rc = join_path(path, "", part) ? 0 : result_of_last_error();

    for (wchar_t *end = part + wcslen(L"C:/"); rc == 0 && (end = wcspbrk(end, L"/\\")) != NULL;) {
        *end = L'\0';
        if (GetFileAttributesW(part) == INVALID_FILE_ATTRIBUTES && is_missing(GetLastError()))
            rc = create_private_folder(part);
        *end++ = L'\\';
    }
    return rc;
}

int pawli_folder_check_writable(const char *path)
{
    wchar_t folder[PATH_LEN];

    if (join_path(path, "", folder) && GetFileAttributesW(folder) != INVALID_FILE_ATTRIBUTES)
        return 0;
    return is_missing(GetLastError()) ? PAWLI_FILE_MISSING : result_of_last_error();
}

int pawli_folder_check_space(const char *path, uint64_t n_bytes)
{
    wchar_t folder[PATH_LEN];
    ULARGE_INTEGER available;

    if (!join_path(path, "", folder) || !GetDiskFreeSpaceExW(folder, &available, NULL, NULL))
        return result_of_last_error();
    if (available.QuadPart >= n_bytes)
        return 0;
    SetLastError(ERROR_DISK_FULL);
    return PAWL_ENOSPACE;
}

/* A Windows process cannot change its root. */
uint64_t pawli_root_id(void)
{
    return 0;
}

/* Accepts only local drives. Windows reports mapped network drives, WSL's files and most shared
 * folders of virtual machines as remote, so these are rejected. */
int pawli_folder_check_local(const char *path)
{
    wchar_t folder[PATH_LEN], volume[PATH_LEN];
    UINT type;

    if (!join_path(path, "", folder) || !GetVolumePathNameW(folder, volume, PATH_LEN))
        return result_of_last_error();
    type = GetDriveTypeW(volume);
    return type == DRIVE_FIXED || type == DRIVE_REMOVABLE || type == DRIVE_RAMDISK ? 0
                                                                                   : PAWL_ENOTSUP;
}

int pawli_file_open(const char *folder, const char *name, bool create, struct pawli_file *ret_file)
{
    wchar_t path[PATH_LEN];
    HANDLE handle;

    if (!join_path(folder, name, path))
        return result_of_last_error();
    handle = CreateFileW(path, GENERIC_READ | GENERIC_WRITE, SHARE_ALL, NULL,
                         create ? OPEN_ALWAYS : OPEN_EXISTING, FILE_FLAG_OPEN_REPARSE_POINT, NULL);
    if (handle == INVALID_HANDLE_VALUE)
        return !create && is_missing(GetLastError()) ? PAWLI_FILE_MISSING : result_of_last_error();
    ret_file->handle = (intptr_t)handle;
    return 0;
}

void pawli_file_close(struct pawli_file *file)
{
    if (handle_of(*file) != INVALID_HANDLE_VALUE)
        (void)CloseHandle(handle_of(*file));
    *file = PAWLI_NO_FILE;
}

/* On older versions of Windows, nobody can use the name of a deleted file while it is still open.
 * And a Windows process does not run out of handles, so it can always open a file again. */
bool pawli_files_may_stay_open(void)
{
    return false;
}

int pawli_file_check_path(struct pawli_file file, const char *folder, const char *name)
{
    BY_HANDLE_FILE_INFORMATION opened, named;
    struct pawli_file other = PAWLI_NO_FILE;
    int rc = pawli_file_open(folder, name, false, &other);

    if (rc != 0)
        return rc;
    if (!GetFileInformationByHandle(handle_of(file), &opened) ||
        !GetFileInformationByHandle(handle_of(other), &named))
        rc = result_of_last_error();
    else if (opened.dwVolumeSerialNumber != named.dwVolumeSerialNumber ||
             opened.nFileIndexHigh != named.nFileIndexHigh ||
             opened.nFileIndexLow != named.nFileIndexLow)
        rc = PAWLI_FILE_MISSING;
    pawli_file_close(&other);
    return rc;
}

bool pawli_file_is_deleted(struct pawli_file file)
{
    BY_HANDLE_FILE_INFORMATION info;

    return GetFileInformationByHandle(handle_of(file), &info) && info.nNumberOfLinks == 0;
}

int pawli_file_lock(struct pawli_file file, bool exclusive)
{
    DWORD flags = LOCKFILE_FAIL_IMMEDIATELY | (exclusive ? LOCKFILE_EXCLUSIVE_LOCK : 0);

    return LockFileEx(handle_of(file), flags, 0, 1, 0, &LOCKED_BYTE) ? 0 : result_of_last_error();
}

void pawli_file_unlock(struct pawli_file file)
{
    (void)UnlockFileEx(handle_of(file), 0, 1, 0, &LOCKED_BYTE);
}

int pawli_file_read(struct pawli_file file, int64_t offset, void *ret_data, size_t len,
                    size_t *ret_len)
{
    OVERLAPPED position = at_offset(offset);
    DWORD n = 0;

    if (!ReadFile(handle_of(file), ret_data, (DWORD)len, &n, &position) &&
        GetLastError() != ERROR_HANDLE_EOF)
        return result_of_last_error();
    *ret_len = n;
    return 0;
}

int pawli_file_write(struct pawli_file file, int64_t offset, const void *data, size_t len)
{
    OVERLAPPED position = at_offset(offset);
    DWORD n;

    return WriteFile(handle_of(file), data, (DWORD)len, &n, &position) ? 0 : result_of_last_error();
}

int pawli_file_flush(struct pawli_file file)
{
    return FlushFileBuffers(handle_of(file)) ? 0 : result_of_last_error();
}

int64_t pawli_file_changed_at(struct pawli_file file)
{
    FILE_BASIC_INFO info;

    return GetFileInformationByHandleEx(handle_of(file), FileBasicInfo, &info, sizeof info)
               ? info.ChangeTime.QuadPart
               : 0;
}

int pawli_file_rename(const char *folder, const char *name, const char *new_name)
{
    wchar_t path[PATH_LEN], new_path[PATH_LEN];

    if (!join_path(folder, name, path) || !join_path(folder, new_name, new_path) ||
        !MoveFileExW(path, new_path, 0))
        return result_of_last_error();
    return 0;
}

int pawli_file_delete(const char *folder, const char *name)
{
    wchar_t path[PATH_LEN];

    if (!join_path(folder, name, path) || (!DeleteFileW(path) && !is_missing(GetLastError())))
        return result_of_last_error();
    return 0;
}
