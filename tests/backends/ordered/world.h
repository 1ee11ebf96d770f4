/* A deterministic world for the ordered recipe: simulated time, and clients whose transport reaches
 * the in-memory store through an unreliable network. The same seed always gives the same run. */
#ifndef TESTS_BACKENDS_ORDERED_WORLD_H
#define TESTS_BACKENDS_ORDERED_WORLD_H

#include "backend/ordered/recipe.h"
#include "backend/ordered/record.h"
#include "sim/rng.h"

#define MS PAWLI_NS_PER_MS
#define CLIENTS_MAX 50
#define SESSION_TIMEOUT_MS 6000

struct settings {
    /* True: like ZooKeeper, with sessions, ordered requests and lists without details. False: like
     * etcd, with leases, requests that overtake each other, and watches of a whole queue. */
    bool has_sessions;
    int n_clients;
    int64_t session_ms;   /* 0: SESSION_TIMEOUT_MS */
    int64_t delay_max_ns; /* of a message, in each direction */
    int64_t service_ns;   /* the server runs one request in this time */
    int64_t loss_ppm;     /* of a million requests or watch events */
    bool has_late_writes; /* a write may take effect after it has failed */
    bool has_no_watches;  /* as on PostgreSQL behind a pooler, waiters list the queue again */
    bool shares_leases;   /* as on etcd, a write may get the rest of a lease that began earlier */
    size_t anchor_depth;  /* as on etcd, a list may begin at a holder that the client knows */
    /* As on PostgreSQL and files, a removal skips the waiters whose client looks dead, and reports
     * the grants. The server takes a client that is cut off for dead. Needs has_no_watches. */
    bool skips_waiters;
    bool notifies;   /* as on PostgreSQL, those reports also reach the other clients */
    int64_t lie_ppm; /* how often the check for a dead client gives the opposite of the truth */
};

struct shared_lease {
    int64_t id, lease_ms;
    int64_t sent_ns; /* on the client's clock */
    int64_t end_ns;  /* on the server's */
};

struct client {
    struct pawli_ordered_store store;
    int64_t cut_ns; /* when the current partition began, or 0 */
    bool was_cut;
    bool was_skipped;       /* one of its waiters has lost its place */
    int64_t event_delay_ns; /* added to its watch events */
    int64_t reply_delay_ns; /* added to its replies */
    int write_error;        /* if not 0, the server refuses its writes with this */
    bool gets_no_ttl;       /* the server accepts its writes, but vouches for no time */
    int64_t conflict_ns;    /* when one of its writes last found that the entry had changed */
    int64_t session;
    bool has_expired;
    int64_t last_request_ns, last_reply_ns; /* keep the order of a session */
    struct shared_lease leases[2];          /* the latest ones */
};

/* The calls, kinds of lock and faults that the random runs must contain. */
enum occurrence {
    DID_EXCLUSIVE,
    DID_SHARED,
    DID_SEMAPHORE,
    DID_REENTRY,
    DID_FIXED_LEASE,
    DID_BUSY_TRY,
    DID_TIME_OUT,
    DID_CANCEL,
    DID_DEFER,
    DID_RENEW,
    DID_RELEASE,
    DID_DETACH,
    DID_INSPECT,
    DID_PARTITION,
    DID_EXTEND,
    DID_MIN_HOLD,
    DID_RELEASE_BY_TEXT,
    DID_EXPIRE_SESSION,
    DID_REVOKE,
    DID_FREEZE,
    DID_LOSE_REQUEST,
    DID_LOSE_REPLY,
    DID_WRITE_LATE,
    DID_OMIT_HOLDERS,
    N_OCCURRENCES
};

struct world {
    struct settings settings;
    uint64_t seed;
    struct sim_rng rng;
    int64_t now_ns;    /* the boot clock of the clients' machine */
    int64_t frozen_ns; /* how far the server's clock and the wall clock are ahead of that */
    struct pawli_freeze freeze;
    struct pawli_loop *loop;
    struct client clients[CLIENTS_MAX];
    /* Only this lock can be watched. `queue` always shows its entries in the store. */
    struct pawli_name *name;
    struct pawli_entry *queue;
    size_t queue_len;
    /* The parsed values of `queue`. If a value is not a record, its `holds` is NULL. */
    struct pawli_record *records;
    /* Like an open transaction on PostgreSQL: removing the entry with this creation revision only
     * ends it. It keeps its place until world_delete(). */
    int64_t checked_entry;
    void (*check)(void); /* called after every step */
    /* A ZooKeeper watch is a request, and so is the start of an etcd watch. */
    int64_t n_requests, n_listed_entries, n_events;
    int64_t n_occurred[N_OCCURRENCES];
    int64_t n_reused_leases;
    int64_t n_skipped_alive, n_spared_dead; /* the wrong results of the check for a dead client */
};

extern struct world world;

#define CHECK(condition, rule) ((condition) ? (void)0 : world_fail(rule))
void world_fail(const char *rule);

void world_start(uint64_t seed, struct settings settings);
void world_run(int64_t duration_ns);
void world_stop(void);
/* Zeroed memory that lasts until world_stop(). */
void *world_alloc(size_t size);
void world_after(int64_t delay_ns, struct pawli_timer *timer, void (*fire)(struct pawli_timer *));

/* Deletes an entry, as an operator would. */
void world_delete(const struct pawli_entry *entry);

/* Drops all of the client's messages until it is healed. Its session expires if that takes long. */
void client_cut(struct client *client);
void client_heal(struct client *client);

/* Freezes the virtual machine of all clients. Time passes for the server, but not on their boot
 * clock. Messages that were on their way arrive afterwards. */
void world_freeze(int64_t duration_ns);

#endif
