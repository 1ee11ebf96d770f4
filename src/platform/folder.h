/* What the file store needs from the operating system: a folder whose files several processes lock,
 * read and write, and the identity of the current boot.
 *
 * Paths are UTF-8. A function that returns int returns 0 or one of these, with the cause in
 * pawli_last_error(): PAWL_ENOPERM, PAWL_EREADONLY, PAWL_ENOSPACE, PAWL_ENOMEM, PAWL_ESYSTEM,
 * PAWL_EURL if the path cannot be a folder, and PAWL_EBUSY if another process is in the way for
 * now. None of them waits for another process. */
#ifndef PAWLI_PLATFORM_FOLDER_H
#define PAWLI_PLATFORM_FOLDER_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* ---- The machine ---- */

struct pawli_boot {
    char id[40]; /* changes with every boot; padded with NULs */
    /* How far pawli_boot_ns() is ahead of the machine's clock, as in a time namespace. */
    int64_t clock_offset_ns;
};

int pawli_boot_identify(struct pawli_boot *ret_boot);

/* ---- Folders ---- */

/* Returns the part of a file URL's @path, which starts with '/', that is this system's absolute
 * path. Returns NULL if there is none, as on Windows without a drive. */
const char *pawli_path_in_url(const char *path);

/* Creates the folder and its missing parents, for this user only. An existing one is unchanged. */
int pawli_folder_create(const char *path);
/* Tests whether this user may create files in the folder, as far as the system can tell without
 * trying. May return PAWLI_FILE_MISSING. */
int pawli_folder_check_writable(const char *path);

#define PAWLI_FOLDER_PRIVATE 1
/* Also returns PAWL_ENOTSUP, unless only this kernel can be using the folder's file system, and
 * PAWLI_FOLDER_PRIVATE if that seems to be a container's own. */
int pawli_folder_check_local(const char *path);

/* ---- Files ---- */

#define PAWLI_NO_FILE ((struct pawli_file){ -1 })
#define PAWLI_FILE_MISSING 1

struct pawli_file {
    intptr_t handle;
};

/* Opens a file for reading and writing, and does not follow a symbolic link. Without @create, it
 * may return PAWLI_FILE_MISSING. Whoever may write to the folder may use a new file. */
int pawli_file_open(const char *folder, const char *name, bool create, struct pawli_file *ret_file);
/* Does nothing with PAWLI_NO_FILE. Ends the file's lock, unless a forked child still shares it. */
void pawli_file_close(struct pawli_file *file);

/* Takes an advisory lock, which excludes every other open file, also in this process. */
int pawli_file_lock(struct pawli_file file, bool exclusive);
void pawli_file_unlock(struct pawli_file file);

/* Reads fewer than @len bytes only at the end of the file. */
int pawli_file_read(struct pawli_file file, int64_t offset, void *ret_data, size_t len,
                    size_t *ret_len);
int pawli_file_write(struct pawli_file file, int64_t offset, const void *data, size_t len);
/* Returns when the file's contents would survive a power failure. */
int pawli_file_flush(struct pawli_file file);

/* Atomic. The file must be closed. */
int pawli_file_rename(const char *folder, const char *name, const char *new_name);
/* A missing file is no error. */
int pawli_file_delete(const char *folder, const char *name);

#endif
