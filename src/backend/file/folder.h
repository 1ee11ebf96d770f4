/* The files of a file store. The folder may have other files too, so each name begins with "pawl-".
 *
 *     00 to ff  The buckets. Each has the entries of the locks whose names hash to it.
 *     state     The boot that wrote the buckets, and the bounds of revisions. Only it is flushed.
 *     clients   Empty. Every open client has a shared lock on it.
 *
 * A file is read and written only under its exclusive lock, which a process keeps for one
 * operation. No function waits for a lock: it returns PAWL_EBUSY, and changes nothing. After that
 * result or any error, folder->detail explains it, and no entry has changed. */
#ifndef PAWLI_BACKEND_FILE_FOLDER_H
#define PAWLI_BACKEND_FILE_FOLDER_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "core/result.h"
#include "platform/folder.h"
#include "util/buf.h"

#define PAWLI_N_BUCKETS 256
#define PAWLI_BUCKET_NAME_SIZE (sizeof "pawl-00")

struct pawli_folder {
    const char *path;
    char detail[PAWLI_DETAIL_LEN];
    bool is_private; /* to a container; known after a successful check */

    /* Private. */
    struct pawli_file clients; /* PAWLI_NO_FILE until the client has joined */
    struct pawli_boot boot;
    int64_t ceiling; /* revisions up to this one are known to be reserved on disk */
};

/* One entry. The strings belong to the bucket or, until it is saved, to the caller. */
struct pawli_item {
    int64_t created;
    int64_t version;
    int64_t expires_ns; /* on the machine's boot clock, like pawli_bucket.now_ns */
    const char *name;
    const char *key;
    const char *value;
};

/* A bucket's contents in memory. */
struct pawli_bucket {
    int64_t now_ns;           /* when it was locked */
    int64_t written_ns;       /* when it last changed */
    int64_t revision;         /* of the last write. Raising it makes the bucket need a save. */
    struct pawli_item *items; /* those that have not expired, in creation order */
    size_t n_items;

    /* Private. */
    char name[PAWLI_BUCKET_NAME_SIZE];
    struct pawli_file file;
    int64_t saved_revision, body_offset, body_len;
    struct pawli_buf body;
};

/* `path` is borrowed. */
void pawli_folder_init(struct pawli_folder *folder, const char *path);
void pawli_folder_destroy(struct pawli_folder *folder);
/* Joins the folder if it is in use. Otherwise checks that it could be used, and creates nothing. */
int pawli_folder_check(struct pawli_folder *folder);
/* Creates and checks the folder, and discards the entries of an earlier boot. The other functions
 * do this first if it has not succeeded yet, unless they only find a bucket missing. */
int pawli_folder_join(struct pawli_folder *folder);
/* Makes the revisions of buckets that do not exist yet greater than `floor`. */
int pawli_folder_raise_floor(struct pawli_folder *folder, int64_t floor);

/* Locks and reads a bucket, with room for `n_new` more items. If n_new is 0, a missing bucket is
 * empty and stays missing. Call pawli_bucket_finish() and pawli_bucket_destroy() in every case. */
int pawli_bucket_begin(struct pawli_folder *folder, unsigned index, size_t n_new,
                       struct pawli_bucket *ret_bucket);
/* Saves the bucket if `result` is 0 and it has changed, and unlocks it. The items stay readable.
 * Returns `result` or an error. */
int pawli_bucket_finish(struct pawli_folder *folder, struct pawli_bucket *bucket, int result);
void pawli_bucket_destroy(struct pawli_bucket *bucket);

#endif
