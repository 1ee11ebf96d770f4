/* The switchover proof of a Cluster primary that has run MIGRATE. One held lock is in a slot that
 * can move to another shard and back. The failover loses no write, which switchover.pml covers.
 * The preStop hook can record the primary's state at any time, and a record can be arbitrarily old.
 *
 * Safety: after a proof, the new primary does not serve the slot without having the lock.
 *
 * Broken variants that must fail:
 *   -DANY_COUNT    the record may be from before the last MIGRATE
 *   -DANY_SLOTS    the new primary may serve other slots than the record lists
 *   -DSLOTS_FIRST  the hook reads the slots before the count
 * -DREACH must fail too: it shows that a proof can follow a migration.
 */
#ifndef ANY_COUNT
#define ANY_COUNT 0
#endif
#ifndef ANY_SLOTS
#define ANY_SLOTS 0
#endif

mtype = { SERVED, MIGRATING, GONE };

mtype slot = SERVED, replica_slot = SERVED, recorded_slot;
bit has_lock = 1;
byte n_calls, recorded_calls;

active proctype hook() {
    mtype seen_slot;
    byte seen_calls;

    do
    ::
#ifdef SLOTS_FIRST
        seen_slot = slot; seen_calls = n_calls;
#else
        seen_calls = n_calls; seen_slot = slot;
#endif
        d_step { recorded_calls = seen_calls; recorded_slot = seen_slot }
    od
}

active proctype shard() {
    do
    :: slot == SERVED -> slot = MIGRATING
    :: d_step { slot == MIGRATING && has_lock && n_calls < 3 -> has_lock = 0; n_calls++ }
    :: slot == MIGRATING && !has_lock -> slot = GONE
    :: slot == GONE -> has_lock = 1; slot = SERVED
    :: slot != MIGRATING -> replica_slot = slot
    :: break
    od;
    if
    /* model: migration/proof */
    :: n_calls == 0 || (recorded_calls == n_calls || ANY_COUNT) &&
                       (recorded_slot == replica_slot || ANY_SLOTS) ->
#ifdef REACH
        assert(n_calls == 0);
#endif
        assert(has_lock || replica_slot == GONE)
    :: else
    fi
}
