/* The ordered recipe: the lock algorithm that all stores except Redis share. This header also
 * defines the transport, which is the part that each store implements.
 *
 * A lock is a queue of entries in creation order, with one entry for each owner that holds the lock
 * or waits for it. The entries at the front hold the lock. The transport stores entries and keeps
 * them alive. The recipe decides who holds the lock, retries requests and resolves unknown
 * outcomes. Everything runs on the event loop.
 *
 * Entries must become visible in the order of their creation revisions: a list of the queue that
 * contains an entry must also contain every earlier entry that still exists. Without that rule, two
 * clients could each see their own entry first, and both would hold the lock.
 * docs/ordered-recipe.md has all the rules for a transport. */
#ifndef PAWLI_BACKEND_ORDERED_RECIPE_H
#define PAWLI_BACKEND_ORDERED_RECIPE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <pawl.h>

#include "backend/admin.h"
#include "backend/backend.h"
#include "backend/ordered/anchor.h"
#include "core/lock_name.h"
#include "util/buf.h"
#include "util/list.h"
#include "util/map.h"
#include "util/timers.h"

#define PAWLI_ENTRY_KEY_SIZE 128
#define PAWLI_RECENT_TRIES 16
/* The limit on the total size of a client's ZooKeeper node paths. ZooKeeper ends a session with one
 * transaction that lists the paths of all its nodes. If that transaction exceeds 1 MB, the whole
 * ensemble stops and may not restart (ZOOKEEPER-4306). */
#define PAWLI_SESSION_BYTES_MAX (512 * 1024)

/* On etcd, the entries of several locks can share one lease. Entries may join such a lease during
 * the first 1/30 of its length, so a lock that joins late loses at most 1/30 of its lease. */
#define PAWLI_LEASE_SHARING_DIVISOR 30

/* Result of UPDATE and REMOVE if the entry is gone or has another version. */
#define PAWLI_ENTRY_CHANGED 51

/* One owner's place in the queue of a lock, as the store reports it. */
struct pawli_entry {
    /* Identifies the entry within its lock. It contains the id that was given to CREATE. */
    char key[PAWLI_ENTRY_KEY_SIZE];
    /* After an entry was downgraded to shared, a list of the queue may still show it as exclusive.
     * Only the mode of the first entry must be current. */
    enum pawl_mode mode;
    int limit;
    /* The entry was removed or has expired, but still blocks the entries behind it. PostgreSQL
     * keeps such an entry while a transaction relies on its lock. Only set in a list of the
     * queue. */
    bool has_ended;
    /* For the transport's use: this client created the etcd lease in `session` for this entry
     * alone, so revoking that lease frees no other lock. */
    bool has_private_lease;
    /* If another library wrote the entry: the error detail for an acquire that fails with
     * PAWL_EBUSY behind it (see pawli_foreign_detail()). NULL for pawl's own entries. */
    const char *foreign_detail;

    /* In a list of the queue, the members below may be zero unless the request has
     * wants_details. */
    int64_t created; /* the store's revision at the creation; it orders the queue */
    int64_t version; /* changes with every write; used for compare-and-swap */
    int64_t session; /* the lease or session that keeps the entry alive */
    /* Time until the entry expires. Required only for an inspection. 0: unknown; -1: no expiry. */
    int64_t remaining_ms;
    const char *value; /* in the format of record.h, or any text from another library */
};

/* The requests that a transport runs on a lock's queue. READ and LIST must reflect every write that
 * completed before them. They must also reflect this client's writes that got no reply but took
 * effect, because the recipe reads to find out what happened to such a write. */
enum pawli_ordered_op {
    /* Finds the entry with the request's `id`, and returns it in the request's `entry`. If no such
     * entry exists, sets entry.created to 0. */
    PAWLI_ORDERED_READ,
    /* Returns the lock's entries in queue order, including those that other libraries wrote. If
     * they all hold the lock and one more could join, a list without wants_details or only_holders
     * may begin at the caller's own entry. If the caller has none, any one entry is enough. */
    PAWLI_ORDERED_LIST,
    /* Appends an entry with the request's `id`, `value` and `lease_ms`, and with the mode and limit
     * of `entry`. Returns the new entry in `entry`. After an error, the recipe looks for the id
     * with READ before it tries again.
     *
     * If the transport has entries_expire, another process of the same owner may already have
     * created an entry with this id. CREATE then writes nothing, returns that entry, and leaves
     * ttl_ms 0. */
    PAWLI_ORDERED_CREATE,
    /* Writes `value` if the stored entry still has the version in `entry`, and returns the new
     * version and session in `entry`. With lease_ms > 0 the write also renews the entry. With
     * lease_ms 0 the expiry stays as it is. The entry may belong to another client, as when an
     * operator revokes a lock. */
    PAWLI_ORDERED_UPDATE,
    /* Deletes the entry if it still has the version in the request's `entry`. */
    PAWLI_ORDERED_REMOVE
};

/* One request from the recipe to a transport, together with its results. The request and everything
 * it points to stay valid until `done` is called. The entries and values that the transport returns
 * are valid only during `done`. */
struct pawli_ordered_request {
    enum pawli_ordered_op op;
    const struct pawli_name *name;
    /* The id of the caller's entry: PAWLI_ID_LEN hex digits. NULL if the caller has no entry, as
     * when it inspects or revokes a lock. */
    const char *id;
    struct pawli_entry entry;
    const char *value;
    int64_t lease_ms;
    /* True for an UPDATE that only renews a lock that is already held. It cannot lead to a new
     * grant. */
    bool renews;
    /* The caller's entry holds the lock, so delaying this request delays all waiters. It can become
     * true while the request is pending. */
    bool holds_lock;
    /* Becomes true if an acquire times out or is canceled while its CREATE is pending. A transport
     * that knows that the CREATE has not run may then drop it, and report PAWLI_ENTRY_CHANGED. */
    bool is_obsolete;
    /* When the waiter gives up. Set for the CREATE that queues a waiter and for the REMOVE that
     * withdraws it; otherwise 0. Near that time the store may delete the entry instead of handing
     * it the lock, if the entry is unchanged and has never held the lock. */
    int64_t timeout_ns;
    /* The write may reuse a lease that this client has just requested for other entries, instead of
     * a new lease. See pawli_ordered_can_share_lease(). */
    bool may_share_lease;
    /* The latest deadline that a holder of this entry may have been given, in any process. A shared
     * lease must last at least until then. */
    int64_t promised_ns;

    /* The reply must include a list of the queue. Set for LIST, and for a CREATE that lists after
     * its write. The six flags below say what that list must provide. */
    bool wants_list;
    /* The list may be out of date, as from a ZooKeeper follower, provided that it reflects all
     * writes to the caller's own entry. */
    bool may_lag;
    /* The caller has filled in token_offset, so the transport need not read it from the store. */
    bool knows_offset;
    /* The caller wants a shared lock, so the list must show whether the first entry was downgraded
     * from exclusive to shared. Other callers have to wait in either case. */
    bool for_reader;
    /* The list may omit the waiters. It serves only admission control, and never grants a lock. */
    bool only_holders;
    /* The list must fill in all members of each entry, except remaining_ms. */
    bool wants_details;
    /* To inspect or revoke: the first PAWL_INFO_LIST_MAX holders in the list must have
     * remaining_ms. */
    bool is_inspection;
    /* If not 0, the list leaves out the entries that were created before this revision, and
     * n_omitted counts them. Only set for a transport with anchor_depth. */
    int64_t list_from;

    /* The result of a request with wants_list: the entries in queue order. */
    const struct pawli_entry *entries;
    size_t n_entries, n_omitted;
    /* The store's revision when it read the list. Watches report the changes after this
     * revision. */
    int64_t revision;
    /* The offset that `pawl init` has stored. An entry's fencing token is `created` plus this
     * offset. */
    uint64_t token_offset;
    /* If not 0, waiters must list the queue again this long after the reply, because by then the
     * queue can change without a notification. */
    int64_t list_again_ns;
    /* A result of READ and REMOVE: the caller's entry is no longer valid, but may still block the
     * queue (see pawli_entry.has_ended). The recipe must then not grant the lock to the next waiter
     * until a list or an event shows that the entry has left. */
    bool still_queued;
    /* After CREATE and UPDATE: the entry lives at least this long after submit was called. */
    int64_t ttl_ms;

    /* Completes the request with 0, PAWLI_ENTRY_CHANGED or an error. The callback may call the
     * transport and may free the request. PAWL_ECONNECT, PAWL_ERESOLVE, PAWL_EAUTH and
     * PAWL_EADDRESS must mean that nothing was written. */
    void (*done)(struct pawli_ordered_request *request, int result, const char *detail);
    /* For the transport's use while it queues or retries the request. */
    struct pawli_list link;
    int64_t give_up_ns;
};

/* What a watch reports about an entry. Losing an event only delays a grant, because waiters also
 * poll slowly. But GONE and SHARED must never be reported falsely: the next waiter may get the lock
 * from them without another read. */
enum pawli_watch_event {
    PAWLI_WATCH_GONE,   /* the entry has been deleted */
    PAWLI_WATCH_SHARED, /* the entry has been downgraded from exclusive to shared */
    PAWLI_WATCH_UNKNOWN /* something may have changed, or the watch broke */
};

/* Asks a transport to report changes of one entry, or of a whole queue, since the queue was listed.
 * The transport must not report them from inside its `watch` function. */
struct pawli_ordered_watch {
    const struct pawli_name *name;
    /* The entry to watch, as it was listed but without its value. An empty key means the whole
     * queue. */
    struct pawli_entry entry;
    bool on_downgrade; /* report a change to shared mode, in addition to a deletion */
    int64_t revision;  /* report changes after this revision, at which the queue was listed */
    void *handle;      /* what the transport's watch function returned */

    /* Private to view.c. */
    struct pawli_view *view;
    struct pawli_list link;
    struct pawli_map_node node;
};

struct pawli_ordered_store;

/* The properties and functions that a store provides to the recipe. */
struct pawli_ordered_transport {
    /* What pawl_lock_info.layout shows for a lock that another library holds, such as "curator". */
    const char *foreign_layout;
    /* The error detail of PAWL_EBUSY if the first entry in the queue has `has_ended` set. */
    const char *ended_detail;
    /* True if the store deletes an entry that is not renewed. False if the entry lives as long as
     * the client's session, as on ZooKeeper. In that case the recipe retries a removal until it
     * succeeds, and removes detached and revoked entries itself when their leases end. */
    bool entries_expire;
    bool watches_queue; /* one watch can report all deletions in a queue */
    /* True if the store reports which entries get the lock after a removal, instead of reporting
     * deletions. The client then never deletes entries from its cached list of the queue. A store
     * that skips waiters must set this: the cached list can contain a waiter that was skipped, and
     * deleting the entries ahead of that waiter would grant it a lock that another owner has. */
    bool reports_grants;
    /* If not 0, the transport supports list_from. In a queue of more than twice this many holders,
     * a list then begins this many entries before the end of the previous one. See anchor.h. */
    size_t anchor_depth;

    /* Starts a request. Either returns an error, or returns 0 and calls request->done later, within
     * the connect and command timeouts. */
    int (*submit)(struct pawli_ordered_store *store, struct pawli_ordered_request *request);
    /* Starts a watch. Returns a handle, or NULL if out of memory. Each handle is passed to
     * `unwatch` once. A transport without watches leaves both functions NULL, and sets
     * list_again_ns in each list so that waiters poll. It may also call
     * pawli_ordered_entry_granted() and pawli_ordered_queue_changed(). */
    void *(*watch)(struct pawli_ordered_store *store, struct pawli_ordered_watch *watch);
    void (*unwatch)(void *handle);
    /* Optional. Returns the lease that the store really gives for a request of lease_ms, after
     * rounding or capping it. `session` is that of the entry, or 0 before the entry exists. */
    int64_t (*effective_lease_ms)(struct pawli_ordered_store *store, int64_t session,
                                  int64_t lease_ms);
    /* Optional. Called when the store's status is requested. A transport that connects only on
     * demand starts to connect. */
    void (*wake)(struct pawli_ordered_store *store);
    /* Optional. Returns how many bytes an entry of this lock counts toward the client's limit,
     * PAWLI_SESSION_BYTES_MAX. */
    size_t (*entry_bytes)(struct pawli_ordered_store *store, const struct pawli_name *name);
    /* Optional. Called with true before this client first acquires a lock, and with false once it
     * no longer holds, awaits or releases that lock. */
    void (*set_in_use)(struct pawli_ordered_store *store, const struct pawli_name *name,
                       bool is_in_use);
};

/* The recipe's state for one client. A transport's own state begins with this struct. */
struct pawli_ordered_store {
    struct pawli_store base;
    const struct pawli_store_env *env;
    const struct pawli_ordered_transport *transport;

    /* The connection's status, as pawli_backend.status returns it. The transport updates this group
     * of members. */
    int status;
    const char *detail;
    /* The likely cause to show when an acquire times out without a reply from the store, or
     * NULL. */
    const char *no_reply_detail;
    /* Until this time the transport delays requests that the store has refused. A missing reply
     * before then is no sign of an outage. */
    int64_t backoff_end_ns;
    struct pawli_store_stats stats;

    /* The recipe updates these two members, and the transport may read them. */
    size_t n_waiters;             /* how many of this client's entries wait for a lock */
    struct pawli_list contenders; /* empty if no lock is held, awaited or being released */

    /* Private to recipe.c and view.c, except that a transport may update replied_ns. */
    struct pawli_map views;    /* this client's cached queues, by lock name */
    struct pawli_map by_owner; /* each owner's struct contender, by lock name and owner */
    /* The requests without a reply, except renewals, and the number that the transport has passed
     * to pawli_ordered_set_stalled(). Together they decide whether a new acquire may be sent. */
    size_t n_in_flight, n_stalled;
    /* The size of all entries of this client, as counted toward PAWLI_SESSION_BYTES_MAX. */
    size_t reserved_bytes;
    /* Acquires that have not been sent because too many requests are in flight. Those that have
     * waited for over a second move to late_backlog, which is served last. */
    struct pawli_list backlog, late_backlog;
    struct pawli_timer backlog_timer;
    int64_t replied_ns; /* when a reply last showed that the store works */
    /* When a possible outage began: the time of the first request that has had no reply, or of the
     * transport's first error. 0 while the store replies. */
    int64_t silent_since_ns;
    bool closing;

    /* Private to query.c: when a try has last read the holder of a lock, by the name's hash. */
    struct pawli_recent_try {
        uint64_t name_hash;
        int64_t at_ns;
    } recent_tries[PAWLI_RECENT_TRIES];
    struct pawli_anchor anchors[PAWLI_ANCHORS]; /* private to anchor.c; by the hash of the name */
};

/* Initializes every member of `store`. Minimum holds, re-entry from other clients, detach and
 * extend are enabled only if the transport has entries_expire. */
void pawli_ordered_init(struct pawli_ordered_store *store, const struct pawli_backend *backend,
                        const struct pawli_ordered_transport *transport,
                        const struct pawli_store_env *env);
/* Shuts the recipe down, after which it submits no more requests. A backend's close function calls
 * this first, and then fails all pending requests. */
void pawli_ordered_close(struct pawli_ordered_store *store);
/* Reports to the engine that the connection is usable (0) or has failed. With 0, failed requests
 * are retried at once. */
void pawli_ordered_set_state(struct pawli_ordered_store *store, int result, const char *detail);
/* Reports how many requests are blocked by something that affects only their own lock, such as a
 * locked file. They do not count toward the limit on requests in flight. If they did, they could
 * use up that limit and stop the acquires of all other locks. */
void pawli_ordered_set_stalled(struct pawli_ordered_store *store, size_t n_stalled);
/* Reports that a session has expired, and its entries with it. Their holders are notified of the
 * loss, and their waiters queue again. */
void pawli_ordered_session_lost(struct pawli_ordered_store *store, int64_t session);

/* Returns whether a request with may_share_lease can reuse an existing lease, which this client
 * requested at sent_ns with a length of lease_ms. Call pawli_freeze_sample() before requesting such
 * a lease, so that a later pause of the virtual machine can be detected. */
bool pawli_ordered_can_share_lease(const struct pawli_ordered_store *store,
                                   const struct pawli_ordered_request *request, int64_t sent_ns,
                                   int64_t lease_ms);

/* Reports an event and ends the watch: calls the transport's `unwatch`, and frees `watch`. For a
 * watch of a whole queue, the event must be PAWLI_WATCH_UNKNOWN. */
void pawli_watch_fired(struct pawli_ordered_watch *watch, enum pawli_watch_event event);
/* Reports to a watch of a whole queue that `key` was deleted at `revision`. An empty key means that
 * deletions may have been missed, and makes the client list the queue again. The watch continues,
 * and this function does not call the transport. */
void pawli_watch_deleted(struct pawli_ordered_watch *watch, const char *key, int64_t revision);

/* For a transport without watches: reports that `entry` has got the lock. Only entry->key and
 * entry->created are used. `name` includes the client's prefix. Does not call the transport. */
void pawli_ordered_entry_granted(struct pawli_ordered_store *store, const char *name,
                                 size_t name_len, const struct pawli_entry *entry);
/* For a transport without watches: reports that a lock's queue has changed, so that this client's
 * waiters list it again. `name` includes the client's prefix. Does not call the transport. */
void pawli_ordered_queue_changed(struct pawli_ordered_store *store, const char *name,
                                 size_t name_len);

/* Reports the lock names that a backend has found for `pawl ls`. Consumes `names`, a sequence of
 * NUL-terminated names, and passes those that match the client's prefix and scan->pattern to
 * scan->add. */
int pawli_scan_names(const struct pawli_admin *admin, struct pawli_scan *scan,
                     struct pawli_buf *names);

/* The part of a backend's function table that the recipe implements. */
int pawli_ordered_status(const struct pawli_store *store, const char **ret_detail);
struct pawli_outage pawli_ordered_outage(struct pawli_store *store, const struct pawli_name *name);
struct pawli_store_stats pawli_ordered_stats(const struct pawli_store *store);
int pawli_ordered_acquire(struct pawli_store *store, struct pawli_hold *hold);
void pawli_ordered_cancel(struct pawli_store *store, struct pawli_hold *hold, int result);
void pawli_ordered_detach(struct pawli_store *store, struct pawli_hold *hold);
void pawli_ordered_release(struct pawli_store *store, struct pawli_hold *hold, int lost,
                           int64_t expiry_ns);
int pawli_ordered_release_detached(struct pawli_store *store, struct pawli_hold *hold);
int pawli_ordered_renew(struct pawli_store *store, struct pawli_renewal *renewal);
int pawli_ordered_extend(struct pawli_store *store, struct pawli_renewal *renewal);
int pawli_ordered_query(struct pawli_store *store, struct pawli_query *query);

/* If a try has found this entry alone in the queue, returns whether to call the next function. */
bool pawli_ordered_must_record_try(struct pawli_ordered_store *store, const struct pawli_name *name,
                                   const struct pawli_entry *holder);
/* Tells the holder of the query's `name` about a try: see backend/lifetime.h. */
int pawli_ordered_record_try(struct pawli_ordered_store *store, struct pawli_query *query);

#define PAWLI_ORDERED_FUNCTIONS                                                                    \
    .acquire = pawli_ordered_acquire, .cancel = pawli_ordered_cancel,                              \
    .detach = pawli_ordered_detach, .release_detached = pawli_ordered_release_detached,            \
    .release = pawli_ordered_release, .renew = pawli_ordered_renew,                                \
    .extend = pawli_ordered_extend, .query = pawli_ordered_query, .status = pawli_ordered_status,  \
    .outage = pawli_ordered_outage, .stats = pawli_ordered_stats

#endif
