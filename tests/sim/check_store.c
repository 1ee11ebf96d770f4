/*
 * Store invariants, checked after each command: no conflicting grants (I1), the displayed
 * counts match the holds (I4), tokens increase, and holds end only by release, revocation or
 * expiry.
 */
#include "check_store.h"
#include "platform/libc.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "backend/redis/protocol/script_texts.h"
#include "check_results.h"
#include "core/validity.h"

/* ---- reading the store ---- */

static struct sim_snap *add_holder(struct sim_record *record, int64_t expire_ms)
{
    struct sim_snap *snap;

    record->holder =
        fr_grow(record->holder, record->n_holders, &record->capacity, sizeof *record->holder);
    snap = &record->holder[record->n_holders++];
    memset(snap, 0, offsetof(struct sim_snap, id));
    snap->live = true;
    snap->expire_ms = snap->end_ms = expire_ms;
    return snap;
}

/* Reads a holder of a group record. The format is in docs/protocol.md. */
static void read_group_holder(struct sim_world *w, int64_t now_ms, const struct fr_entry *entry,
                              const struct fr_pair *pair, struct sim_record *record)
{
    enum { TOKEN, GRANTED, LIFETIME, EXPIRES, LEASE, LONGEST_LEASE, MIN_HOLD, REVOKED, N_NUMBERS };
    const char *owner = strchr(pair->field.data, ' ');
    char *text = pair->value.data;
    int64_t number[N_NUMBERS];
    int64_t n_handles = 0, end_ms;
    char count_name[TEXT_MAX + 24];
    struct fr_bytes count_field;
    const struct fr_bytes *count;
    struct sim_snap *snap;

    for (int i = 0; i < N_NUMBERS; i++)
        number[i] = strtoll(text, &text, 10);
    if (owner == NULL || *text != '\n') {
        sim_fail(w, "field %s of a group is not a holder", pair->field.data);
        return;
    }
    for (const char *at = text; (at = strstr(at, ":m")) != NULL; at++)
        number[MIN_HOLD] = MAX(number[MIN_HOLD], strtoll(at + 2, NULL, 10));
    end_ms = number[EXPIRES];
    if (number[MIN_HOLD] > 0 && number[REVOKED] == 0 && text[1] != '\n')
        end_ms = MAX(end_ms, number[GRANTED] + number[MIN_HOLD]);
    if (end_ms < now_ms)
        return;
    if (end_ms > entry->expire_ms)
        sim_fail(w, "a group expires before one of its holders");
    snap = add_holder(record, number[EXPIRES]);
    snap->end_ms = end_ms;
    snap->token = (uint64_t)number[TOKEN];
    snap->granted_ms = number[GRANTED];
    snap->lifetime_ms = number[LIFETIME];
    snap->revoked = number[REVOKED] != 0;
    (void)snprintf(snap->owner, sizeof snap->owner, "%s", owner + 1);
    for (text++; *text != '\n' && snap->n_ids < IDS_MAX; text++) {
        (void)snprintf(snap->id[snap->n_ids++], 33, "%.32s", text);
        text = text[33] == 'm' ? strchr(text + 33, ':') : text + 32;
        n_handles += strtoll(text + strlen(":0:"), &text, 10);
    }
    (void)snprintf(count_name, sizeof count_name, snap->n_ids > 0 ? "%s" : "%s:%llu", snap->owner,
                   (unsigned long long)snap->token);
    count_field = fr_text(count_name);
    count = fr_hash_get(entry, &count_field);
    if (count == NULL || strtoll(count->data, NULL, 10) != n_handles || n_handles < snap->n_ids)
        sim_fail(w, "I4: a holder with %d holds shows the count %s", snap->n_ids,
                 count != NULL ? count->data : "(none)");
}

static int compare_tokens(const void *a, const void *b)
{
    const struct sim_snap *x = a, *y = b;

    return (x->token > y->token) - (x->token < y->token);
}

static void read_group(struct sim_world *w, int64_t now_ms, const struct fr_entry *entry,
                       const struct fr_pair *header, struct sim_record *record)
{
    size_t n_stored = 0;

    record->mode = (enum pawl_mode)(header->value.data[1] - '0');
    record->limit = (int)strtol(header->value.data + 2, NULL, 10);
    for (size_t i = 0; i < entry->n; i++) {
        if (&entry->pair[i] != header && entry->pair[i].field.data[0] == '@') {
            read_group_holder(w, now_ms, entry, &entry->pair[i], record);
            n_stored++;
        }
    }
    if (n_stored == 0 || entry->n != 1 + 2 * n_stored)
        sim_fail(w, "I4: a group has %zu fields for %zu holders", entry->n, n_stored);
    if (record->n_holders < 2)
        return;
    qsort(record->holder, record->n_holders, sizeof *record->holder, compare_tokens);
    if (record->mode != PAWL_MODE_SHARED && record->n_holders > (size_t)record->limit)
        sim_fail(w, "I1: %zu holders with a limit of %d", record->n_holders, record->limit);
}

/* A client releases a plain record with HDEL, so it must have exactly the fields of one hold id. */
static void read_plain(struct sim_world *w, const struct fr_entry *entry, struct sim_record *record)
{
    const struct fr_pair *count = &entry->pair[0], *grant = &entry->pair[entry->n - 1];
    struct sim_snap *snap = add_holder(record, entry->expire_ms);
    char *rest;

    if (entry->n != 2 || grant->field.len != 33 || count->field.len < 33 ||
        strcmp(count->field.data + count->field.len - 32, grant->field.data + 1) != 0 ||
        strtoll(count->value.data, NULL, 10) < 1) {
        sim_fail(w, "I4: a record with %zu fields is neither plain nor a group", entry->n);
        return;
    }
    (void)snprintf(snap->owner, sizeof snap->owner, "%.*s", (int)count->field.len - 33,
                   count->field.data);
    memcpy(snap->id[snap->n_ids++], grant->field.data + 1, 33);
    snap->granted_ms = strtoll(grant->value.data, &rest, 10) / 1000;
    snap->token = strtoull(rest, &rest, 10);
    (void)strtoll(rest, &rest, 10); /* the lease */
    snap->lifetime_ms = strtoll(rest, NULL, 10);
}

void sim_record_read(struct sim_world *w, const struct fr_db *db, const struct sim_lock_state *lock,
                     struct sim_record *record)
{
    const struct fr_entry *entry = fr_peek(db, &lock->key);

    *record = (struct sim_record){ .holder = record->holder, .capacity = record->capacity };
    if (entry == NULL || entry->type != FR_HASH)
        return;
    if (entry->expire_ms == FR_NO_EXPIRE && !lock->persisted)
        sim_fail(w, "a lock without an expiry");
    for (size_t i = 0; i < entry->n; i++) {
        if (fr_is(&entry->pair[i].field, "@t") && entry->pair[i].value.data[0] == 'm') {
            read_group(w, fr_now_ms(db), entry, &entry->pair[i], record);
            return;
        }
    }
    read_plain(w, entry, record);
}

const struct sim_snap *sim_holder(const struct sim_record *record, uint64_t token)
{
    static const struct sim_snap absent;

    for (size_t i = 0; i < record->n_holders; i++)
        if (record->holder[i].token == token)
            return &record->holder[i];
    return &absent;
}

bool sim_has_id(const struct sim_snap *snap, const char *id)
{
    for (int i = 0; i < snap->n_ids; i++)
        if (memcmp(snap->id[i], id, 32) == 0)
            return true;
    return false;
}

/* ---- classifying commands ---- */

static const char *script_of(const struct fr_bytes *argv, size_t argc)
{
    if (fr_is(&argv[0], "HDEL"))
        return "plain release";
    if (argc < 3 || !(fr_is(&argv[0], "EVALSHA") || fr_is(&argv[0], "EVAL")))
        return "";
    for (size_t i = 0; pawli_script_texts[i] != NULL; i++) {
        const struct pawli_script_text *text = pawli_script_texts[i];

        if (argv[0].len == 7
                ? fr_is(&argv[1], text->sha)
                : argv[1].len == text->len && memcmp(argv[1].data, text->text, text->len) == 0)
            return text->name;
    }
    return "";
}

const struct fr_bytes *sim_script_arg(const struct fr_bytes *argv, size_t argc, const char *script,
                                      size_t index)
{
    if (strcmp(script_of(argv, argc), script) != 0)
        return NULL;
    return &argv[3 + strtoul(argv[2].data, NULL, 10) + index];
}

const char *sim_field(const struct fr_bytes *arg, unsigned field)
{
    const char *text = arg->data;

    for (unsigned i = 0; i < field; i++)
        text += strlen(text) + 1;
    return text;
}

static bool names(const struct fr_bytes *argv, size_t argc, const char *text)
{
    size_t len = strlen(text);

    for (size_t i = 3; i < argc; i++)
        if (memmem(argv[i].data, argv[i].len, text, len) != NULL)
            return true;
    return false;
}

struct command {
    const struct fr_bytes *argv;
    size_t argc;
    const char *script; /* "" if not a pawl script */
    bool by_operator;
};

/* Returns 0 if @cmd is another script. */
static int64_t number_arg(const struct command *cmd, const char *script, unsigned field)
{
    const struct fr_bytes *arg = sim_script_arg(cmd->argv, cmd->argc, script, ARG_REQUEST);

    return arg == NULL ? 0 : strtoll(sim_field(arg, field), NULL, 10);
}

/* Returns true if @cmd may remove @id before it expires. */
static bool may_end(const struct command *cmd, const char *id)
{
    if (cmd->by_operator || strcmp(cmd->script, "force") == 0)
        return true;
    if (strstr(cmd->script, "release") != NULL)
        return names(cmd->argv, cmd->argc, id);
    return false;
}

/* Returns true if @cmd may grant the lock, directly or by handoff. */
static bool grants(const struct command *cmd)
{
    static const char *const scripts[] = { "acquire", "release", "heartbeat", "force" };

    for (size_t i = 0; i < sizeof scripts / sizeof *scripts; i++)
        if (strcmp(cmd->script, scripts[i]) == 0)
            return true;
    return false;
}

/* ---- comparing ---- */

struct sim_grant *sim_grant_find(struct sim_lock_state *lock, uint64_t token, const char *owner)
{
    for (size_t i = lock->n_grants; i > 0; i--)
        if (lock->grant[i - 1].token == token &&
            (owner == NULL || strcmp(lock->grant[i - 1].owner, owner) == 0))
            return &lock->grant[i - 1];
    return NULL;
}

struct sim_grant *sim_grant_of(struct sim_lock_state *lock, uint64_t token, const char *owner,
                               const char *id)
{
    for (size_t i = lock->n_grants; i > 0; i--) {
        struct sim_grant *grant = &lock->grant[i - 1];

        for (int k = 0; k < grant->n_ids; k++)
            if (grant->token == token && strcmp(grant->id[k], id) == 0)
                return grant;
    }
    return sim_grant_find(lock, token, owner);
}

/* Treats a key without a TTL as expiring in 30 days. */
static int64_t left_ms_of(struct sim_world *w, int64_t expire_ms)
{
    return expire_ms == FR_NO_EXPIRE ? INT64_C(2592000000) : expire_ms - sim_server_us(w) / 1000;
}

void sim_grant_void(struct sim_world *w, const struct sim_snap *snap, struct sim_grant *grant)
{
    int64_t left_ms = left_ms_of(w, snap->expire_ms);

    if (grant->void_ns != 0)
        return;
    /* Ignore time added by PERSIST or a backward clock step. */
    if (left_ms > grant->lease_ms)
        left_ms = grant->lease_ms;
    grant->void_ns = w->now_ns;
    grant->true_end_ns = w->now_ns + left_ms * SIM_MS;
}

/* A released holder stays until its minimum hold time has passed, unless an operator steps in. */
static void check_min_hold(struct sim_world *w, struct sim_grant *grant, const struct sim_snap *was,
                           const struct sim_snap *now, const struct command *cmd)
{
    int64_t now_ms = fr_now_ms(&w->server.db);
    int64_t start_ms = was->granted_ms < now_ms ? was->granted_ms : now_ms;
    int64_t min_hold_ms = number_arg(cmd, "release", RELEASE_MIN_HOLD);

    if (cmd->by_operator || strcmp(cmd->script, "force") == 0 || was->revoked)
        return;
    if (was->n_ids == 0 && (!now->live || now->n_ids > 0))
        sim_fail(w, "script '%s' ended a minimum hold", cmd->script);
    if (!now->live && strcmp(cmd->script, "release") != 0 && was->expire_ms < now_ms)
        sim_fail(w, "script '%s' ended the minimum hold of an expired lease", cmd->script);
    if (now->n_ids >= was->n_ids)
        return;
    if (min_hold_ms > grant->min_hold_ms)
        grant->min_hold_ms = min_hold_ms;
    if (now->n_ids == 0 && (now->live ? now->expire_ms : now_ms) < start_ms + grant->min_hold_ms)
        sim_fail(w, "a release did not keep the lock for its minimum hold time");
}

static void check_ended(struct sim_world *w, struct sim_lock_state *lock,
                        const struct sim_snap *was, const struct sim_snap *now,
                        const struct command *cmd)
{
    bool expired = fr_now_ms(&w->server.db) > was->expire_ms;
    bool other = !now->live || now->token != was->token;
    struct sim_grant *grant = sim_grant_find(lock, was->token, was->owner);

    for (int i = 0; i < was->n_ids; i++)
        if ((other || !sim_has_id(now, was->id[i])) && !expired && !may_end(cmd, was->id[i]))
            sim_fail(w, "a live hold vanished without its release (script '%s')", cmd->script);
    if (fr_now_ms(&w->server.db) <= was->end_ms && grant != NULL)
        check_min_hold(w, grant, was, now, cmd);
    if (expired && other && was->n_ids > 0 && w->fault_free &&
        (grant == NULL || grant->late_reentry_ns == 0))
        sim_fail(w, "a lock expired unreleased without a fault");
    if (other && grant != NULL && grant->end_ns == PAWLI_NEVER) {
        grant->end_ns = w->now_ns;
        if (!expired && strcmp(cmd->script, "force") == 0)
            sim_grant_void(w, was, grant);
    }
}

/*
 * An acquire that arrives after its tombstone must be rejected. Its earlier queue entry may still
 * receive a provisional grant, which expires; these are only counted.
 */
static void check_tombs(struct sim_check *check, const char *id, const struct command *cmd)
{
    struct sim_world *w = check->w;

    for (size_t i = 0; i < check->n_tombs; i++) {
        if (strcmp(check->tomb[i].id, id) != 0 || check->tomb[i].until_us < w->server.db.now_us)
            continue;
        if (names(cmd->argv, cmd->argc, id))
            sim_fail(w, "a tombstoned hold ID was granted");
        w->n_orphans++;
    }
}

static void check_ids(struct sim_check *check, const struct sim_snap *was, struct sim_grant *grant,
                      const struct sim_snap *now, const struct command *cmd)
{
    struct sim_world *w = check->w;

    for (int i = 0; i < now->n_ids; i++) {
        bool known = false;

        for (int k = 0; k < grant->n_ids && !known; k++)
            known = strcmp(grant->id[k], now->id[i]) == 0;
        if (known && sim_has_id(was, now->id[i]))
            continue;
        if (!known && !grants(cmd))
            sim_fail(w, "script '%s' granted to an id", cmd->script);
        if (strcmp(cmd->script, "acquire") == 0 && names(cmd->argv, cmd->argc, now->id[i]) &&
            number_arg(cmd, "acquire", ACQUIRE_NOT_AFTER) < w->server.db.now_us)
            sim_fail(w, "a request that came after its deadline was granted");
        if (!check->tombs_void)
            check_tombs(check, now->id[i], cmd);
        if (!known && grant->n_ids < IDS_MAX)
            memcpy(grant->id[grant->n_ids++], now->id[i], 33);
    }
}

static struct sim_grant *new_grant(struct sim_check *check, struct sim_lock_state *lock,
                                   const struct sim_snap *now)
{
    struct sim_world *w = check->w;
    struct sim_grant *grant;
    bool may_fall = w->data_lost && w->server.db.now_us < w->server_max_us;

    if (now->token <= lock->max_token && !may_fall)
        sim_fail(w, "the token fell from %llu to %llu", (unsigned long long)lock->max_token,
                 (unsigned long long)now->token);
    if (now->token > lock->max_token)
        lock->max_token = now->token;
    lock->grant = fr_grow(lock->grant, lock->n_grants, &lock->capacity, sizeof *lock->grant);
    grant = &lock->grant[lock->n_grants++];
    memset(grant, 0, sizeof *grant);
    grant->token = now->token;
    memcpy(grant->owner, now->owner, sizeof grant->owner);
    grant->end_ns = PAWLI_NEVER;
    w->n_grants++;
    sim_log(w, "granted", lock - check->lock, now->n_ids);
    return grant;
}

/*
 * The client discards a re-entry granted within the safety margin of the hard deadline and retries.
 * That hold ID is never released.
 */
static bool enters_too_late(const struct sim_world *w, const struct command *cmd, int64_t left_ms)
{
    const struct fr_bytes *hold = sim_script_arg(cmd->argv, cmd->argc, "acquire", ARG_HOLD);

    return hold != NULL &&
           left_ms * SIM_MS <= pawli_margin_ns(strtoll(sim_field(hold, HOLD_TERMS), NULL, 10)) +
                                   4 * w->plan.latency_ns;
}

/* Checks every handle of @lock. Called when it is granted or its expiry moves earlier. */
static void check_handles(struct sim_check *check, struct sim_lock_state *lock)
{
    struct pawli_list *node = check->handles.next;

    while (node != &check->handles) {
        struct sim_handle *handle = PAWLI_CONTAINER(node, struct sim_handle, link);

        node = node->next;
        if (&check->lock[handle->lock_number] == lock && !sim_stopped(handle->client))
            (void)sim_check_handle(check->w, handle);
    }
}

static const struct sim_grant *newest_of(const struct sim_lock_state *lock)
{
    return lock->n_grants == 0 ? NULL : &lock->grant[lock->n_grants - 1];
}

static bool knows_ids(const struct sim_grant *grant, const struct sim_snap *now)
{
    for (int k = 0; k < grant->n_ids; k++)
        if (sim_has_id(now, grant->id[k]))
            return true;
    return false;
}

/*
 * A backward clock step can revive an expired holder, which is not a new grant. It is new if
 * another exclusive grant came in between, or if a retry after data loss got the same token.
 */
static bool is_revived(const struct sim_world *w, const struct sim_lock_state *lock,
                       const struct sim_grant *grant, const struct sim_snap *now,
                       const struct command *cmd)
{
    return grant != NULL && (now->n_ids == 0 || knows_ids(grant, now)) &&
           (lock->record.mode != PAWL_MODE_EXCLUSIVE || grant == newest_of(lock)) &&
           !(w->data_lost && grant->void_ns != 0 && strcmp(cmd->script, "acquire") == 0);
}

static void check_holder(struct sim_check *check, struct sim_lock_state *lock,
                         const struct sim_snap *now, const struct command *cmd)
{
    struct sim_world *w = check->w;
    const struct sim_snap *was = sim_holder(&lock->previous, now->token);
    struct sim_grant *grant = sim_grant_find(lock, now->token, now->owner);
    int64_t left_ms = left_ms_of(w, now->expire_ms);
    bool fresh = !was->live || grant == NULL;

    if (fresh && !is_revived(w, lock, grant, now, cmd)) {
        grant = new_grant(check, lock, now);
        sim_queue_granted(check, lock, now->id[0]);
    }
    grant->end_ns = PAWLI_NEVER;
    if (now->expire_ms != FR_NO_EXPIRE && left_ms > grant->lease_ms)
        grant->lease_ms = left_ms;
    if (!cmd->by_operator && !fresh && now->expire_ms != FR_NO_EXPIRE &&
        w->now_ns + left_ms * SIM_MS >= grant->true_end_ns)
        grant->void_ns = 0; /* the TTL covers the holder's deadline again */
    if (grant->revoked && !fresh && !cmd->by_operator && !lock->persisted &&
        now->expire_ms > was->expire_ms + 1)
        sim_fail(w, "a revoked lock was given more time by '%s'", cmd->script);
    grant->revoked = grant->revoked || now->revoked;
    if (!fresh && now->n_ids > was->n_ids && enters_too_late(w, cmd, left_ms))
        grant->late_reentry_ns = w->now_ns;
    check_ids(check, was, grant, now, cmd);
    if (w->verbose && cmd->script[0] != 'i')
        printf("              %s: mode %d, token %llu, owner %.4s, %d ids, %lld ms left\n",
               lock->key.data, (int)lock->record.mode, (unsigned long long)now->token, now->owner,
               now->n_ids, (long long)left_ms);
}

static void check_lock(struct sim_check *check, struct sim_lock_state *lock,
                       const struct command *cmd)
{
    struct sim_record spare = lock->previous;
    size_t n_grants = lock->n_grants;
    bool shortened = false;

    lock->previous = lock->record;
    lock->record = spare;
    sim_record_read(check->w, &check->w->server.db, lock, &lock->record);
    if (sim_failed(check->w))
        return;
    for (size_t i = 0; i < lock->previous.n_holders; i++) {
        const struct sim_snap *was = &lock->previous.holder[i];
        const struct sim_snap *now = sim_holder(&lock->record, was->token);

        check_ended(check->w, lock, was, now, cmd);
        shortened |= now->expire_ms < was->expire_ms;
    }
    for (size_t i = 0; i < lock->record.n_holders; i++)
        check_holder(check, lock, &lock->record.holder[i], cmd);
    if (lock->n_grants > n_grants || shortened || lock->record.mode != lock->previous.mode)
        check_handles(check, lock);
}

/* ---- after each command ---- */

static void deliver_duplicate(struct sim_world *w, void *arg, int64_t frame)
{
    (void)arg;
    sim_log(w, "duplicated", frame, 0);
    sim_check_replay(w, frame);
}

static void keep_frame(struct sim_check *check, const struct fr_bytes *argv, size_t argc)
{
    struct fr_out *frame = &check->frame[check->n_frames++ % FRAMES_MAX];
    struct sim_world *w = check->w;

    if (w->now_ns < w->duplicate_until_ns && sim_chance(&w->net_rng, 200000))
        sim_at(w, w->now_ns + sim_request_delay_ns(w), deliver_duplicate, NULL,
               frame - check->frame);
    frame->len = 0;
    fr_array(frame, argc);
    for (size_t i = 0; i < argc; i++)
        fr_bulk(frame, argv[i].data, argv[i].len);
}

static void note_tomb(struct sim_check *check, const struct command *cmd)
{
    struct sim_tomb *tomb = &check->tomb[check->n_tombs % DONE_MAX];
    const struct fr_out *reply = &check->w->server.scratch;
    int64_t until_us = number_arg(cmd, "release", RELEASE_TOMBSTONE);

    if (reply->len >= 9 && memcmp(reply->data, "-NOSCRIPT", 9) == 0)
        return; /* the release did not run */
    if (until_us == 0 || check->w->server.db.oom || check->w->server.db.misconf)
        return;
    if (check->n_tombs < DONE_MAX)
        check->n_tombs++;
    memcpy(tomb->id,
           sim_field(sim_script_arg(cmd->argv, cmd->argc, "release", ARG_HOLD), HOLD_GRANT_FIELD) +
               1,
           sizeof tomb->id);
    tomb->until_us = until_us;
}

static void print_hold_ids(const struct fr_bytes *argv, size_t argc)
{
    for (size_t i = 3; i < argc; i++) {
        const char *at = memchr(argv[i].data, '@', argv[i].len);

        if (at != NULL)
            printf("              %.4s\n", at + 1);
    }
}

void sim_before(void *arg, const struct fr_bytes *argv, size_t argc)
{
    struct sim_check *check = arg;
    const char *script = script_of(argv, argc);

    if (check->w->plan.n_nodes == 0)
        sim_queue_before(check, argv, argc);
    if (strstr(script, "release") != NULL || strcmp(script, "force") == 0)
        sim_observers_update(check->w);
}

void sim_watch(void *arg, const struct fr_bytes *argv, size_t argc)
{
    struct sim_check *check = arg;
    struct command cmd = { .argv = argv,
                           .argc = argc,
                           .script = script_of(argv, argc),
                           .by_operator = check->by_operator };

    if (cmd.script[0] != '\0' && strcmp(cmd.script, "probe") != 0) {
        check->n_scripts++;
        if (check->keeps_frames && !check->replaying)
            keep_frame(check, argv, argc);
    }
    cmd.by_operator = cmd.script[0] == '\0';
    sim_log(check->w, cmd.script[0] == '\0' ? "command" : cmd.script, (int64_t)argc, 0);
    if (check->w->verbose && cmd.script[0] != '\0')
        print_hold_ids(argv, argc);
    if (cmd.script[0] != '\0')
        sim_observers_update(check->w);
    if (check->w->plan.failover)
        return;
    for (int i = 0; i < check->w->plan.n_locks; i++)
        check_lock(check, &check->lock[i], &cmd);
    if (strcmp(cmd.script, "release") == 0)
        note_tomb(check, &cmd);
    /* An expired tombstone may be pruned, and a backward clock step does not bring it back. */
    for (size_t i = 0; i < check->n_tombs; i++)
        if (check->tomb[i].until_us < check->w->server.db.now_us)
            check->tomb[i].until_us = 0;
}
