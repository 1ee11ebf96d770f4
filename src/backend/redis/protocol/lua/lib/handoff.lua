-- Handoff: a script that frees a lock, or finds room in it, grants it to the first live waiters.
--
-- A waiter may be frozen, so its grant is provisional: it is short, and the waiter confirms it with
-- a heartbeat before its work starts. To save that round trip, a client can name its waiter as a
-- successor, which then gets the full lease at once. It does so in its own release of a mutex or a
-- semaphore. For a mutex, it also does so in a heartbeat, once notified that the waiter is next.

-- A successor that freezes blocks the lock for a lease. After longer work than this, one round trip
-- is not worth that risk.
local SUCCESSOR_TIMEOUT_US = 100000
-- A waiter is dead if its client has been silent for this long.
local WAITER_TIMEOUT_US = 1500000
-- A client that has been silent for this long has missed a heartbeat.
local HEARTBEAT_OVERDUE_US = 1000000
-- These limits bound the time for which one script blocks the server.
local MAX_SKIPPED_WAITERS = 1000
local MAX_OVERDUE_WAITERS = 128
-- A lock with this many holders has a crowd: see admit_waiters.
local CROWD_SIZE = 256

-- Outcomes of a handoff. A newcomer may have the lock only after NO_WAITER.
local NO_WAITER = 'no waiter'
local MUST_WAIT = 'must wait'
-- A limit was reached. The next heartbeat continues.
local UNFINISHED = 'unfinished'

-- Removes the dead waiters at a position of the queue, a string that counts from 0.
-- Returns an outcome, or nil and the entry of the first live waiter, followed by some of its fields.
local function live_waiter_at(context, position)
  for _ = 1, MAX_SKIPPED_WAITERS do
    -- Use pcall: a user without ZRANGE permission must still be able to release.
    local entry = redis.pcall('ZRANGE', context.queue, position, position)[1]
    if not entry then return NO_WAITER end
    local ok, version, mode, subscriber, deadline_us, count_field, grant_field, terms, ttl_ms =
      pcall(struct.unpack, 'ssssssss', entry)
    if not ok or version ~= FORMAT_VERSION then return MUST_WAIT end
    local alive = deadline_us == '0' or context.now_text <= deadline_us
    if alive and subscriber ~= context.subscriber then
      --@import seen_within
      local polls = string.sub(subscriber, 1, 1) == POLLING_PREFIX
      alive = seen_within(context, entry, subscriber, WAITER_TIMEOUT_US, not polls)
      -- A client that polls gets no message. An exclusive lock stays free until its next heartbeat
      -- takes it. A reader or a semaphore holder is admitted anyway, and that heartbeat finds the
      -- grant: otherwise the waiters of two such clients would enter at one per heartbeat.
      if alive and polls and mode == EXCLUSIVE_MODE then return MUST_WAIT end
      -- Without PUBSUB permission the count is nil, and the waiter is assumed to be alive.
      alive = alive and (polls or redis.pcall('PUBSUB', 'NUMSUB', subscriber)[2] ~= 0)
    end
    if alive then return nil, entry, subscriber, mode, count_field, grant_field, terms, ttl_ms end
    redis.call('ZREM', context.queue, entry)
  end
  return UNFINISHED
end

-- Publishes the notification of a grant, "<hold id> <token>". A token of 0 grants nothing, and
-- asks for a heartbeat.
--
-- The grant is final whatever PUBLISH returns: subscribers on replicas and other cluster nodes
-- receive the message uncounted. If PUBLISH is denied, the next heartbeat finds the grant.
local function notify_waiter(subscriber, counter, notification)
  if string.sub(subscriber, 1, 1) == POLLING_PREFIX then return end
  -- In a cluster, PUBLISH goes to every node. Prefer the client's shard channel for this slot,
  -- whose name ends with the counter's hash tag.
  if string.sub(subscriber, -1) == SHARDED_SUFFIX then
    local channel = subscriber .. string.match(counter, '{[^{]*$')
    if redis.pcall('PUBSUB', 'SHARDNUMSUB', channel)[2] == 1 and
       type(redis.pcall('SPUBLISH', channel, notification)) == 'number' then
      return
    end
  end
  redis.pcall('PUBLISH', subscriber, notification)
end

-- Notifies a waiter of its grant: in a reply of the running script if possible, which is cheaper.
local function announce_grant(context, subscriber, hold_id, token, has_full_lease)
  local notification = hold_id .. ' ' .. token .. (has_full_lease and FULL_LEASE_SUFFIX or '')
  local in_replies = context.notifications
  if subscriber == context.subscriber and #in_replies < context.max_notifications then
    in_replies[#in_replies + 1] = notification
    return
  end
  --@import notify_waiter
  notify_waiter(subscriber, context.counter, notification)
end

-- A grant lasts only this long until its waiter confirms it. With slow replies, that takes until
-- the client's next heartbeat, for which record_heartbeat has left a time in the future.
local function provisional_ms(context, subscriber, ttl_ms)
  local seen_us = redis.call('ZSCORE', context.heartbeats, subscriber) or 0
  local latency_us = math.min(math.max(seen_us - context.now_us, 0), MAX_LATENCY_US)
  return string.format('%d', math.min(ttl_ms, PROVISIONAL_MS + math.floor(latency_us / 1000)))
end

-- model: handoff/successor
local function record_successor(context, hold_id)
  redis.call('ZADD', context.heartbeats, context.now_text, '@' .. hold_id)
end

local function is_named_by_release(context, hold_id)
  return string.find(context.successor_ids or '', hold_id, 1, true) ~= nil
end

-- Returns whether a waiter is the successor, and removes what record_successor has stored.
local function take_successor(context, hold_id)
  if is_named_by_release(context, hold_id) then return true end
  local named_us = redis.call('ZSCORE', context.heartbeats, '@' .. hold_id)
  if not named_us then return false end
  redis.call('ZREM', context.heartbeats, '@' .. hold_id)
  return math.abs(context.now_us - named_us) <= SUCCESSOR_TIMEOUT_US
end

-- Notifies the first waiter that it is next, unless the new holder's release can name it.
local function invite_successor(context, holder_subscriber)
  local entry = redis.call('ZRANGE', context.queue, '0', '0')[1]
  local ok, version, mode, subscriber, _, _, grant_field = pcall(struct.unpack, 'ssssss', entry)
  if not ok or version ~= FORMAT_VERSION or mode ~= EXCLUSIVE_MODE then return end
  if subscriber == holder_subscriber then return end
  --@import notify_waiter
  notify_waiter(subscriber, context.counter, string.sub(grant_field, 2) .. ' 0')
end

-- Returns the first live waiters, as long as the record admits them together, but at most n_max.
-- Then returns an outcome and, if only n_max has ended the list, the next waiter.
local function list_admissible_waiters(context, record, n_max)
  local waiters, planned = {}, record
  while has_room(planned) do
    local outcome, entry = live_waiter_at(context, string.format('%d', #waiters))
    if outcome then return waiters, outcome end
    local waiter = parse_hold(entry)
    if not admits(planned, waiter) then break end
    if #waiters == n_max then return waiters, UNFINISHED, waiter end
    waiter.entry = entry
    waiter.is_successor = waiter.mode == SEMAPHORE_MODE and is_named_by_release(context, waiter.id)
    if not waiter.is_successor then
      waiter.ttl_ms = provisional_ms(context, waiter.subscriber, waiter.ttl_ms)
    end
    waiters[#waiters + 1], planned = waiter, after_grant(planned, waiter)
  end
  return waiters, MUST_WAIT
end

-- Removes entries from the queue, and grants the lock to the holds among them.
-- Returns false if the server rejects a write.
local function grant_to_waiters(context, record, entries, holds)
  -- One deletion goes first, so that a handoff works at maxmemory. The others follow the grant, so
  -- that an error costs only one waiter its position.
  if redis.pcall('ZREM', context.queue, entries[1]) ~= 1 then return false end
  if holds[1] and grant_in_group(context, record, holds) then return false end
  if entries[2] then redis.call('ZREM', context.queue, unpack(entries, 2)) end
  for _, hold in ipairs(holds) do
    announce_grant(context, hold.subscriber, hold.id, hold.token, hold.is_successor)
  end
  return true
end

-- Admits readers or semaphore holders in order, until a waiter must wait. Returns an outcome.
--
-- If thousands were admitted at once, their provisional grants would expire before their clients
-- could confirm them all. So once the lock has a crowd, only a heartbeat admits more, and no more
-- than it can confirm. A script that stops for this reason asks the next waiter for a heartbeat.
local function admit_waiters(context, record)
  local n_left = math.max(CROWD_SIZE - record.size, context.n_heartbeat_entries or 0)
  while true do
    local waiters, outcome, next_waiter = list_admissible_waiters(context, record, n_left)
    local holders, entries, holds = find_holders(record, waiters), {}, {}
    for i, waiter in ipairs(waiters) do
      local holder = holders[waiter.owner]
      if holder and holder.revoked then break end
      entries[i] = waiter.entry
      -- An owner has only one holder. If this waiter's owner is one already, it gets no grant here:
      -- its next heartbeat finds the entry gone, and it re-enters.
      if not holder then holds[#holds + 1], holders[waiter.owner] = waiter, waiter end
    end
    if entries[1] and not grant_to_waiters(context, record, entries, holds) then
      return NO_WAITER
    end
    if #entries < #waiters then return MUST_WAIT end
    if next_waiter then
      --@import notify_waiter
      notify_waiter(next_waiter.subscriber, context.counter, next_waiter.id .. ' 0')
    end
    -- A waiter that re-enters leaves its permit to the next one.
    if #holds == #waiters or outcome ~= MUST_WAIT then return outcome end
    n_left = n_left - #waiters
  end
end

-- Grants a free lock to its first live waiter. Returns an outcome.
--
-- If the server rejects a write, it will reject those of a newcomer too, and the waiter gets the
-- error from its own request.
local function hand_off(context)
  local outcome, entry, subscriber, mode, count_field, grant_field, terms, ttl_ms =
    live_waiter_at(context, '0')
  if outcome then return outcome end
  if mode ~= EXCLUSIVE_MODE then
    --@import new_record, admit_waiters
    return admit_waiters(context, new_record(context.lock, context.now_us))
  end
  -- Delete first, so that a handoff works at maxmemory.
  if redis.pcall('ZREM', context.queue, entry) ~= 1 then return NO_WAITER end
  local hold_id, granted_ms = string.sub(grant_field, 2), ttl_ms
  if not take_successor(context, hold_id) then
    --@import provisional_ms
    granted_ms = provisional_ms(context, subscriber, ttl_ms)
  end
  -- model: handoff/handoff
  local token = take_tokens(context.counter, 1, context.min_token, context.now_us, context.now_text)
  if not token or create_plain_record(context.lock, count_field, grant_field, terms, token,
                                      granted_ms, context.now_text) then
    return NO_WAITER
  end
  announce_grant(context, subscriber, hold_id, token, granted_ms == ttl_ms)
  invite_successor(context, subscriber)
  return MUST_WAIT
end

-- Serves the waiters of any lock. Returns an outcome. The record is out of date afterwards.
local function serve_queue(context, record)
  if record.size > 0 then return admit_waiters(context, record) end
  return hand_off(context)
end

-- Whether the caller has the next waiter, and must therefore poll when the lock expires. Clients
-- with an overdue heartbeat are ignored, because they may be dead by then.
local function is_next(context)
  for position = 0, MAX_OVERDUE_WAITERS - 1 do
    local entry = redis.call('ZRANGE', context.queue, position, position)[1]
    local subscriber = entry and subscriber_of(entry)
    if not subscriber then return false end
    if subscriber == context.subscriber then return true end
    if seen_within(context, entry, subscriber, HEARTBEAT_OVERDUE_US, false) then break end
  end
  return false
end
