/* Reads and writes the files that folder.h describes. They never leave the machine, so numbers are
 * stored in the native byte order.
 *
 * A bucket file has a header and a body. A save writes the new body beside the old one, and then
 * replaces the header with one small write. A process that is killed at any point therefore leaves
 * a valid bucket. For the same reason a reader needs no file lock: if the body has the checksum
 * that the header names, the two form a bucket that was saved.
 *
 * Buckets are not flushed to disk, because a reboot ends all locks. But fencing tokens must keep
 * increasing after a reboot, even if the clock is then behind. The state file therefore reserves a
 * range of revisions in advance, and is flushed for each reservation. */
#include "backend/file/folder.h"

#include <inttypes.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <pawl.h>
#include <pawl_admin.h>

#include "platform/folder.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "util/buf.h"
#include "util/map.h"

#define FORMAT "pawl/2\n"
#define STATE "pawl-state"
#define CLIENTS "pawl-clients"
#define ORIGIN "pawl-origin"
#define NEW_BUCKET "pawl-new"
/* How many revisions one flush of the state file reserves. Revisions follow the wall clock in
 * microseconds, so this means one flush in ten minutes. */
#define RESERVED_REVISIONS INT64_C(600000000)
/* How long the other clients leave a bucket alone after a holder has found it locked. */
#define YIELD_NS (1000 * PAWLI_NS_PER_MS)
/* A locked bucket that was written within this time is in heavy use, and not stuck. */
#define PROGRESS_NS (1000 * PAWLI_NS_PER_MS)
/* Free space that is enough for the first lock in a new folder. */
#define ROOM_BYTES (16 * 1024)
#define BODY_MAX (INT64_C(1) << 30)
/* In a file, a struct pawli_item is stored as its numbers, which have this size, followed by
 * its three strings with their NULs. */
#define ITEM_NUMBERS_SIZE offsetof(struct pawli_item, name)

/* The first bytes of the state file and of each bucket file. They reveal damage or another format
 * version. */
struct seal {
    char format[8];
    uint64_t checksum; /* covers the rest of the struct that begins with this seal */
};

struct state {
    struct seal seal;
    char boot_id[sizeof((struct pawli_boot *)NULL)->id];
    int64_t floor;   /* the revision at which a new bucket file starts */
    int64_t ceiling; /* the highest reserved revision; after a reboot, tokens continue above it */
    /* The highest `ceiling` that is known to be on disk. Only revisions up to it may be used. */
    int64_t flushed;
};

struct header {
    struct seal seal;
    int64_t revision;
    int64_t written_ns;
    int64_t body_offset;
    int64_t body_len;
    uint64_t body_checksum;
};

/* ---- Errors and checksums ---- */

/* Returns `rc`, the result of a file operation. If it is an error, first describes it in
 * folder->detail. */
static int explain_result(struct pawli_folder *folder, const char *action, const char *name, int rc)
{
    char reason[PAWLI_ERROR_TEXT_LEN];

    if (rc == PAWL_EBUSY)
        (void)snprintf(folder->detail, sizeof folder->detail,
                       "another process keeps %.140s/%s locked; it may be stopped, as at a "
                       "breakpoint: resume or end it",
                       folder->path, name);
    else if (rc == PAWL_EREADONLY)
        (void)snprintf(folder->detail, sizeof folder->detail,
                       "cannot %s %.100s/%s: Read-only file system; mount the folder writable, or "
                       "add it to ReadWritePaths= in the systemd unit",
                       action, folder->path, name);
    else if (rc == PAWL_ENOPERM)
        (void)snprintf(
            folder->detail, sizeof folder->detail,
            "cannot %s %.100s/%s: %.40s; for several users, set up a new folder with: " PAWLI_SHARED_FOLDER_COMMAND,
            action, folder->path, name, pawli_error_text(pawli_last_error(), reason));
    else if (rc < 0)
        (void)snprintf(folder->detail, sizeof folder->detail, "cannot %s %.140s/%s: %.80s", action,
                       folder->path, name, pawli_error_text(pawli_last_error(), reason));
    return rc;
}

/* Reports a damaged file as an error. Treating the file as empty could grant locks that are still
 * held. */
static int fail_damaged(struct pawli_folder *folder, const char *name)
{
    (void)snprintf(folder->detail, sizeof folder->detail,
                   "%.120s/%s is damaged or is not from this version of pawl; stop the programs "
                   "that use this folder, and then delete the file",
                   folder->path, name);
    return PAWL_EVERSION;
}

static int fail_out_of_memory(struct pawli_folder *folder)
{
    (void)snprintf(folder->detail, sizeof folder->detail, "out of memory");
    return PAWL_ENOMEM;
}

/* Returns a checksum that detects damage. It takes eight bytes at a time for speed, because it runs
 * over a whole bucket while the file is locked. */
static uint64_t checksum(const void *data, size_t len)
{
    const char *at = data;
    uint64_t sum = PAWLI_HASH_START, word;

    for (; len >= sizeof word; at += sizeof word, len -= sizeof word) {
        memcpy(&word, at, sizeof word);
        sum = (sum ^ word) * UINT64_C(0x9e3779b97f4a7c15);
        sum ^= sum >> 32;
    }
    return pawli_hash(sum, at, len);
}

/* Computes the format tag and checksum for the struct that begins with `seal` and has `size`
 * bytes. */
static struct seal seal_for(const struct seal *seal, size_t size)
{
    return (struct seal){ FORMAT, checksum(seal + 1, size - sizeof *seal) };
}

static int write_sealed(struct pawli_folder *folder, struct pawli_file file, const char *name,
                        struct seal *seal, size_t size)
{
    *seal = seal_for(seal, size);
    return explain_result(folder, "write", name, pawli_file_write(file, 0, seal, size));
}

/* Reads the struct of `size` bytes at the start of a file, and verifies its format and checksum.
 * Returns 0, an error, or PAWLI_FILE_MISSING if the file is empty. */
static int read_sealed(struct pawli_folder *folder, struct pawli_file file, const char *name,
                       struct seal *ret_seal, size_t size)
{
    size_t len = 0;
    int rc = explain_result(folder, "read", name, pawli_file_read(file, 0, ret_seal, size, &len));
    struct seal expected;

    if (rc < 0 || len == 0)
        return rc < 0 ? rc : PAWLI_FILE_MISSING;
    expected = seal_for(ret_seal, size);
    if (len < size || memcmp(ret_seal, &expected, sizeof expected) != 0)
        return fail_damaged(folder, name);
    return 0;
}

static bool is_open(struct pawli_file file)
{
    return file.handle != PAWLI_NO_FILE.handle;
}

/* Unlocks the file explicitly before closing it. A child that is being started shares the
 * descriptor, and would keep the file locked after a mere close. */
static void unlock_and_close(struct pawli_file *file)
{
    if (is_open(*file))
        pawli_file_unlock(*file);
    pawli_file_close(file);
}

static int open_and_lock(struct pawli_folder *folder, const char *name, bool create,
                         struct pawli_file *ret_file)
{
    int rc =
        explain_result(folder, "open", name, pawli_file_open(folder->path, name, create, ret_file));

    return rc != 0 ? rc : explain_result(folder, "lock", name, pawli_file_lock(*ret_file, true));
}

/* Checks whether a file exists in the folder. Returns 0, PAWLI_FILE_MISSING or an error. */
static int find_file(struct pawli_folder *folder, const char *name)
{
    struct pawli_file file = PAWLI_NO_FILE;
    int rc =
        explain_result(folder, "open", name, pawli_file_open(folder->path, name, false, &file));

    pawli_file_close(&file);
    return rc;
}

static void name_bucket(unsigned index, char ret_name[PAWLI_BUCKET_NAME_SIZE])
{
    (void)snprintf(ret_name, PAWLI_BUCKET_NAME_SIZE, "pawl-%02x", index % PAWLI_N_BUCKETS);
}

/* Writes a bucket file without entries. It takes no file lock, so no other client may be using the
 * file. Returns PAWLI_FILE_MISSING if the file does not exist and `create` is false. */
static int write_empty_bucket(struct pawli_folder *folder, const char *name, bool create,
                              int64_t revision)
{
    struct header header = { .revision = revision,
                             .body_offset = sizeof header,
                             .body_checksum = checksum("", 0) };
    struct pawli_file file = PAWLI_NO_FILE;
    int rc =
        explain_result(folder, "open", name, pawli_file_open(folder->path, name, create, &file));

    if (rc == 0)
        rc = write_sealed(folder, file, name, &header.seal, sizeof header);
    pawli_file_close(&file);
    return rc;
}

static bool has_joined(const struct pawli_folder *folder)
{
    return is_open(folder->clients);
}

/* Fails if the path no longer leads to this client's folder because the process has changed its
 * root. The folder then looks deleted, but a new one would not exclude the other clients. */
static int check_root(struct pawli_folder *folder)
{
    uint64_t root_id = pawli_root_id();

    if (!has_joined(folder) || root_id == folder->root_id ||
        pawli_file_check_path(folder->clients, folder->path, CLIENTS) == 0) {
        folder->root_id = root_id;
        return 0;
    }
    (void)snprintf(folder->detail, sizeof folder->detail,
                   "%.120s is out of reach since this process has changed its root; mount the "
                   "folder at the same path in the new root",
                   folder->path);
    return PAWL_ENOPERM;
}

/* ---- The state file ---- */

struct locked_state {
    struct pawli_file file;
    struct state state;
};

static int write_state(struct pawli_folder *folder, struct locked_state *locked)
{
    return write_sealed(folder, locked->file, STATE, &locked->state.seal, sizeof locked->state);
}

/* Empties all bucket files after a reboot. Their expiry times refer to a clock that has restarted,
 * and they may lack their last writes. They are not deleted, because in a folder with mode 1777
 * only a file's owner may delete it. */
static int discard_earlier_boot(struct pawli_folder *folder, struct locked_state *locked)
{
    locked->state.floor = locked->state.ceiling;
    for (unsigned i = 0; i < PAWLI_N_BUCKETS; i++) {
        char name[PAWLI_BUCKET_NAME_SIZE];
        int rc;

        name_bucket(i, name);
        rc = write_empty_bucket(folder, name, false, locked->state.floor);
        if (rc < 0)
            return rc;
    }
    memcpy(locked->state.boot_id, folder->boot.id, sizeof folder->boot.id);
    return write_state(folder, locked);
}

/* Records this container as the user of a private folder. An image can contain a folder that was
 * used during its build, so the files alone do not show that this container has used it. */
static void record_container(struct pawli_folder *folder)
{
    const int64_t offset = PAWLI_N_BUCKETS * sizeof(int64_t);
    struct pawli_process process;
    char host[sizeof process.host];
    size_t len = 0;

    pawli_process_identify(&process);
    if (pawli_file_read(folder->clients, offset, host, sizeof host, &len) == 0 &&
        len == sizeof host && strncmp(host, process.host, sizeof host) == 0)
        return;
    (void)pawli_file_write(folder->clients, offset, process.host, sizeof host);
    folder->is_first_in_container = true;
}

/* Takes this client's shared lock on pawl-clients. If the boot id has changed, it first discards
 * the old locks, but only if no other client has that file locked. Some containers have a boot id
 * of their own, and must not discard the locks of running processes. No file lock survives a
 * reboot, so another client's file lock proves that the entries are from this boot. */
static int register_client(struct pawli_folder *folder, struct locked_state *locked)
{
    struct pawli_file clients = PAWLI_NO_FILE;
    int rc = open_and_lock(folder, CLIENTS, true, &clients);

    if (rc == 0) {
        if (memcmp(locked->state.boot_id, folder->boot.id, sizeof folder->boot.id) != 0)
            rc = discard_earlier_boot(folder, locked);
        pawli_file_unlock(clients);
    } else if (rc == PAWL_EBUSY && clients.handle != PAWLI_NO_FILE.handle) {
        rc = 0;
    }
    if (rc == 0)
        rc = explain_result(folder, "lock", CLIENTS, pawli_file_lock(clients, false));
    if (rc < 0) {
        pawli_file_close(&clients);
        return rc;
    }
    pawli_file_close(&folder->clients);
    folder->clients = clients;
    if (folder->is_private)
        record_container(folder);
    return 0;
}

static int check_file_system(struct pawli_folder *folder, const char *path)
{
    int rc = explain_result(folder, "examine", "", pawli_folder_check_local(path));

    folder->is_private = rc == PAWLI_FOLDER_PRIVATE;
    if (rc == PAWL_ENOTSUP)
        (void)snprintf(folder->detail, sizeof folder->detail,
                       "%.120s must be on a local disk: network file systems and folders that are "
                       "shared with a virtual machine cannot hold locks safely",
                       folder->path);
    return MIN(rc, 0);
}

/* Reads the boot id. Without it, a reboot would go unnoticed, and fencing tokens could then
 * repeat. */
static int identify_boot(struct pawli_folder *folder)
{
    int rc = explain_result(folder, "read the boot id for", "", pawli_boot_identify(&folder->boot));

    if (rc == PAWL_ENOPERM)
        (void)snprintf(folder->detail, sizeof folder->detail,
                       "cannot read " PAWLI_BOOT_ID_FILE ", which the file store needs to detect a "
                       "reboot; mount all of /proc, or set ProcSubset=all in the systemd unit");
    return rc;
}

/* Checks that the folder is writable and on a local disk, and that `n_bytes` are free unless that
 * is 0. Creates nothing: if the folder is missing, checks its nearest existing parent. */
static int check_location(struct pawli_folder *folder, uint64_t n_bytes)
{
    char *path = strdup(folder->path);
    int rc, local_rc;

    if (path == NULL)
        return fail_out_of_memory(folder);
    rc = pawli_folder_check_writable(path);
    for (size_t len = strlen(path) - 1; rc == PAWLI_FILE_MISSING && len > 0; len--) {
        path[len] = '\0';
        if (path[len - 1] == '/' || path[len - 1] == '\\')
            rc = pawli_folder_check_writable(path);
    }
    if (rc == 0 && n_bytes > 0)
        rc = pawli_folder_check_space(path, n_bytes);
    rc = explain_result(folder, "create files in", "", rc == PAWLI_FILE_MISSING ? PAWL_EURL : rc);
    local_rc = check_file_system(folder, path);
    free(path);
    return local_rc < 0 ? local_rc : rc;
}

static int prepare_folder(struct pawli_folder *folder)
{
    int rc = check_root(folder);

    if (rc == 0)
        rc = explain_result(folder, "create", "", pawli_folder_create(folder->path));
    if (rc == 0)
        rc = check_file_system(folder, folder->path);
    if (rc == 0)
        rc = identify_boot(folder);
    return rc;
}

/* Locks and reads the state file. Each call also creates the folder and registers this client,
 * because the folder may have been deleted since the last call. The caller must pass
 * ret_locked->file to unlock_and_close(), even after an error. */
static int lock_state(struct pawli_folder *folder, struct locked_state *ret_locked)
{
    struct state *state = &ret_locked->state;
    int rc = prepare_folder(folder);

    *ret_locked = (struct locked_state){ .file = PAWLI_NO_FILE };
    if (rc == 0)
        rc = open_and_lock(folder, STATE, true, &ret_locked->file);
    if (rc == 0)
        rc = read_sealed(folder, ret_locked->file, STATE, &state->seal, sizeof *state);
    if (rc == PAWLI_FILE_MISSING) {
        memcpy(state->boot_id, folder->boot.id, sizeof state->boot_id);
        rc = write_state(folder, ret_locked);
    }
    if (rc < 0)
        return rc;
    folder->ceiling = state->flushed;
    return register_client(folder, ret_locked);
}

/* Writes the state file and flushes it to disk. A process can die between the write and the flush,
 * and other processes must then not use the newly reserved revisions. A second write therefore
 * records that the flush has completed. */
static int flush_state(struct pawli_folder *folder, struct locked_state *locked)
{
    int rc = write_state(folder, locked);

    if (rc == 0)
        rc = explain_result(folder, "flush", STATE, pawli_file_flush(locked->file));
    if (rc < 0)
        return rc;
    folder->ceiling = locked->state.flushed = locked->state.ceiling;
    return write_state(folder, locked);
}

/* Makes sure that `revision` is reserved on disk, so that tokens after a reboot are higher. Also
 * raises the revision at which new bucket files start to at least `floor`. */
static int reserve_revisions(struct pawli_folder *folder, int64_t revision, int64_t floor)
{
    struct locked_state locked;
    int rc = lock_state(folder, &locked);

    if (rc == 0 && (revision > locked.state.flushed || floor > locked.state.floor)) {
        locked.state.floor = MAX(locked.state.floor, floor);
        locked.state.ceiling = MAX(locked.state.ceiling, revision + RESERVED_REVISIONS);
        rc = flush_state(folder, &locked);
    }
    unlock_and_close(&locked.file);
    return rc;
}

void pawli_folder_init(struct pawli_folder *folder, const char *path)
{
    *folder = (struct pawli_folder){ .path = path,
                                     .clients = PAWLI_NO_FILE,
                                     .waiter_file = PAWLI_NO_FILE };
    for (unsigned i = 0; i < PAWLI_N_BUCKETS; i++)
        folder->cached[i].file = PAWLI_NO_FILE;
}

void pawli_folder_destroy(struct pawli_folder *folder)
{
    for (unsigned i = 0; i < PAWLI_N_BUCKETS; i++)
        pawli_file_close(&folder->cached[i].file);
    pawli_file_close(&folder->waiter_file);
    pawli_file_close(&folder->clients);
}

int pawli_folder_check(struct pawli_folder *folder)
{
    int rc = find_file(folder, STATE);

    if (rc == PAWLI_FILE_MISSING) {
        rc = check_location(folder, 0);
        return rc < 0 ? rc : identify_boot(folder);
    }
    return rc < 0 ? rc : reserve_revisions(folder, 0, 0);
}

int pawli_folder_find_traces(struct pawli_folder *folder, enum pawl_traces *ret_traces)
{
    int rc = find_file(folder, STATE);

    if (rc == 0)
        *ret_traces = PAWL_TRACES_FOUND;
    else if (pawli_folder_check_writable(folder->path) == PAWLI_FILE_MISSING)
        *ret_traces = PAWL_TRACES_NO_FOLDER;
    else
        *ret_traces = PAWL_TRACES_NONE;
    return MIN(rc, 0);
}

int pawli_folder_check_room(struct pawli_folder *folder)
{
    return check_location(folder, ROOM_BYTES);
}

int pawli_folder_join(struct pawli_folder *folder)
{
    return has_joined(folder) ? 0 : reserve_revisions(folder, 0, 0);
}

int64_t pawli_folder_created_at(const struct pawli_folder *folder)
{
    struct pawli_file origin;
    int64_t changed_at;

    if (pawli_file_open(folder->path, ORIGIN, true, &origin) != 0)
        return 0;
    changed_at = pawli_file_changed_at(origin);
    pawli_file_close(&origin);
    return changed_at;
}

int pawli_folder_raise_floor(struct pawli_folder *folder, int64_t floor)
{
    return reserve_revisions(folder, floor, floor);
}

/* ---- Waiting clients ---- */

enum liveness { UNKNOWN, ALIVE, GONE };

static int open_waiter_file(const struct pawli_folder *folder, uint32_t number, bool create,
                            struct pawli_file *ret_file)
{
    char name[sizeof "pawl-waiter-4294967295"];

    (void)snprintf(name, sizeof name, "pawl-waiter-%" PRIu32, number);
    return pawli_file_open(folder->path, name, create, ret_file);
}

/* A client is gone if nobody has its file locked, or if another client has reused the file. The
 * lock is shared, so that two such checks do not see each other. */
static enum liveness check_liveness(const struct pawli_folder *folder, struct pawli_waiter_id id)
{
    struct pawli_file file = PAWLI_NO_FILE;
    enum liveness liveness = UNKNOWN;
    uint32_t tag;
    size_t len = 0;
    int rc;

    if (id.tag == 0 || open_waiter_file(folder, id.file_number, false, &file) != 0)
        return UNKNOWN;
    rc = pawli_file_lock(file, false);
    if (rc == 0) {
        liveness = GONE;
        pawli_file_unlock(file);
    } else if (rc == PAWL_EBUSY && pawli_file_read(file, 0, &tag, sizeof tag, &len) == 0 &&
               len == sizeof tag) {
        liveness = tag == id.tag ? ALIVE : GONE;
    }
    pawli_file_close(&file);
    return liveness;
}

static int claim_waiter_file(struct pawli_folder *folder, struct pawli_waiter_id id)
{
    int rc = open_waiter_file(folder, id.file_number, true, &folder->waiter_file);

    if (rc == 0)
        rc = pawli_file_lock(folder->waiter_file, true);
    if (rc == 0)
        rc = pawli_file_write(folder->waiter_file, 0, &id.tag, sizeof id.tag);
    if (rc != 0)
        pawli_file_close(&folder->waiter_file);
    return rc;
}

struct pawli_waiter_id pawli_folder_register_waiter(struct pawli_folder *folder)
{
    struct pawli_waiter_id id = { 0 };
    int rc;

    /* If somebody has deleted this client's file, another client may have created it again. This
     * client would then look dead, and would be skipped at every handoff. */
    if (check_liveness(folder, folder->waiter_id) == ALIVE)
        return folder->waiter_id;
    pawli_file_close(&folder->waiter_file);
    id.tag = (uint32_t)(pawli_boot_ns() / PAWLI_NS_PER_US % UINT32_MAX) + 1;
    /* The caller has a bucket locked, so in a crowd do not try every file. The steps grow, and
     * differ between clients. */
    while ((rc = claim_waiter_file(folder, id)) == PAWL_EBUSY)
        id.file_number += 1 + id.tag % (id.file_number / 8 + 1);
    folder->waiter_id = rc == 0 ? id : (struct pawli_waiter_id){ 0 };
    return folder->waiter_id;
}

bool pawli_folder_is_own_waiter(const struct pawli_folder *folder, struct pawli_waiter_id id)
{
    return id.file_number == folder->waiter_id.file_number && id.tag == folder->waiter_id.tag;
}

bool pawli_folder_waiter_is_gone(const struct pawli_folder *folder, struct pawli_waiter_id id)
{
    return !pawli_folder_is_own_waiter(folder, id) && check_liveness(folder, id) == GONE;
}

/* ---- Buckets ---- */

/* Creates a bucket file under a temporary name, and renames it once it has a header. An empty
 * bucket file is therefore always damaged, and never one that is just being created. */
static int write_new_bucket(struct pawli_folder *folder, const char *name, int64_t revision)
{
    int rc =
        explain_result(folder, "delete", NEW_BUCKET, pawli_file_delete(folder->path, NEW_BUCKET));

    if (rc == 0)
        rc = write_empty_bucket(folder, NEW_BUCKET, true, revision);
    if (rc == 0)
        rc = explain_result(folder, "create", name,
                            pawli_file_rename(folder->path, NEW_BUCKET, name));
    return rc;
}

/* Creates a bucket file if it is missing. The lock on the state file keeps two processes from both
 * creating it. The second would replace the file in which the first has just stored a grant. */
static int create_bucket(struct pawli_folder *folder, const char *name)
{
    struct locked_state locked;
    int rc = lock_state(folder, &locked);

    if (rc == 0)
        rc = find_file(folder, name);
    if (rc == PAWLI_FILE_MISSING)
        rc = write_new_bucket(folder, name, locked.state.floor);
    unlock_and_close(&locked.file);
    return rc;
}

/* Returns the string at *at and moves past it, or returns NULL if it does not end before `end`. */
static const char *take_string(const char **at, const char *end)
{
    const char *text = *at, *nul = memchr(text, '\0', (size_t)(end - text));

    *at = nul != NULL ? nul + 1 : end;
    return nul != NULL ? text : NULL;
}

/* Parses bucket->body into bucket->items, and skips expired items. Their strings point into the
 * body. Returns false if the body is malformed. */
static bool decode_items(struct pawli_bucket *bucket)
{
    const char *at = pawli_buf_data(&bucket->body), *end = at + pawli_buf_len(&bucket->body);

    bucket->n_items = bucket->n_expired = 0;
    while ((size_t)(end - at) > ITEM_NUMBERS_SIZE) {
        struct pawli_item item;

        memcpy(&item, at, ITEM_NUMBERS_SIZE);
        at += ITEM_NUMBERS_SIZE;
        item.name = take_string(&at, end);
        item.key = take_string(&at, end);
        item.value = take_string(&at, end);
        if (item.value == NULL)
            return false;
        if (item.expires_ns > bucket->now_ns)
            bucket->items[bucket->n_items++] = item;
        else
            bucket->n_expired++;
    }
    return at == end;
}

static bool append_string(struct pawli_buf *body, const char *text)
{
    return pawli_buf_append(body, text, strlen(text) + 1);
}

static bool encode_items(const struct pawli_bucket *bucket, struct pawli_buf *body)
{
    for (size_t i = 0; i < bucket->n_items; i++) {
        const struct pawli_item *item = &bucket->items[i];

        if (!pawli_buf_append(body, item, ITEM_NUMBERS_SIZE) || !append_string(body, item->name) ||
            !append_string(body, item->key) || !append_string(body, item->value))
            return false;
    }
    /* Allocate the buffer even for an empty body, so that it has a valid data pointer. */
    return pawli_buf_reserve(body, 1) != NULL;
}

/* Handles a bucket whose last write seems to be in the future, which means that a reboot has
 * restarted the clock. A reboot goes unnoticed if the state file was deleted, or if the boot id
 * repeats, as under Wine. The entries would then outlive their leases by the earlier uptime.
 * Shifting their expiry, as if the last write had just happened, ends each within one lease. */
static void adopt_restarted_clock(struct pawli_bucket *bucket)
{
    for (size_t i = 0; i < bucket->n_items; i++)
        bucket->items[i].expires_ns -= bucket->written_ns - bucket->now_ns;
    bucket->revision++;
}

/* Returns the time on the clock that all clients of the folder share. */
static int64_t machine_ns(const struct pawli_folder *folder)
{
    return pawli_boot_ns() - folder->boot.clock_offset_ns;
}

static int read_bucket(struct pawli_folder *folder, struct pawli_bucket *bucket)
{
    struct header header = { 0 };
    int rc = read_sealed(folder, bucket->file, bucket->name, &header.seal, sizeof header);
    size_t len = (size_t)header.body_len, n_read = 0;
    char *body;

    if (rc < 0)
        return rc;
    if (rc == PAWLI_FILE_MISSING || header.body_len < 0 || header.body_len > BODY_MAX)
        return fail_damaged(folder, bucket->name);
    /* Read the clock only now. With an earlier time, this process could renew an entry after
     * another process has seen it expire and has taken the lock. */
    bucket->now_ns = machine_ns(folder);
    body = pawli_buf_reserve(&bucket->body, len + 1);
    bucket->items =
        malloc((len / ITEM_NUMBERS_SIZE + bucket->access.n_new + 1) * sizeof *bucket->items);
    if (body == NULL || bucket->items == NULL)
        return fail_out_of_memory(folder);
    rc = pawli_file_read(bucket->file, header.body_offset, body, len, &n_read);
    if (rc < 0)
        return explain_result(folder, "read", bucket->name, rc);
    pawli_buf_commit(&bucket->body, n_read);
    if (n_read < len || checksum(body, len) != header.body_checksum || !decode_items(bucket))
        return fail_damaged(folder, bucket->name);
    bucket->revision = bucket->saved_revision = header.revision;
    bucket->written_ns = header.written_ns;
    bucket->body_offset = header.body_offset;
    bucket->body_len = header.body_len;
    if (bucket->written_ns > bucket->now_ns)
        adopt_restarted_clock(bucket);
    return 0;
}

static int write_bucket(struct pawli_folder *folder, struct pawli_bucket *bucket)
{
    struct header header = { .revision = bucket->revision,
                             .written_ns = bucket->now_ns,
                             .body_offset = sizeof header };
    struct pawli_buf body = { 0 };
    int rc;

    if (!encode_items(bucket, &body)) {
        pawli_buf_destroy(&body);
        return fail_out_of_memory(folder);
    }
    pawli_buf_destroy(&bucket->body);
    bucket->body = body;
    (void)decode_items(bucket);

    header.body_len = (int64_t)pawli_buf_len(&body);
    header.body_checksum = checksum(pawli_buf_data(&body), pawli_buf_len(&body));
    /* Never overwrite the old body, which must survive an interrupted write. If the new body does
     * not fit before it, put the new body after it. */
    if (header.body_offset + header.body_len > bucket->body_offset)
        header.body_offset = bucket->body_offset + bucket->body_len;
    rc = pawli_file_write(bucket->file, header.body_offset, pawli_buf_data(&body),
                          pawli_buf_len(&body));
    if (rc < 0)
        return explain_result(folder, "write", bucket->name, rc);
    bucket->written_ns = header.written_ns;
    return write_sealed(folder, bucket->file, bucket->name, &header.seal, sizeof header);
}

/* Reads a bucket without its file lock, and returns whether the result is valid. It is not if a
 * write has interfered, or if an entry seems to have expired: a process that has the file locked
 * may be renewing that entry in time. */
static bool read_unlocked(struct pawli_folder *folder, struct pawli_bucket *bucket)
{
    if (read_bucket(folder, bucket) == 0 && bucket->n_expired == 0 &&
        bucket->revision == bucket->saved_revision)
        return true;
    pawli_bucket_destroy(bucket);
    bucket->n_items = 0;
    return false;
}

/* ---- Opening and locking a bucket ---- */

void pawli_bucket_set_in_use(struct pawli_folder *folder, unsigned index, bool is_in_use)
{
    if (is_in_use)
        folder->cached[index].n_users++;
    else if (--folder->cached[index].n_users == 0)
        pawli_file_close(&folder->cached[index].file);
}

/* Opens bucket->file, or takes the file that is still open if the path still leads to it. Returns
 * 0, PAWLI_FILE_MISSING or an error.
 *
 * After setuid() or chroot(), the path may be out of reach. The folder could then have been moved
 * away or replaced without notice, so the open file must not grant any more locks. */
static int open_bucket(struct pawli_folder *folder, struct pawli_bucket *bucket)
{
    struct pawli_file *cached = &folder->cached[bucket->index].file;
    int rc;

    if (is_open(*cached)) {
        rc = explain_result(folder, "open", bucket->name,
                            pawli_file_check_path(*cached, folder->path, bucket->name));
        if (rc == PAWLI_FILE_MISSING && check_root(folder) < 0)
            rc = PAWL_ENOPERM;
        if (rc < 0 && !bucket->access.grants_nothing)
            return rc;
        if (rc < 0 && pawli_file_is_deleted(*cached))
            return PAWLI_FILE_MISSING;
        if (rc != PAWLI_FILE_MISSING) {
            bucket->file = *cached;
            bucket->is_out_of_reach = rc < 0;
            return 0;
        }
        pawli_file_close(cached);
    }
    rc = check_root(folder);
    if (rc == 0)
        rc = explain_result(folder, "open", bucket->name,
                            pawli_file_open(folder->path, bucket->name, false, &bucket->file));
    if (rc == 0 && folder->cached[bucket->index].n_users > 0 && pawli_files_may_stay_open())
        *cached = bucket->file;
    return rc;
}

/* Asks the waiters of all clients not to lock the bucket before `until_ns`. File locks have no
 * queue, so in a crowd a holder might otherwise never get its turn. The request is only a hint. */
static void request_priority(struct pawli_folder *folder, unsigned index, int64_t until_ns)
{
    (void)pawli_file_write(folder->clients, index * (int64_t)sizeof until_ns, &until_ns,
                           sizeof until_ns);
    folder->cached[index].has_priority = until_ns != 0;
}

static bool must_yield(const struct pawli_folder *folder, unsigned index)
{
    int64_t until_ns = 0, now_ns;
    size_t len;

    (void)pawli_file_read(folder->clients, index * (int64_t)sizeof until_ns, &until_ns,
                          sizeof until_ns, &len);
    now_ns = machine_ns(folder);
    return until_ns > now_ns && until_ns <= now_ns + YIELD_NS; /* or it is from an earlier boot */
}

static int lock_bucket(struct pawli_folder *folder, struct pawli_bucket *bucket)
{
    bool is_urgent = bucket->access.is_urgent;
    int rc = !is_urgent && must_yield(folder, bucket->index) ? PAWL_EBUSY
                                                             : pawli_file_lock(bucket->file, true);
    struct header header = { 0 };

    bucket->is_locked = rc == 0;
    if (is_urgent && rc == PAWL_EBUSY)
        request_priority(folder, bucket->index, machine_ns(folder) + YIELD_NS);
    else if (is_urgent && folder->cached[bucket->index].has_priority)
        request_priority(folder, bucket->index, 0);
    /* If the file has just been written, the cause is not a stopped process. */
    if (rc == PAWL_EBUSY &&
        read_sealed(folder, bucket->file, bucket->name, &header.seal, sizeof header) == 0 &&
        header.written_ns > machine_ns(folder) - PROGRESS_NS) {
        (void)snprintf(folder->detail, sizeof folder->detail,
                       "other processes are using %.140s/%s all the time; too many of them wait "
                       "for its locks, or the machine is overloaded",
                       folder->path, bucket->name);
        return rc;
    }
    return explain_result(folder, "lock", bucket->name, rc);
}

int pawli_bucket_begin(struct pawli_folder *folder, unsigned index,
                       struct pawli_bucket_access access, struct pawli_bucket *ret_bucket)
{
    int rc = 0;

    *ret_bucket = (struct pawli_bucket){ .index = index, .access = access, .file = PAWLI_NO_FILE };
    name_bucket(index, ret_bucket->name);
    if (access.n_new == 0 && !has_joined(folder))
        rc = find_file(folder, ret_bucket->name);
    if (rc == 0)
        rc = pawli_folder_join(folder);
    if (rc == 0)
        rc = open_bucket(folder, ret_bucket);
    while (rc == PAWLI_FILE_MISSING && access.n_new > 0) {
        rc = create_bucket(folder, ret_bucket->name);
        if (rc == 0)
            rc = open_bucket(folder, ret_bucket);
    }
    if (rc != 0)
        return rc == PAWLI_FILE_MISSING ? 0 : rc;
    if (access.only_reads && read_unlocked(folder, ret_bucket))
        return 0;
    rc = lock_bucket(folder, ret_bucket);
    return rc < 0 ? rc : read_bucket(folder, ret_bucket);
}

int pawli_bucket_finish(struct pawli_folder *folder, struct pawli_bucket *bucket, int result)
{
    if (result == 0 && bucket->is_locked && bucket->revision != bucket->saved_revision) {
        /* Only the revision of a new item becomes a token. Renewals and releases therefore do not
         * depend on the state file. */
        if (bucket->access.n_new > 0 && bucket->revision > folder->ceiling)
            result = reserve_revisions(folder, bucket->revision, 0);
        if (result == 0)
            result = write_bucket(folder, bucket);
    }
    if (bucket->is_locked)
        pawli_file_unlock(bucket->file);
    if (bucket->file.handle != folder->cached[bucket->index].file.handle)
        pawli_file_close(&bucket->file);
    return result;
}

void pawli_bucket_destroy(struct pawli_bucket *bucket)
{
    pawli_buf_destroy(&bucket->body);
    free(bucket->items);
    bucket->items = NULL;
}
