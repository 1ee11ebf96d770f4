/* The lock recipe that all stores except Redis share, and what it needs from them.
 *
 * A lock is a queue of entries in creation order, one for each owner that holds it or waits for it.
 * The transport stores entries and keeps them alive. The recipe decides who holds the lock, retries
 * requests and resolves unknown outcomes. Everything runs on the event loop.
 *
 * Entries must become visible in the order of their creation revisions: a list that contains an
 * entry also contains every earlier one that still exists. Otherwise two entries could each be
 * listed first. docs/ordered-recipe.md lists all that a transport must guarantee. */
#ifndef PAWLI_BACKEND_ORDERED_RECIPE_H
#define PAWLI_BACKEND_ORDERED_RECIPE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <pawl.h>

#include "backend/admin.h"
#include "backend/backend.h"
#include "core/lock_name.h"
#include "util/buf.h"
#include "util/list.h"
#include "util/map.h"
#include "util/timers.h"

#define PAWLI_ENTRY_KEY_SIZE 128
/* ZooKeeper ends a session with one transaction that lists the paths of all its nodes. If that
 * exceeds 1 MB, the whole ensemble stops and may not restart (ZOOKEEPER-4306). */
#define PAWLI_SESSION_BYTES_MAX (512 * 1024)

/* A shared lease takes new entries for this part of its length. They lose as much of their time. */
#define PAWLI_LEASE_SHARING_DIVISOR 30

/* Result of UPDATE and REMOVE if the entry is gone or has another version. */
#define PAWLI_ENTRY_CHANGED 51

struct pawli_entry {
    char key[PAWLI_ENTRY_KEY_SIZE]; /* relative to the lock; contains the id given to CREATE */
    /* A list may show an entry as exclusive after its downgrade, unless it is the first entry. */
    enum pawl_mode mode;
    int limit;
    /* It has been removed or has expired, but the store still keeps its place. Only in a list. */
    bool has_ended;
    /* For the transport's use: this client created `session`, and only for this entry. */
    bool has_private_lease;
    const char *foreign_detail; /* pawli_foreign_detail() if pawl did not write it, or NULL */

    /* A list may leave the rest zero, unless the request asks for details. */
    int64_t created;      /* creation revision, which increases along the queue */
    int64_t version;      /* changes with every write */
    int64_t session;      /* the lease or session that keeps the entry alive */
    int64_t remaining_ms; /* only for an inspection. 0: unknown; -1: no expiry */
    const char *value;    /* any text if another library wrote it */
};

/* READ and LIST reflect all writes that completed before, and this client's writes with an unknown
 * outcome, if they took effect. */
enum pawli_ordered_op {
    /* Stores the entry with `id` in `entry`. Its `created` is 0 if there is none. */
    PAWLI_ORDERED_READ,
    /* Lists the entries, including those of other libraries. */
    PAWLI_ORDERED_LIST,
    /* Appends an entry with `id`, `value`, `lease_ms` and the mode and limit of `entry`, and stores
     * it in `entry`. After an error the recipe looks for the id with READ before it tries again.
     * With entries_expire the id may exist: then nothing is written, and ttl_ms is 0. */
    PAWLI_ORDERED_CREATE,
    /* Writes `value` if `entry` is unchanged, and stores the new version and session in `entry`.
     * With lease_ms > 0 this is also the renewal. With 0 the expiry stays as it is, and the entry
     * may belong to another client. */
    PAWLI_ORDERED_UPDATE,
    /* Deletes `entry` if it is unchanged. */
    PAWLI_ORDERED_REMOVE
};

/* The request and everything it points to stay valid until done is called. Entries and values that
 * it returns are valid only during done. */
struct pawli_ordered_request {
    enum pawli_ordered_op op;
    const struct pawli_name *name;
    const char *id; /* PAWLI_ID_LEN hex digits; NULL for inspect and revoke */
    struct pawli_entry entry;
    const char *value;
    int64_t lease_ms;
    bool renews;     /* the UPDATE renews a granted hold, so it cannot lead to a grant */
    bool holds_lock; /* waiters depend on this request. It can become true before done. */
    /* Becomes true if the acquire of a CREATE ends before done. A transport that knows that the
     * CREATE has not run may then drop it, and report PAWLI_ENTRY_CHANGED. */
    bool is_obsolete;
    /* The wait timeout of the acquire that a CREATE queues or a REMOVE withdraws; otherwise 0. Near
     * that time the store may delete the entry, if it is unchanged and has never held the lock. */
    int64_t timeout_ns;
    /* The entry may get a lease that began shortly before: see pawli_ordered_can_share_lease(). */
    bool may_share_lease;
    int64_t promised_ns; /* no handle of the entry has a later deadline */

    /* What a list must provide. */
    bool wants_list;    /* set for LIST, and for a CREATE that also lists after its write */
    bool may_lag;       /* it need only reflect the writes to `entry` */
    bool knows_offset;  /* token_offset is set already */
    bool for_reader;    /* otherwise a downgrade of the first entry does not matter either */
    bool only_holders;  /* no grant rests on it, and it may omit the waiters */
    bool wants_details; /* all members of the entries, except remaining_ms */
    bool is_inspection; /* also remaining_ms, of the first PAWL_INFO_LIST_MAX holders */

    /* The list. */
    const struct pawli_entry *entries;
    size_t n_entries;
    int64_t revision;      /* passed on to watch */
    uint64_t token_offset; /* the stored offset. A token is created + offset. */
    int64_t list_again_ns; /* if not 0: this long after the reply, the queue can move unreported */
    /* After READ and REMOVE: the entry that was passed in may have ended without leaving the queue.
     * Only a list or an event can then show that the lock has passed on. */
    bool still_queued;
    /* After CREATE and UPDATE: the entry lives at least this long after submit was called. */
    int64_t ttl_ms;

    /* result: 0, PAWLI_ENTRY_CHANGED or an error. May call the transport and free the request.
     * PAWL_ECONNECT, PAWL_ERESOLVE, PAWL_EAUTH and PAWL_EADDRESS mean that nothing was written. */
    void (*done)(struct pawli_ordered_request *request, int result, const char *detail);
    /* For the transport's use. */
    struct pawli_list link;
    int64_t give_up_ns;
};

/* A lost event only delays a grant, because waiters also poll slowly. GONE and SHARED must be true,
 * because they grant the lock. */
enum pawli_watch_event {
    PAWLI_WATCH_GONE,   /* the entry has been deleted */
    PAWLI_WATCH_SHARED, /* the entry has been downgraded */
    PAWLI_WATCH_UNKNOWN /* something may have changed, or the watch broke */
};

/* Reports changes since a list was read, but never from inside the transport's watch function. */
struct pawli_ordered_watch {
    const struct pawli_name *name;
    struct pawli_entry entry; /* as listed, without the value. An empty key: the whole queue. */
    bool on_downgrade;        /* also fire if the entry becomes shared */
    int64_t revision;         /* of the list */
    void *handle;             /* what the transport's watch function returned */

    /* Private to the view. */
    struct pawli_view *view;
    struct pawli_list link;
    struct pawli_map_node node;
};

struct pawli_ordered_store;

struct pawli_ordered_transport {
    const char *foreign_layout; /* pawl_lock_info.layout of another library's lock */
    const char *ended_detail;   /* explains why an entry that has ended keeps a lock busy */
    /* False if an entry that is not renewed lives as long as the client's session. The recipe then
     * never gives up a removal, and also removes detached and revoked entries when they are due. */
    bool entries_expire;
    bool watches_queue; /* one watch can report all deletions in a queue */
    /* Instead of deletions, it reports the entries that they let in. The view then drops nothing.
     */
    bool reports_grants;

    /* Returns an error, or 0 and calls done later, within the connect and command timeouts. */
    int (*submit)(struct pawli_ordered_store *store, struct pawli_ordered_request *request);
    /* Returns a handle, or NULL if out of memory. Each handle is passed to unwatch once. Without
     * these two, a transport uses list_again_ns and reports what it learns about any queue. */
    void *(*watch)(struct pawli_ordered_store *store, struct pawli_ordered_watch *watch);
    void (*unwatch)(void *handle);
    /* Optional. The lease that a request for lease_ms gets. session is 0 before the entry exists.
     */
    int64_t (*effective_lease_ms)(struct pawli_ordered_store *store, int64_t session,
                                  int64_t lease_ms);
    /* Optional. A caller asks for the status. A transport that connects on demand does so now. */
    void (*wake)(struct pawli_ordered_store *store);
    /* Optional. What an entry of this lock counts toward PAWLI_SESSION_BYTES_MAX. */
    size_t (*entry_bytes)(struct pawli_ordered_store *store, const struct pawli_name *name);
};

/* First member of the transport's per-client state. */
struct pawli_ordered_store {
    struct pawli_store base;
    const struct pawli_store_env *env;
    const struct pawli_ordered_transport *transport;

    /* Kept up to date by the transport. See pawli_backend.status. */
    int status;
    const char *detail;
    const char *no_reply_detail; /* a likely cause if an acquire times out unanswered, or NULL */
    int64_t backoff_end_ns;      /* refused requests are held back until then, so no reply is due */
    struct pawli_store_stats stats;

    /* Read by the transport. */
    size_t n_waiters;             /* entries whose queues must be followed */
    struct pawli_list contenders; /* empty if no lock is held, awaited or being released */

    /* Private to the recipe. */
    struct pawli_map views;    /* by name */
    struct pawli_map by_owner; /* the contenders, by name and owner */
    size_t n_in_flight, n_stalled;
    size_t reserved_bytes;                   /* by all contenders */
    struct pawli_list backlog, late_backlog; /* contenders that wait to send an acquire */
    struct pawli_timer backlog_timer;
    int64_t replied_ns; /* when a reply last showed that the store works */
    /* Since when requests get no reply, or the transport reports an error. Otherwise 0. */
    int64_t silent_since_ns;
    bool closing;
};

/* Sets all of store. The capabilities follow from transport->entries_expire. */
void pawli_ordered_init(struct pawli_ordered_store *store, const struct pawli_backend *backend,
                        const struct pawli_ordered_transport *transport,
                        const struct pawli_store_env *env);
/* Call this first in close, then fail all pending requests. Nothing more is submitted. */
void pawli_ordered_close(struct pawli_ordered_store *store);
/* Reports the state of the connection to the engine. With 0, failed requests are retried now. */
void pawli_ordered_set_state(struct pawli_ordered_store *store, int result, const char *detail);
/* Reports how many requests wait for something that blocks only their own lock. They do not count
 * as load, or enough of them would keep the acquires of all other locks in the backlog. */
void pawli_ordered_set_stalled(struct pawli_ordered_store *store, size_t n_stalled);
/* The entries of this session are gone. Holders lose their locks, and waiters queue again. */
void pawli_ordered_session_lost(struct pawli_ordered_store *store, int64_t session);

/* Whether a request with may_share_lease can use an existing lease of lease_ms, which this client
 * requested at sent_ns. Call pawli_freeze_sample() before requesting such a lease. */
bool pawli_ordered_can_share_lease(const struct pawli_ordered_store *store,
                                   const struct pawli_ordered_request *request, int64_t sent_ns,
                                   int64_t lease_ms);

/* Calls unwatch and frees the watch. For a whole queue, the event is PAWLI_WATCH_UNKNOWN. */
void pawli_watch_fired(struct pawli_ordered_watch *watch, enum pawli_watch_event event);
/* For a whole queue: this key was deleted at this revision. The key is empty if unknown entries may
 * have been deleted. Does not call the transport. */
void pawli_watch_deleted(struct pawli_ordered_watch *watch, const char *key, int64_t revision);

/* For a transport without watches. The name has its prefix. They do not call the transport.
 * This entry, of which key and created are set, now holds the lock. */
void pawli_ordered_entry_granted(struct pawli_ordered_store *store, const char *name,
                                 size_t name_len, const struct pawli_entry *entry);
/* The queue has changed in another way. */
void pawli_ordered_queue_changed(struct pawli_ordered_store *store, const char *name,
                                 size_t name_len);

/* Passes the matching names to scan->add, and consumes them. Each name ends with a NUL. */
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

#define PAWLI_ORDERED_FUNCTIONS                                                                    \
    .acquire = pawli_ordered_acquire, .cancel = pawli_ordered_cancel,                              \
    .detach = pawli_ordered_detach, .release_detached = pawli_ordered_release_detached,            \
    .release = pawli_ordered_release, .renew = pawli_ordered_renew,                                \
    .extend = pawli_ordered_extend, .query = pawli_ordered_query, .status = pawli_ordered_status,  \
    .outage = pawli_ordered_outage, .stats = pawli_ordered_stats

#endif
