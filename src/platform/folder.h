/* What the file store needs from the operating system: a folder whose files several processes lock,
 * read and write, and the identity of the current boot. Paths are UTF-8. No function waits for
 * another process.
 *
 * Unless noted otherwise, a function that returns int returns 0 or an error, whose cause is in
 * pawli_last_error(). PAWL_EBUSY means that another process is using the file at the moment, and
 * PAWL_EURL that the path cannot be a folder. The other errors are PAWL_ENOPERM, PAWL_EREADONLY,
 * PAWL_ENOSPACE, PAWL_ENOMEM and PAWL_ESYSTEM. */
#ifndef PAWLI_PLATFORM_FOLDER_H
#define PAWLI_PLATFORM_FOLDER_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* ---- The machine ---- */

struct pawli_boot {
    char id[40]; /* identifies the current boot of the machine; padded with NULs */
    /* How far this process's pawli_boot_ns() is ahead of the machine's own boot clock. It is 0
     * except in a Linux time namespace. Subtracting it gives times that all processes can
     * compare. */
    int64_t clock_offset_ns;
};

#define PAWLI_BOOT_ID_FILE "/proc/sys/kernel/random/boot_id"
/* Returns 0 or PAWL_ESYSTEM. On Linux, returns PAWL_ENOPERM if PAWLI_BOOT_ID_FILE is hidden. */
int pawli_boot_identify(struct pawli_boot *ret_boot);

/* ---- Folders ---- */

/* Returns the absolute file path within @path, the path of a file:// URL. On Windows, "/C:/locks"
 * gives "C:/locks", and a path without a drive gives NULL. Other systems return @path itself. */
const char *pawli_path_in_url(const char *path);

/* Creates the folder and its missing parents, accessible only to this user. The permissions of an
 * existing folder are not changed. */
int pawli_folder_create(const char *path);
/* Checks whether this user may create files in the folder, as far as the system can tell without
 * trying. Returns 0 if so, PAWLI_FILE_MISSING if the folder does not exist, or an error. */
int pawli_folder_check_writable(const char *path);
/* Returns PAWL_ENOSPACE if the folder's disk has less than @n_bytes left for this user, or no room
 * for another file. */
int pawli_folder_check_space(const char *path, uint64_t n_bytes);
/* Returns a number that changes when this process gets another root folder, as with chroot(). */
uint64_t pawli_root_id(void);

/* For messages: the documented way to let several users share a folder. */
#ifdef _WIN32
#define PAWLI_SHARED_FOLDER_COMMAND "icacls FOLDER /grant GROUP:(OI)(CI)M"
#else
#define PAWLI_SHARED_FOLDER_COMMAND "install -d -m 2770 -g GROUP FOLDER"
#endif

#define PAWLI_FOLDER_PRIVATE 1
/* Checks that the folder is on a local file system, and returns 0 if so. Returns PAWL_ENOTSUP if
 * other machines may share the file system, as with NFS. Returns PAWLI_FOLDER_PRIVATE if the folder
 * seems to be on a container's own file system, whose locks other containers would not see. */
int pawli_folder_check_local(const char *path);

/* ---- Files ---- */

#define PAWLI_NO_FILE ((struct pawli_file){ -1 })
#define PAWLI_FILE_MISSING 1

struct pawli_file {
    intptr_t handle;
};

/* Opens a file for reading and writing, without following a symbolic link. If the file does not
 * exist and @create is false, returns PAWLI_FILE_MISSING. A new file is accessible to the users who
 * may write to the folder, and to nobody else. On Windows, it inherits the folder's permissions. A
 * forked child closes the file, so that the file's lock ends with the process that took it. */
int pawli_file_open(const char *folder, const char *name, bool create, struct pawli_file *ret_file);
/* Closes the file. That also releases its lock, but only once a child that is just being started
 * has closed its copy. Does nothing if *@file is PAWLI_NO_FILE. */
void pawli_file_close(struct pawli_file *file);
/* Returns whether the files that are open now may stay open without harm to the application. */
bool pawli_files_may_stay_open(void);
/* Returns 0 if @name in @folder is this open file, PAWLI_FILE_MISSING if it is another file or
 * none, or an error if the path cannot be looked up. Needs no free descriptor. */
int pawli_file_check_path(struct pawli_file file, const char *folder, const char *name);
/* Returns whether the open file has been deleted. Needs no access to its folder. */
bool pawli_file_is_deleted(struct pawli_file file);

/* Takes an advisory lock on the file, or returns PAWL_EBUSY without waiting. The lock belongs to
 * this open file, so it also conflicts with locks through other handles in the same process. */
int pawli_file_lock(struct pawli_file file, bool exclusive);
void pawli_file_unlock(struct pawli_file file);

/* Reads @len bytes at @offset. *@ret_len is less than @len only if the file ends first. */
int pawli_file_read(struct pawli_file file, int64_t offset, void *ret_data, size_t len,
                    size_t *ret_len);
int pawli_file_write(struct pawli_file file, int64_t offset, const void *data, size_t len);
/* Flushes the file to the disk, and returns once its contents would survive a power failure. */
int pawli_file_flush(struct pawli_file file);
/* Returns when the file or its attributes last changed, in the system's own unit; 0 on an error. */
int64_t pawli_file_changed_at(struct pawli_file file);

/* Renames a file within @folder atomically. The file must be closed. If @new_name exists, POSIX
 * systems replace it, but Windows fails. */
int pawli_file_rename(const char *folder, const char *name, const char *new_name);
/* Deletes a file. Also returns 0 if the file does not exist. */
int pawli_file_delete(const char *folder, const char *name);

#endif
