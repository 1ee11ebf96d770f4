#include "world.h"

#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "backend/ordered/record.h"

#define TIMEOUT_NS (500 * MS)
#define RUN_NS (3600000 * MS) /* the store is shared, so each run gets its own hour */
#define NODES_MAX 40000
#define SHARED_WRITES_MAX 40000
#define ENDED "ended" /* the value of an entry that has ended */

/* A request on its way, with copies of everything that the client may free after a timeout. */
struct message {
    struct pawli_timer arrival, reply;
    struct client *client;
    struct pawli_ordered_request *original;
    struct pawli_ordered_request copy;
    char id[PAWLI_ENTRY_KEY_SIZE];
    struct shared_lease lease; /* its id is 0 if the write has a lease of its own */
    int64_t sent_ns;
    bool loses_reply;
    int result;
    const struct pawli_entry *admitted; /* the entries that got the lock from this removal */
    size_t n_admitted;
};

/* A report to a client that an entry has got the lock. */
struct notification {
    struct pawli_timer timer;
    struct client *client;
    const struct pawli_entry *entry;
};

/* The client that has created an entry. */
struct creator {
    int64_t created;
    struct client *client;
};

struct watcher {
    struct pawli_timer arrival;
    struct watcher *next;
    struct client *client;
    struct pawli_ordered_watch *watch; /* NULL once it has ended */
    int64_t last_event_ns;
};

struct event {
    struct pawli_timer timer;
    struct watcher *watcher;
    bool ends_watch;
    enum pawli_watch_event kind;
    struct pawli_entry deleted;
};

/* An entry that belongs to a session. */
struct node {
    char key[PAWLI_ID_LEN + 16];
    int64_t session;
};

/* The in-memory store gives every write a new session. Clients see the shared lease instead. */
struct shared_write {
    int64_t session, lease_id;
};

struct world world;

static struct {
    struct pawli_loop *loop;
    struct pawli_store_env env;
    struct pawli_ordered_store *store;
    int64_t revision; /* of world.queue */
    int64_t busy_until_ns;
    struct watcher *watchers;
    struct node nodes[NODES_MAX];
    size_t n_nodes;
    struct shared_write shared_writes[SHARED_WRITES_MAX];
    size_t n_shared_writes;
    struct creator creators[NODES_MAX];
    size_t n_creators;
    int64_t last_session;
    bool is_running; /* selects the server's clock */
} server;

static struct pawli_list allocations;
static struct pawli_store_env client_env;

void world_fail(const char *rule)
{
    fail_msg("seed %llu with %s, at %lld ms: %s", (unsigned long long)world.seed,
             world.settings.has_sessions ? "sessions" : "leases",
             (long long)(world.now_ns % RUN_NS / MS), rule);
}

/* The recipe aborts when one of its invariants is violated. */
static void on_abort(int signal_number)
{
    (void)signal_number;
    world_fail("the recipe keeps its invariants");
}

void *world_alloc(size_t size)
{
    struct pawli_list *link = calloc(1, sizeof *link + size);

    assert_non_null(link);
    pawli_list_append(&allocations, link);
    return link + 1;
}

static void *duplicate(const void *data, size_t size)
{
    return size == 0 ? NULL : memcpy(world_alloc(size), data, size);
}

static const char *duplicate_text(const char *text)
{
    return text == NULL ? NULL : duplicate(text, strlen(text) + 1);
}

void world_after(int64_t delay_ns, struct pawli_timer *timer, void (*fire)(struct pawli_timer *))
{
    timer->fire = fire;
    pawli_loop_timer_set(world.loop, timer, world.now_ns + delay_ns);
}

/* With `last_ns`, messages keep their order. */
static int64_t delay_ns(int64_t *last_ns)
{
    int64_t at_ns = world.now_ns + sim_between(&world.rng, 1000, world.settings.delay_max_ns);

    if (last_ns != NULL)
        at_ns = *last_ns = at_ns > *last_ns ? at_ns : *last_ns + 2;
    return at_ns - world.now_ns;
}

static bool is_lost(void)
{
    return sim_chance(&world.rng, world.settings.loss_ppm);
}

/* ---- The server ---- */

struct call {
    struct pawli_ordered_request request;
    int result;
};

static bool equals_queue(const struct pawli_ordered_request *request)
{
    for (size_t i = 0; i < request->n_entries && i < world.queue_len; i++)
        if (request->entries[i].version != world.queue[i].version)
            return false;
    return request->n_entries == world.queue_len;
}

static void on_executed(struct pawli_ordered_request *request, int result, const char *detail)
{
    struct pawli_entry *entries = world.queue;

    (void)detail;
    PAWLI_CONTAINER(request, struct call, request)->result = result;
    request->entry.value = duplicate_text(request->entry.value);
    if (request->id != NULL || !equals_queue(request)) {
        entries = duplicate(request->entries, request->n_entries * sizeof *entries);
        for (size_t i = 0; i < request->n_entries; i++)
            entries[i].value = duplicate_text(entries[i].value);
    }
    request->entries = entries;
}

static int call_store(struct pawli_ordered_request *request)
{
    struct call call = { *request, PAWL_EINDETERMINATE };

    call.request.done = on_executed;
    assert_int_equal(server.store->transport->submit(server.store, &call.request), 0);
    server.is_running = true;
    pawli_loop_work(server.loop);
    server.is_running = false;
    *request = call.request;
    return call.result;
}

static void deliver_event(struct pawli_timer *timer)
{
    struct event *event = PAWLI_CONTAINER(timer, struct event, timer);
    struct pawli_ordered_watch *watch = event->watcher->watch;

    if (watch == NULL || (event->watcher->client->cut_ns != 0 && !event->ends_watch))
        return;
    world.n_events++;
    if (event->ends_watch)
        pawli_watch_fired(watch, event->kind);
    else
        pawli_watch_deleted(watch, event->deleted.key, event->deleted.created);
}

static void send_event(struct watcher *watcher, struct event event)
{
    struct event *copy = duplicate(&event, sizeof event);

    copy->watcher = watcher;
    if (watcher->client->cut_ns == 0 && !is_lost())
        world_after(watcher->client->event_delay_ns + delay_ns(&watcher->last_event_ns),
                    &copy->timer, deliver_event);
}

static const struct pawli_entry *find_in_queue(const struct pawli_entry *entry)
{
    for (size_t i = 0; i < world.queue_len; i++)
        if ((entry->created == 0 || entry->created == world.queue[i].created) &&
            strcmp(entry->key, world.queue[i].key) == 0)
            return &world.queue[i];
    return NULL;
}

/* Returns true if the watch of one entry has fired. */
static bool check_entry_watch(struct watcher *watcher)
{
    const struct pawli_entry *entry = find_in_queue(&watcher->watch->entry);
    enum pawli_watch_event kind = entry == NULL ? PAWLI_WATCH_GONE : PAWLI_WATCH_SHARED;

    if (entry != NULL && !(watcher->watch->on_downgrade && entry->mode == PAWL_MODE_SHARED))
        return false;
    send_event(watcher,
               (struct event){ .ends_watch = true,
                               .kind = world.settings.has_sessions ? kind : PAWLI_WATCH_UNKNOWN });
    return true;
}

/* Updates world.queue, and sends the watch events for what has changed. */
static void observe(void)
{
    struct pawli_ordered_request list = { .op = PAWLI_ORDERED_LIST,
                                          .name = world.name,
                                          .wants_list = true };
    const struct pawli_entry *old = world.queue;
    size_t old_len = world.queue_len;

    assert_int_equal(call_store(&list), 0);
    if (list.entries == old)
        return;
    world.queue = (struct pawli_entry *)list.entries;
    world.queue_len = list.n_entries;
    world.records = world_alloc(world.queue_len * sizeof *world.records);
    for (size_t i = 0; i < world.queue_len; i++)
        (void)pawli_record_parse(world.queue[i].value, &world.records[i]);
    server.revision++;
    for (struct watcher **at = &server.watchers, *watcher; (watcher = *at) != NULL;) {
        bool whole_queue = watcher->watch != NULL && watcher->watch->entry.key[0] == '\0';

        for (size_t i = 0, j = 0; whole_queue && i < old_len; i++) {
            if (j < world.queue_len && world.queue[j].created == old[i].created)
                j++;
            else
                send_event(watcher, (struct event){ .deleted = old[i] });
        }
        if (watcher->watch == NULL || (!whole_queue && check_entry_watch(watcher)))
            *at = watcher->next;
        else
            at = &watcher->next;
    }
}

/* The newest node whose key begins with this text. */
static struct node *find_node(const char *text)
{
    for (size_t i = server.n_nodes; i-- > 0;)
        if (strncmp(server.nodes[i].key, text, strlen(text)) == 0)
            return &server.nodes[i];
    return NULL;
}

/* Makes the in-memory store behave like ZooKeeper. */
static int execute_in_session(struct message *message)
{
    struct pawli_ordered_request *request = &message->copy;
    struct node *node = find_node(message->id);
    struct pawli_entry *entries;
    int result;

    if (request->op == PAWLI_ORDERED_CREATE) {
        assert_true(server.n_nodes < NODES_MAX);
        node = &server.nodes[server.n_nodes++];
        (void)snprintf(node->key, sizeof node->key, "%.32s-%u-", message->id,
                       (unsigned)server.n_nodes);
        node->session = message->client->session;
    }
    if (node != NULL)
        request->id = node->key;
    request->lease_ms = request->op == PAWLI_ORDERED_CREATE ? RUN_NS / MS / 2 : 0;
    result = call_store(request);
    if (request->entry.created != 0)
        request->entry.session = find_node(request->entry.key)->session;
    request->ttl_ms = world.settings.session_ms;
    entries = (struct pawli_entry *)request->entries;
    for (size_t i = 0; i < request->n_entries && !request->wants_details; i++)
        entries[i].created = entries[i].version = entries[i].session = 0;
    return result;
}

static int execute_with_leases(struct pawli_ordered_request *request)
{
    struct pawli_entry *entries;
    int result;

    if (request->op == PAWLI_ORDERED_REMOVE && request->entry.created == world.checked_entry) {
        request->op = PAWLI_ORDERED_UPDATE;
        request->value = ENDED;
        request->still_queued = true;
    }
    result = call_store(request);
    entries = (struct pawli_entry *)request->entries;
    for (size_t i = 0; i < request->n_entries; i++)
        entries[i].has_ended = strcmp(entries[i].value, ENDED) == 0;
    return result;
}

static int execute_with_shared_leases(struct message *message)
{
    struct pawli_ordered_request *request = &message->copy;
    const struct shared_lease *lease = &message->lease;
    int result;

    if (lease->id != 0) {
        request->lease_ms = (lease->end_ns - world.now_ns - world.frozen_ns + MS - 1) / MS;
        if (request->lease_ms <= 0)
            return PAWL_EDEADLINE;
    }
    result = execute_with_leases(request);
    if (lease->id != 0 && request->ttl_ms > 0) {
        assert_true(server.n_shared_writes < SHARED_WRITES_MAX);
        server.shared_writes[server.n_shared_writes++] =
            (struct shared_write){ request->entry.session, lease->id };
        request->ttl_ms = (lease->sent_ns + lease->lease_ms * MS - message->sent_ns) / MS;
    }
    for (size_t i = 0; i < server.n_shared_writes; i++)
        if (server.shared_writes[i].session == request->entry.session)
            request->entry.session = server.shared_writes[i].lease_id;
    return result;
}

void world_delete(const struct pawli_entry *entry)
{
    struct pawli_ordered_request remove = {
        .op = PAWLI_ORDERED_REMOVE, .name = world.name, .id = "", .entry = *entry
    };

    assert_int_equal(call_store(&remove), 0);
}

static struct client *creator_of(const struct pawli_entry *entry)
{
    size_t i = server.n_creators - 1;

    while (server.creators[i].created != entry->created)
        i--;
    return server.creators[i].client;
}

static bool looks_dead(const struct client *client)
{
    bool is_dead = client->cut_ns != 0;
    bool lies = sim_chance(&world.rng, world.settings.lie_ppm);

    world.n_skipped_alive += lies && !is_dead;
    world.n_spared_dead += lies && is_dead;
    return is_dead != lies;
}

static void deliver_notification(struct pawli_timer *timer)
{
    struct notification *n = PAWLI_CONTAINER(timer, struct notification, timer);

    if (n->client->cut_ns == 0)
        pawli_ordered_entry_granted(&n->client->store, world.name->text, world.name->len, n->entry);
}

static void notify_creator(const struct pawli_entry *entry)
{
    struct notification *n = world_alloc(sizeof *n);

    *n = (struct notification){ .client = creator_of(entry), .entry = entry };
    world_after(delay_ns(NULL), &n->timer, deliver_notification);
}

/* Completes a removal. `first` is the index of the first entry that did not hold the lock before
 * it. Skips the entries from there on that would now hold it, but whose client looks dead. */
static void hand_off(struct message *message, size_t first)
{
    size_t end = first;

    for (observe(); end < pawli_count_holders(world.queue, world.queue_len); observe()) {
        struct client *client = creator_of(&world.queue[end]);

        if (looks_dead(client)) {
            client->was_skipped = true;
            world_delete(&world.queue[end]);
        } else {
            end++;
        }
    }
    message->n_admitted = end - first;
    message->admitted = message->n_admitted > 0 ? &world.queue[first] : NULL;
    for (size_t i = first; i < end && world.settings.notifies; i++)
        if (creator_of(&world.queue[i]) != message->client && !is_lost())
            notify_creator(&world.queue[i]);
}

static int execute_and_skip(struct message *message)
{
    struct pawli_ordered_request *request = &message->copy;
    size_t n_holders, n_other_holders = 0;
    int result;

    observe();
    n_holders = pawli_count_holders(world.queue, world.queue_len);
    for (size_t i = 0; i < n_holders; i++)
        n_other_holders += world.queue[i].created != request->entry.created;
    result = execute_with_leases(request);
    if (result == 0 && request->op == PAWLI_ORDERED_CREATE && request->ttl_ms > 0) {
        assert_true(server.n_creators < NODES_MAX);
        server.creators[server.n_creators++] =
            (struct creator){ request->entry.created, message->client };
    }
    if (result == 0 && request->op == PAWLI_ORDERED_REMOVE)
        hand_off(message, n_other_holders);
    return result;
}

static void omit_first_entry(struct pawli_ordered_request *request)
{
    request->entries++;
    request->n_entries--;
    world.n_occurred[DID_OMIT_HOLDERS]++;
}

/* Like PostgreSQL: while one more holder could join, the list begins as late as it may. */
static void omit_holders(struct pawli_ordered_request *request)
{
    const struct pawli_entry *entries = request->entries;
    size_t n = request->n_entries;

    if (n == 0 || request->wants_details || request->only_holders ||
        pawli_count_holders(entries, n) < n || n == pawli_capacity(entries->mode, entries->limit))
        return;
    while (request->n_entries > 1 && strcmp(request->entries->key, request->id) != 0)
        omit_first_entry(request);
}

static int execute(struct message *message)
{
    struct pawli_ordered_request *request = &message->copy;
    int result;

    if (world.settings.has_sessions)
        return execute_in_session(message);
    if (world.settings.skips_waiters) {
        result = execute_and_skip(message);
        if (world.settings.notifies)
            omit_holders(request);
        return result;
    }
    result = execute_with_shared_leases(message);
    while (request->n_entries > 0 && request->entries->created < request->list_from) {
        omit_first_entry(request);
        request->n_omitted++;
    }
    return result;
}

static void expire_session(struct client *client)
{
    for (size_t i = 0; i < world.queue_len; i++)
        if (find_node(world.queue[i].key)->session == client->session)
            world_delete(&world.queue[i]);
    client->has_expired = true;
    world.n_occurred[DID_EXPIRE_SESSION]++;
    observe();
}

/* ---- The transport ---- */

static void deliver_reply(struct pawli_timer *timer)
{
    struct message *message = PAWLI_CONTAINER(timer, struct message, reply);
    struct pawli_ordered_request *request = message->original;
    int result = message->client->cut_ns != 0 ? PAWL_EINDETERMINATE : message->result;

    if (result == 0) {
        request->entry = message->copy.entry;
        request->entries = message->copy.entries;
        request->n_entries = message->copy.n_entries;
        request->n_omitted = message->copy.n_omitted;
        request->revision = message->copy.revision;
        request->still_queued = message->copy.still_queued;
        request->list_again_ns = world.settings.has_no_watches ? 100 * MS : 0;
        request->ttl_ms = message->client->gets_no_ttl ? 0 : message->copy.ttl_ms;
        world.n_listed_entries += (int64_t)request->n_entries;
        for (size_t i = 0; i < message->n_admitted; i++)
            pawli_ordered_entry_granted(&message->client->store, world.name->text, world.name->len,
                                        &message->admitted[i]);
    }
    if (result == PAWLI_ENTRY_CHANGED)
        message->client->conflict_ns = world.now_ns;
    request->done(request, result, NULL);
}

static void deliver_request(struct pawli_timer *timer)
{
    struct message *message = PAWLI_CONTAINER(timer, struct message, arrival);
    struct client *client = message->client;
    int result = PAWL_EINDETERMINATE;

    if (client->write_error != 0 && message->copy.value != NULL) {
        result = client->write_error;
    } else if (client->cut_ns == 0) {
        result = execute(message);
        observe();
        message->copy.revision = server.revision;
    }
    if (!message->loses_reply)
        message->result = result;
    if (!pawli_timer_is_set(&message->reply) && message->reply.fire == NULL)
        world_after(message->result == PAWL_EINDETERMINATE
                        ? TIMEOUT_NS
                        : client->reply_delay_ns +
                              delay_ns(world.settings.has_sessions ? &client->last_reply_ns : NULL),
                    &message->reply, deliver_reply);
}

static struct shared_lease share_lease(struct client *client,
                                       const struct pawli_ordered_request *request)
{
    struct shared_lease *leases = client->leases;

    for (size_t i = 0; i < 2; i++) {
        if (pawli_ordered_can_share_lease(&client->store, request, leases[i].sent_ns,
                                          leases[i].lease_ms)) {
            world.n_reused_leases++;
            return leases[i];
        }
    }
    leases[1] = leases[0];
    leases[0] =
        (struct shared_lease){ .id = ++server.last_session,
                               .lease_ms = request->lease_ms,
                               .sent_ns = world.now_ns,
                               .end_ns = world.now_ns + world.frozen_ns + request->lease_ms * MS };
    return leases[0];
}

static int submit(struct pawli_ordered_store *store, struct pawli_ordered_request *request)
{
    struct client *client = PAWLI_CONTAINER(store, struct client, store);
    struct message *message = world_alloc(sizeof *message);
    int64_t arrival_ns = delay_ns(world.settings.has_sessions ? &client->last_request_ns : NULL);

    world.n_requests++;
    *message = (struct message){ .client = client,
                                 .original = request,
                                 .copy = *request,
                                 .sent_ns = world.now_ns,
                                 .loses_reply = is_lost(),
                                 .result = PAWL_EINDETERMINATE };
    (void)snprintf(message->id, sizeof message->id, "%s", request->id != NULL ? request->id : "-");
    message->copy.id = message->id;
    message->copy.value = duplicate_text(request->value);
    message->copy.n_entries = 0;
    message->copy.entry.value = NULL;
    if (world.settings.shares_leases && request->may_share_lease)
        message->lease = share_lease(client, request);
    if (world.settings.service_ns > 0) {
        if (server.busy_until_ns < world.now_ns + arrival_ns)
            server.busy_until_ns = world.now_ns + arrival_ns;
        arrival_ns = (server.busy_until_ns += world.settings.service_ns) - world.now_ns;
    }
    world.n_occurred[DID_LOSE_REPLY] += message->loses_reply;
    if (is_lost()) {
        world.n_occurred[DID_LOSE_REQUEST]++;
        world_after(TIMEOUT_NS, &message->reply, deliver_reply);
        if (!world.settings.has_late_writes || request->op == PAWLI_ORDERED_CREATE)
            return 0;
        message->loses_reply = true;
        world.n_occurred[DID_WRITE_LATE] += request->value != NULL;
        arrival_ns = sim_between(&world.rng, TIMEOUT_NS, 8 * TIMEOUT_NS);
    }
    world_after(arrival_ns, &message->arrival, deliver_request);
    return 0;
}

static void register_watcher(struct pawli_timer *timer)
{
    struct watcher *watcher = PAWLI_CONTAINER(timer, struct watcher, arrival);

    if (watcher->watch == NULL)
        return;
    if (watcher->watch->entry.key[0] == '\0' && watcher->watch->revision != server.revision)
        send_event(watcher, (struct event){ 0 });
    if (watcher->watch->entry.key[0] == '\0' || !check_entry_watch(watcher)) {
        watcher->next = server.watchers;
        server.watchers = watcher;
    }
}

static void *start_watch(struct pawli_ordered_store *store, struct pawli_ordered_watch *watch)
{
    struct watcher *watcher = world_alloc(sizeof *watcher);

    assert_true(pawli_name_equal(watch->name, world.name));
    world.n_requests++;
    watcher->client = PAWLI_CONTAINER(store, struct client, store);
    watcher->watch = watch;
    world_after(delay_ns(NULL), &watcher->arrival, register_watcher);
    return watcher;
}

static void stop_watch(void *watcher)
{
    ((struct watcher *)watcher)->watch = NULL;
}

static int64_t effective_lease_ms(struct pawli_ordered_store *store, int64_t session,
                                  int64_t lease_ms)
{
    (void)store, (void)session;
    return world.settings.has_sessions && lease_ms > world.settings.session_ms
               ? world.settings.session_ms
               : lease_ms;
}

void client_cut(struct client *client)
{
    if (client->cut_ns == 0)
        client->cut_ns = world.now_ns;
    client->was_cut = true;
    world.n_occurred[DID_PARTITION]++;
}

void client_heal(struct client *client)
{
    int64_t old_session = client->session;

    if (client->cut_ns == 0)
        return;
    client->cut_ns = 0;
    if (client->has_expired) {
        client->has_expired = false;
        client->session = ++server.last_session;
        pawli_ordered_session_lost(&client->store, old_session);
    }
    for (struct watcher *watcher = server.watchers; watcher != NULL; watcher = watcher->next)
        if (watcher->client == client)
            send_event(watcher, (struct event){ .ends_watch = true, .kind = PAWLI_WATCH_UNKNOWN });
    pawli_ordered_set_state(&client->store, 0, NULL);
}

void world_freeze(int64_t duration_ns)
{
    /* A real clock ticks between two requests. Otherwise a request from just before the freeze
     * would have the same time as one from after it. */
    world.now_ns++;
    world.frozen_ns += duration_ns;
    world.n_occurred[DID_FREEZE]++;
    observe();
    if (!world.settings.has_sessions || duration_ns < world.settings.session_ms * MS)
        return;
    for (int i = 0; i < world.settings.n_clients; i++) {
        client_cut(&world.clients[i]);
        expire_session(&world.clients[i]);
    }
}

/* ---- Running ---- */

/* These two replace the system's clocks. */
int64_t pawli_boot_ns(void)
{
    return world.now_ns + (server.is_running ? world.frozen_ns : 0);
}

int64_t pawli_real_ns(void)
{
    return world.now_ns + world.frozen_ns + 1700000000000 * MS;
}

static void ignore_state(void *arg, int result, const char *detail)
{
    (void)arg, (void)result, (void)detail;
}

void world_start(uint64_t seed, struct settings settings)
{
    static const struct pawl_client_options options = { .command_timeout_ms = 1000 };
    /* The connection never reports a failure, as if the server were paused. */
    static struct pawli_ordered_transport transport = { .submit = submit,
                                                        .ended_detail = ENDED,
                                                        .unwatch = stop_watch,
                                                        .effective_lease_ms = effective_lease_ms };
    static unsigned n_runs;
    struct pawli_url url = { 0 };
    struct pawli_store *store = NULL;

    if (settings.session_ms == 0)
        settings.session_ms = SESSION_TIMEOUT_MS;
    world = (struct world){ .settings = settings, .seed = seed };
    world.now_ns = (int64_t)(seed + 1) * RUN_NS;
    (void)sigaction(SIGABRT, &(struct sigaction){ .sa_handler = on_abort }, NULL);
    sim_rng_init(&world.rng, seed, 0);
    pawli_list_init(&allocations);
    assert_int_equal(pawli_name_new(NULL, "k", 1, &world.name), 0);
    assert_int_equal(pawli_loop_new(&world.loop), 0);
    assert_int_equal(pawli_loop_new(&server.loop), 0);

    server.env = (struct pawli_store_env){ .loop = server.loop, .options = &options };
    (void)snprintf(url.endpoints[0].host, sizeof url.endpoints[0].host, "%u", n_runs++);
    assert_int_equal(pawli_memory_backend.open(&url, &server.env, &store), 0);
    server.store = PAWLI_CONTAINER(store, struct pawli_ordered_store, base);
    server.watchers = NULL;
    server.n_nodes = server.n_shared_writes = server.n_creators = 0;
    server.busy_until_ns = 0;

    transport.entries_expire = transport.watches_queue = !settings.has_sessions;
    transport.reports_grants = settings.skips_waiters;
    transport.anchor_depth = settings.anchor_depth;
    transport.watch = settings.has_no_watches ? NULL : start_watch;
    client_env = (struct pawli_store_env){ .loop = world.loop,
                                           .options = &options,
                                           .holder_info = "host 1 1 boot",
                                           .fixed_holder_info = "host 1 1 boot " PAWLI_FIXED_LEASE,
                                           .freeze = &world.freeze,
                                           .state = ignore_state };
    for (int i = 0; i < settings.n_clients; i++) {
        pawli_ordered_init(&world.clients[i].store, NULL, &transport, &client_env);
        world.clients[i].session = ++server.last_session;
    }
}

void world_run(int64_t duration_ns)
{
    int64_t end_ns = world.now_ns + duration_ns;

    while (world.now_ns < end_ns) {
        int64_t next_ns = pawli_loop_next_timer_ns(world.loop);

        /* Small steps, so that expiries are seen in time. */
        if (next_ns > world.now_ns + 50 * MS)
            next_ns = world.now_ns + 50 * MS;
        if (next_ns > world.now_ns)
            world.now_ns = next_ns;
        observe();
        for (int i = 0; i < world.settings.n_clients && world.settings.has_sessions; i++) {
            struct client *client = &world.clients[i];

            if (client->cut_ns != 0 && !client->has_expired &&
                world.now_ns >= client->cut_ns + world.settings.session_ms * MS)
                expire_session(client);
        }
        pawli_loop_work(world.loop);
        if (world.check != NULL)
            world.check();
    }
}

void world_stop(void)
{
    for (int i = 0; i < world.settings.n_clients; i++) {
        CHECK(pawli_list_empty(&world.clients[i].store.contenders), "no contender is left behind");
        pawli_ordered_close(&world.clients[i].store);
    }
    pawli_memory_backend.close(&server.store->base);
    pawli_loop_free(server.loop);
    pawli_loop_free(world.loop);
    pawli_name_unref(world.name);
    while (!pawli_list_empty(&allocations))
        free(pawli_list_pop(&allocations));
}
