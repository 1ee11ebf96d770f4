-- The layouts of KEYS and ARGV. operations.c builds them, and must change together with this file.

-- A lock has KEYS_PER_LOCK keys, which the client sends in this order:
--   the lock record (record.lua)
--   the wait queue (queue.lua)
--   the heartbeats of the waiting clients (queue.lua)
--   the tombstones (hold.lua)
--   the token counter (token.lua)
-- The key of the recovery marker (recovery.lua) follows, unless the client has recovery_period=0.
--
-- acquire, release, heartbeat, force, reclaim and init use this layout, with two variants:
--   A batch of acquires for different locks has these keys for each request, and then one marker.
--   A release in a migrating cluster slot has only the first key, because the other keys may be on
--   another node.
-- The other scripts need other keys, and name them at their top.
local LOCK_KEY = 1
local QUEUE_KEY = 2
local HEARTBEATS_KEY = 3
local TOMBSTONES_KEY = 4
local COUNTER_KEY = 5
local MARKER_KEY = KEYS_PER_LOCK + 1

-- The distances from a lock's first key, for a batch that has the keys of several locks.
local QUEUE_OFFSET = QUEUE_KEY - LOCK_KEY
local TOMBSTONES_OFFSET = TOMBSTONES_KEY - LOCK_KEY
local COUNTER_OFFSET = COUNTER_KEY - LOCK_KEY
local LAST_KEY_OFFSET = KEYS_PER_LOCK - 1

-- In acquire, release and heartbeat, ARGV[1] has the values that the whole call shares. They are
-- packed into one argument, which Redis handles faster than several short ones. Each further
-- argument is an encoded hold (hold.lua).
local N_SHARED_ARGS = 1
local FIRST_HOLD_ARG = N_SHARED_ARGS + 1

-- The formats of ARGV[1] for struct.unpack, in which each 's' reads one NUL-terminated string. Each
-- script explains its fields.
-- settings, not_after_us, min_token, old_ticket, latency_us
local ACQUIRE_FORMAT = 'sssss'
-- settings, subscriber, min_token, min_hold_ms, tombstone_until_us, successor_ids, token
local RELEASE_FORMAT = 'sssssss'
-- settings, subscriber, min_token, latency_us, successor_id
local HEARTBEAT_FORMAT = 'sssss'

-- In renew, two shared arguments are followed by one packed argument for each lock.
local N_RENEW_SHARED_ARGS = 2
-- plain_field, expected, lease_ms, owner, holds
local RENEWAL_FORMAT = 'sssss'
-- The first three of those fields, which are all that the fast path needs.
local RENEWAL_UP_TO_LEASE = 'sss'

-- In call_in, four shared arguments are followed by one packed argument for each claim.
local N_CALL_IN_SHARED_ARGS = 4
-- owner, id, token, ttl_ms, first_ttl_ms
local CLAIM_FORMAT = 'sssss'
