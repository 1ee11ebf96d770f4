/* The file store's folder and file operations on Linux and macOS. See platform/folder.h. */
#include "platform/folder.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>
#ifdef PAWLI_LINUX
#include <endian.h>
#include <sys/prctl.h>
#include <sys/xattr.h>
#endif

#include <pawl.h>

#include "platform/platform.h"

#define OPEN_FLAGS (O_RDWR | O_CLOEXEC | O_NOCTTY | O_NOFOLLOW | O_NONBLOCK)
/* So many files may always stay open. More may use a third of the process's descriptors. */
#define FEW_FILES 16

static int result_of_errno(void)
{
    switch (errno) {
    case EACCES:
    case EPERM:
    case ELOOP:
        return PAWL_ENOPERM;
    case ENOTDIR:
    case ENAMETOOLONG:
        return PAWL_EURL;
    case EROFS:
        return PAWL_EREADONLY;
    case ENOSPC:
    case EDQUOT:
    case EFBIG:
        return PAWL_ENOSPACE;
    case EWOULDBLOCK:
        return PAWL_EBUSY;
    default:
        return PAWL_ESYSTEM;
    }
}

static bool join_path(const char *folder, const char *name, char ret_path[PATH_MAX])
{
    if (snprintf(ret_path, PATH_MAX, "%s/%s", folder, name) < PATH_MAX)
        return true;
    errno = ENAMETOOLONG;
    return false;
}

const char *pawli_path_in_url(const char *path)
{
    return path;
}

int pawli_folder_create(const char *path)
{
    char part[PATH_MAX];
    struct stat st;

    if (!join_path(path, "", part))
        return result_of_errno();
    for (char *end = strchr(part + 1, '/'); end != NULL; end = strchr(end + 1, '/')) {
        *end = '\0';
        if (stat(part, &st) != 0 && mkdir(part, S_IRWXU) != 0 && errno != EEXIST)
            return result_of_errno();
        *end = '/';
    }
    return 0;
}

int pawli_folder_check_writable(const char *path)
{
    char folder[PATH_MAX];

    if (join_path(path, ".", folder) && faccessat(AT_FDCWD, folder, W_OK, AT_EACCESS) == 0)
        return 0;
    return errno == ENOENT ? PAWLI_FILE_MISSING : result_of_errno();
}

int pawli_folder_check_space(const char *path, uint64_t n_bytes)
{
    bool may_use_reserve = geteuid() == 0;
    struct statvfs fs;

    if (statvfs(path, &fs) != 0)
        return result_of_errno();
    /* A total of 0 means that the file system has no such limit, as with inodes on Btrfs. */
    if ((fs.f_blocks == 0 ||
         (uint64_t)(may_use_reserve ? fs.f_bfree : fs.f_bavail) * fs.f_frsize >= n_bytes) &&
        (fs.f_files == 0 || fs.f_ffree > 0))
        return 0;
    errno = ENOSPC;
    return PAWL_ENOSPACE;
}

uint64_t pawli_root_id(void)
{
    struct stat root;

    return stat("/", &root) == 0 ? (uint64_t)root.st_dev << 32 ^ (uint64_t)root.st_ino : 0;
}

#ifdef PAWLI_LINUX
/* The kernel's format of an ACL, from linux/posix_acl.h and linux/posix_acl_xattr.h. Its numbers
 * are little-endian, and its entries are sorted by their tags. */
#define ACL_ATTRIBUTE "system.posix_acl_access"
#define ACL_VERSION 2
#define ACL_READ_WRITE 6
#define ACL_FOLDER_ENTRIES_MAX 64
enum acl_tag { OWNER = 1, USER = 2, OWNING_GROUP = 4, GROUP = 8, MASK = 16, OTHERS = 32 };

struct acl {
    uint32_t version;
    struct acl_entry {
        uint16_t tag, permissions;
        uint32_t id;
    } entries[ACL_FOLDER_ENTRIES_MAX + 5];
};

static struct acl_entry acl_entry(enum acl_tag tag, mode_t permissions, uint32_t id)
{
    return (struct acl_entry){ htole16((uint16_t)tag), htole16(permissions & S_IRWXO),
                               htole32(id) };
}

/* Returns the permissions for a file that correspond to the lowest three bits of @for_folder. A
 * user who may only read the folder gets none, because even a reader can keep a file locked. */
static mode_t for_file(mode_t for_folder)
{
    return (for_folder & S_IWOTH) != 0 ? ACL_READ_WRITE : 0;
}

/* Adds an entry to the @n entries of @acl, and returns their new number. setfacl refuses an ACL
 * that names a user or a group twice, so such entries are merged. */
static size_t acl_add(struct acl *acl, size_t n, struct acl_entry entry)
{
    for (size_t i = 0; i < n; i++) {
        if (acl->entries[i].tag == entry.tag && acl->entries[i].id == entry.id) {
            acl->entries[i].permissions |= entry.permissions;
            return n;
        }
    }
    acl->entries[n] = entry;
    return n + 1;
}

/* Gives a file the ACL of its folder, or the equivalent of the folder's mode. If the file has
 * another owner or group than the folder, those of the folder get named entries. This needs no
 * privilege. Returns false if it fails, as on a file system without ACLs. */
static bool share_by_acl(int fd, const struct stat *file, const char *path,
                         const struct stat *folder)
{
    mode_t mask = folder->st_mode >> 3, for_any_group = folder->st_mode & mask;
    struct acl source = { .entries = { acl_entry(OWNING_GROUP, mask, 0) } };
    struct acl acl = { .version = htole32(ACL_VERSION) };
    size_t source_size = offsetof(struct acl, entries[ACL_FOLDER_ENTRIES_MAX]), n = 0;

    if (getxattr(path, ACL_ATTRIBUTE, &source, source_size) < 0 && errno != ENODATA)
        return false;
    /* The members of the creator's group can be in any of the folder's groups, or in none. */
    for (size_t i = 0; i < ACL_FOLDER_ENTRIES_MAX; i++)
        if ((le16toh(source.entries[i].tag) & (OWNING_GROUP | GROUP)) != 0)
            for_any_group &= le16toh(source.entries[i].permissions);
    acl.entries[n++] = acl_entry(OWNER, ACL_READ_WRITE, 0);
    if (file->st_uid != folder->st_uid)
        acl.entries[n++] = acl_entry(USER, for_file(folder->st_mode >> 6), folder->st_uid);
    for (size_t i = 0; i < ACL_FOLDER_ENTRIES_MAX; i++) {
        enum acl_tag tag = (enum acl_tag)le16toh(source.entries[i].tag);
        mode_t permissions = for_file(le16toh(source.entries[i].permissions) & mask);

        if (tag == OWNING_GROUP && file->st_gid != folder->st_gid) {
            acl.entries[n++] = acl_entry(OWNING_GROUP, for_file(for_any_group), 0);
            acl.entries[n++] = acl_entry(GROUP, permissions, folder->st_gid);
        } else if (tag == USER || tag == OWNING_GROUP || tag == GROUP) {
            n = acl_add(&acl, n, acl_entry(tag, permissions, le32toh(source.entries[i].id)));
        }
    }
    acl.entries[n++] = acl_entry(MASK, ACL_READ_WRITE, 0);
    acl.entries[n++] = acl_entry(OTHERS, for_file(folder->st_mode), 0);
    return fsetxattr(fd, ACL_ATTRIBUTE, &acl, sizeof acl.version + n * sizeof *acl.entries, 0) == 0;
}

/* Returns whether only the users who may write to a folder can reach the files in it. */
static bool admits_only_writers(mode_t mode)
{
    return (mode & (S_IWGRP | S_IXGRP)) != S_IXGRP && (mode & (S_IWOTH | S_IXOTH)) != S_IXOTH;
}
#endif

/* Gives a file the group of @folder, and as root also its owner, unless that would change nobody's
 * access. Updates @file, and returns false if it fails. */
static bool change_owner(int fd, struct stat *file, const struct stat *folder)
{
    uid_t owner = geteuid() == 0 ? folder->st_uid : file->st_uid;
    mode_t writers = folder->st_mode & (S_IWGRP | S_IWOTH);

    if (writers == (S_IWGRP | S_IWOTH))
        return true;
    if (file->st_uid == owner && (writers == 0 || file->st_gid == folder->st_gid))
        return true;
#ifdef PAWLI_LINUX
    /* A seccomp filter, such as that of a hardened systemd unit, can kill a process that calls
     * fchown(). A process cannot find out what its filter allows. */
    if (prctl(PR_GET_SECCOMP) > 0)
        return false;
#endif
    return fchown(fd, owner, folder->st_gid) == 0 && fstat(fd, file) == 0;
}

/* Makes a new, private file readable and writable for the users who may write to its folder, and
 * for nobody else. Otherwise the umask, or root as the file's owner, would keep them from using the
 * locks. Failures are ignored, because some file systems have no owners or modes. */
static void share_like_folder(int fd, const char *path)
{
    struct stat folder, file;
    mode_t writers;
    bool has_right_owner;

    if (stat(path, &folder) != 0 || fstat(fd, &file) != 0)
        return;
    writers = folder.st_mode & (S_IWGRP | S_IWOTH);
    has_right_owner = change_owner(fd, &file, &folder);
    if (!has_right_owner && file.st_gid != folder.st_gid)
        writers = 0;
#ifdef PAWLI_LINUX
    if (!has_right_owner || writers != 0) {
        /* If the folder has an ACL, the group bits of its mode are only a mask, and do not say who
         * may write. An ACL that the file has inherited must be removed, because the file's group
         * bits would enable all its entries. */
        bool has_acl =
            getxattr(path, ACL_ATTRIBUTE, NULL, 0) > 0 ||
            (fgetxattr(fd, ACL_ATTRIBUTE, NULL, 0) > 0 && fremovexattr(fd, ACL_ATTRIBUTE) != 0);

        if ((has_acl || !has_right_owner) && share_by_acl(fd, &file, path, &folder))
            return;
        if (has_acl)
            writers = 0;
        else if (!has_right_owner && admits_only_writers(folder.st_mode))
            writers = S_IWGRP | S_IWOTH; /* the folder alone protects the file */
    }
#endif
    (void)fchmod(fd, (mode_t)(S_IRUSR | S_IWUSR | writers | writers << 1));
}

/* The descriptors of all open files, which a forked child must close. The child would otherwise
 * share their locks, and keep them after its parent has died. fork() waits for the mutex, so it
 * never sees a descriptor that is open but not listed. */
static struct {
    struct pawli_mutex mutex;
    int *fds;
    size_t n, capacity;
} open_files = { .mutex = PAWLI_MUTEX_INIT };

static void lock_open_files(void)
{
    pawli_mutex_lock(&open_files.mutex);
}

static void unlock_open_files(void)
{
    int error = errno;

    pawli_mutex_unlock(&open_files.mutex);
    errno = error;
}

static void close_files_in_child(void)
{
    while (open_files.n > 0)
        (void)close(open_files.fds[--open_files.n]);
    unlock_open_files();
}

static void watch_forks(void)
{
    pawli_at_fork(lock_open_files, unlock_open_files, close_files_in_child);
}

/* Like open(), but adds the descriptor to open_files. */
static int open_listed(const char *path, int flags)
{
    static struct pawli_once once = PAWLI_ONCE_INIT;
    int fd = -1;

    pawli_once(&once, watch_forks);
    lock_open_files();
    if (open_files.n == open_files.capacity) {
        size_t capacity = 2 * open_files.capacity + FEW_FILES;
        int *fds = realloc(open_files.fds, capacity * sizeof *fds);

        if (fds != NULL) {
            open_files.fds = fds;
            open_files.capacity = capacity;
        }
    }
    if (open_files.n < open_files.capacity)
        fd = open(path, flags, S_IRUSR | S_IWUSR);
    if (fd >= 0)
        open_files.fds[open_files.n++] = fd;
    unlock_open_files();
    return fd;
}

int pawli_file_open(const char *folder, const char *name, bool create, struct pawli_file *ret_file)
{
    char path[PATH_MAX];
    int fd;

    if (!join_path(folder, name, path))
        return result_of_errno();
    fd = open_listed(path, OPEN_FLAGS);
    if (fd < 0 && errno == ENOENT && !create)
        return PAWLI_FILE_MISSING;
    if (fd < 0 && errno == ENOENT) {
        fd = open_listed(path, OPEN_FLAGS | O_CREAT | O_EXCL);
        if (fd >= 0)
            share_like_folder(fd, folder);
        else if (errno == EEXIST)
            return PAWL_EBUSY;
    }
    ret_file->handle = fd;
    return fd < 0 ? result_of_errno() : 0;
}

void pawli_file_close(struct pawli_file *file)
{
    if (file->handle < 0)
        return;
    lock_open_files();
    for (size_t i = open_files.n; i-- > 0;) {
        if (open_files.fds[i] == file->handle) {
            open_files.fds[i] = open_files.fds[--open_files.n];
            (void)close((int)file->handle);
            break;
        }
    }
    unlock_open_files();
    *file = PAWLI_NO_FILE;
}

bool pawli_files_may_stay_open(void)
{
    struct rlimit limit;
    size_t n_open;

    lock_open_files();
    n_open = open_files.n;
    unlock_open_files();
    return n_open <= FEW_FILES ||
           (getrlimit(RLIMIT_NOFILE, &limit) == 0 && n_open <= limit.rlim_cur / 3);
}

int pawli_file_check_path(struct pawli_file file, const char *folder, const char *name)
{
    char path[PATH_MAX];
    struct stat opened, named;

    if (!join_path(folder, name, path) || lstat(path, &named) != 0 ||
        fstat((int)file.handle, &opened) != 0)
        return errno == ENOENT || errno == ENOTDIR ? PAWLI_FILE_MISSING : result_of_errno();
    return opened.st_dev == named.st_dev && opened.st_ino == named.st_ino ? 0 : PAWLI_FILE_MISSING;
}

bool pawli_file_is_deleted(struct pawli_file file)
{
    struct stat st;

    return fstat((int)file.handle, &st) == 0 && st.st_nlink == 0;
}

/* Uses flock() rather than fcntl(). An fcntl() lock belongs to the whole process, so it would not
 * exclude another client in this process, and closing any descriptor of the file would release
 * it. */
int pawli_file_lock(struct pawli_file file, bool exclusive)
{
    int operation = (exclusive ? LOCK_EX : LOCK_SH) | LOCK_NB;

    return flock((int)file.handle, operation) == 0 ? 0 : result_of_errno();
}

void pawli_file_unlock(struct pawli_file file)
{
    (void)flock((int)file.handle, LOCK_UN);
}

int pawli_file_read(struct pawli_file file, int64_t offset, void *ret_data, size_t len,
                    size_t *ret_len)
{
    ssize_t n = 1;

    for (*ret_len = 0; *ret_len < len && n > 0; *ret_len += (size_t)n) {
        n = pread((int)file.handle, (char *)ret_data + *ret_len, len - *ret_len,
                  offset + (off_t)*ret_len);
        if (n < 0)
            return result_of_errno();
    }
    return 0;
}

int pawli_file_write(struct pawli_file file, int64_t offset, const void *data, size_t len)
{
    for (size_t done = 0; done < len;) {
        ssize_t n =
            pwrite((int)file.handle, (const char *)data + done, len - done, offset + (off_t)done);

        if (n < 0)
            return result_of_errno();
        done += (size_t)n;
    }
    return 0;
}

int pawli_file_flush(struct pawli_file file)
{
#ifdef F_FULLFSYNC /* on macOS, fsync() leaves the data in the drive's cache */
    if (fcntl((int)file.handle, F_FULLFSYNC) == 0)
        return 0;
#endif
    return fsync((int)file.handle) == 0 ? 0 : result_of_errno();
}

#ifdef __APPLE__
#define st_ctim st_ctimespec
#endif

int64_t pawli_file_changed_at(struct pawli_file file)
{
    struct stat st;

    if (fstat((int)file.handle, &st) < 0)
        return 0;
    return st.st_ctim.tv_sec * INT64_C(1000000000) + st.st_ctim.tv_nsec;
}

int pawli_file_rename(const char *folder, const char *name, const char *new_name)
{
    char path[PATH_MAX], new_path[PATH_MAX];

    if (!join_path(folder, name, path) || !join_path(folder, new_name, new_path) ||
        rename(path, new_path) != 0)
        return result_of_errno();
    return 0;
}

int pawli_file_delete(const char *folder, const char *name)
{
    char path[PATH_MAX];

    if (!join_path(folder, name, path) || (unlink(path) != 0 && errno != ENOENT))
        return result_of_errno();
    return 0;
}
