/* The files in the folder of a file:// store. The folder may also have other files, so each name
 * begins with "pawl-".
 *
 * - pawl-00 to pawl-ff are the buckets. Each has the queue entries of the locks whose names hash to
 *   it.
 * - pawl-state has the id of the boot in which the buckets were written, and the bounds of the
 *   revisions, which serve as fencing tokens. It is the only file that is flushed to disk.
 * - Every open client has a shared file lock on pawl-clients. For each bucket, that file can have a
 *   time until which a holder asks the other clients to leave the bucket alone. In a private folder
 *   the container's host name follows.
 * - pawl-waiter-0, pawl-waiter-1 and so on show which waiters are alive. From its first wait on, a
 *   client keeps the first free one locked, so their number follows that of the running clients.
 * - pawl-origin is empty and never written, so its change time reveals a restore of the folder.
 * - pawl-new is the temporary name of a bucket that is being created.
 *
 * The buckets and pawl-state are written only under their exclusive file lock, which a process
 * keeps for one operation. No function waits for a file lock: it returns PAWL_EBUSY
 * instead. After PAWL_EBUSY or any error, folder->detail has the explanation, and no entry has
 * changed. */
#ifndef PAWLI_BACKEND_FILE_FOLDER_H
#define PAWLI_BACKEND_FILE_FOLDER_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <pawl_admin.h>

#include "core/result.h"
#include "platform/folder.h"
#include "util/buf.h"

#define PAWLI_N_BUCKETS 256
#define PAWLI_BUCKET_NAME_SIZE (sizeof "pawl-00")

/* Identifies a client that has had to wait. All zero if the client is unknown. */
struct pawli_waiter_id {
    uint32_t file_number; /* the N of its file pawl-waiter-N */
    uint32_t tag;         /* the contents of that file; differs from those of its earlier users */
};

struct pawli_folder {
    const char *path;
    char detail[PAWLI_DETAIL_LEN];
    /* The folder is on a container's own file system, so other containers do not see its locks.
     * Valid after pawli_folder_check() has succeeded. */
    bool is_private;
    /* Becomes true if the folder is private, and this client is the first of its container to use
     * it. The caller may reset it. */
    bool is_first_in_container;

    /* Private to folder.c. */
    /* The file pawl-clients, with this client's shared lock. PAWLI_NO_FILE until
     * pawli_folder_join(). */
    struct pawli_file clients;
    struct pawli_file waiter_file; /* this client's pawl-waiter-N, or PAWLI_NO_FILE */
    struct pawli_waiter_id waiter_id;
    struct pawli_boot boot;
    int64_t ceiling;  /* revisions up to this one are reserved on disk, and need no further flush */
    uint64_t root_id; /* the process's root in which the path leads to the folder */
    struct {
        struct pawli_file file; /* open between operations if n_users > 0, or PAWLI_NO_FILE */
        unsigned n_users;
        bool has_priority; /* this client has asked the others to leave the bucket alone */
    } cached[PAWLI_N_BUCKETS];
};

/* What an operation on a bucket does. */
struct pawli_bucket_access {
    /* How many items it may add. If 0, a missing file counts as empty and is not created. */
    size_t n_new;
    bool only_reads;
    /* It only keeps or ends locks, and cannot lead to a grant. It may therefore use a file that is
     * still open, even if this process can no longer check that the file is in the folder. */
    bool grants_nothing;
    /* It renews or releases a held lock, and so goes before the operations of waiters. */
    bool is_urgent;
};

/* One queue entry in a bucket file. The strings belong to the bucket. Those of a new or changed
 * item belong to the caller until the bucket is saved. */
struct pawli_item {
    int64_t created;
    int64_t version;
    int64_t expires_ns;  /* on the machine's boot clock, like pawli_bucket.now_ns */
    int32_t mode, limit; /* as in `value`, so that finding the holders needs no parsing */
    /* The client that waits or has waited with this entry. Unknown if the entry never had to wait,
     * or if several clients have written it. */
    struct pawli_waiter_id waiter;
    const char *name;
    const char *key;
    const char *value;
};

/* The contents of one bucket file in memory: the entries of all locks whose names hash to it. */
struct pawli_bucket {
    int64_t now_ns;     /* when this process locked the file; entries expire against it */
    int64_t written_ns; /* when the file was last written */
    /* The revision of the last write. pawli_bucket_finish() saves the bucket only if this has
     * changed. */
    int64_t revision;
    struct pawli_item *items; /* the entries that have not expired, in creation order */
    size_t n_items;
    bool is_out_of_reach; /* the file is still open, but may no longer be in the folder */

    /* Private to folder.c. */
    char name[PAWLI_BUCKET_NAME_SIZE];
    unsigned index;
    struct pawli_bucket_access access;
    struct pawli_file file;
    bool is_locked;
    size_t n_expired;
    int64_t saved_revision, body_offset, body_len;
    struct pawli_buf body;
};

/* Initializes the struct without I/O. `path` is not copied, and must outlive `folder`. */
void pawli_folder_init(struct pawli_folder *folder, const char *path);
void pawli_folder_destroy(struct pawli_folder *folder);
/* Checks that the folder is usable. If it already has pawl's state file, registers this client as
 * pawli_folder_join() does. Otherwise it creates nothing. */
int pawli_folder_check(struct pawli_folder *folder);
/* Finds out whether the folder exists, and whether pawl has used it. Creates nothing. */
int pawli_folder_find_traces(struct pawli_folder *folder, enum pawl_traces *ret_traces);
/* Checks that new files can be written to the folder, without creating any. */
int pawli_folder_check_room(struct pawli_folder *folder);
/* Registers this client in the folder. Creates and checks the folder, and discards the entries from
 * before a reboot. pawli_bucket_begin() calls this itself, unless the bucket file is missing and is
 * not to be created. */
int pawli_folder_join(struct pawli_folder *folder);
/* Returns a time that changes when the folder's files are replaced by a copy, or 0 if it is
 * unknown. It is the change time of pawl-origin, which the first call creates. */
int64_t pawli_folder_created_at(const struct pawli_folder *folder);
/* Makes the revisions, and so the fencing tokens, of all buckets that are created later greater
 * than `floor`. */
int pawli_folder_raise_floor(struct pawli_folder *folder, int64_t floor);

/* Returns the id by which other clients can check that this one is alive, until
 * pawli_folder_destroy(). After an error it returns the unknown id, which always counts as alive.
 */
struct pawli_waiter_id pawli_folder_register_waiter(struct pawli_folder *folder);
/* Returns whether `id` is what pawli_folder_register_waiter() has last returned. */
bool pawli_folder_is_own_waiter(const struct pawli_folder *folder, struct pawli_waiter_id id);
/* Returns whether the client with this id has exited; false if that is unknown. The result can be
 * wrong after somebody has deleted the client's file, so it must never end a held lock. */
bool pawli_folder_waiter_is_gone(const struct pawli_folder *folder, struct pawli_waiter_id id);

/* Counts the locks that this client uses in a bucket. While there are any, the file stays open, so
 * that they can be renewed and released even if the process can no longer open files. */
void pawli_bucket_set_in_use(struct pawli_folder *folder, unsigned index, bool is_in_use);
/* Reads a bucket file. Unless access.only_reads is set, the file is then locked. Call
 * pawli_bucket_finish() and pawli_bucket_destroy() even after an error. */
int pawli_bucket_begin(struct pawli_folder *folder, unsigned index,
                       struct pawli_bucket_access access, struct pawli_bucket *ret_bucket);
/* Saves the bucket if `result` is 0 and it has changed, and unlocks it. The items stay readable.
 * Returns `result` or an error. */
int pawli_bucket_finish(struct pawli_folder *folder, struct pawli_bucket *bucket, int result);
void pawli_bucket_destroy(struct pawli_bucket *bucket);

#endif
