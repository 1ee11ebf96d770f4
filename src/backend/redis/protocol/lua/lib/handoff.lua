-- Handoff: a script that frees a lock, or finds room in it, grants it to the first live waiters.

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

-- Removes the dead waiters at the front of the queue.
-- Returns an outcome, or nil and the entry of the first live waiter, followed by some of its fields.
local function first_live_waiter(context)
  for _ = 1, MAX_SKIPPED_WAITERS do
    -- Use pcall: a user without ZRANGE permission must still be able to release.
    local entry = redis.pcall('ZRANGE', context.queue, '0', '0')[1]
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

-- A grant lasts only this long until its waiter confirms it.
local function provisional_ms(ttl_ms)
  return ttl_ms - PROVISIONAL_MS < 0 and ttl_ms or tostring(PROVISIONAL_MS)
end

-- Admits readers or semaphore holders in order, until a waiter must wait. Returns an outcome.
--
-- If thousands were admitted at once, their provisional grants would expire before their clients
-- could confirm them all. So once the lock has a crowd, only a heartbeat admits more, and no more
-- than it can confirm. A script that stops for this reason asks the next waiter for a heartbeat.
local function admit_waiters(context, record)
  local n_left = math.max(CROWD_SIZE - record.size, context.n_heartbeat_entries or 0)
  while true do
    if not has_room(record) then return MUST_WAIT end
    local outcome, entry = first_live_waiter(context)
    if outcome then return outcome end
    local waiter = parse_hold(entry)
    local holder = find_holder(record, waiter.owner)
    if not admits(record, waiter) or holder and holder.revoked then return MUST_WAIT end
    if n_left == 0 then
      notify_waiter(waiter.subscriber, context.counter, waiter.id .. ' 0')
      return UNFINISHED
    end
    n_left = n_left - 1
    if redis.pcall('ZREM', context.queue, entry) ~= 1 then return NO_WAITER end
    -- An owner has only one holder. If this waiter's owner is one already, it gets no grant here:
    -- its next heartbeat finds the entry gone, and it re-enters.
    if not holder then
      local token = grant_in_group(context, record, waiter, provisional_ms(waiter.ttl_ms))
      if not token then return NO_WAITER end
      notify_waiter(waiter.subscriber, context.counter, waiter.id .. ' ' .. token)
    end
  end
end

-- Grants a free lock to its first live waiter. Returns an outcome. If that waiter is an exclusive
-- one of the calling client, its notification is the second result and is not published.
--
-- If the server rejects a write, it will reject those of a newcomer too, and the waiter gets the
-- error from its own request.
local function hand_off(context)
  local outcome, entry, subscriber, mode, count_field, grant_field, terms, ttl_ms =
    first_live_waiter(context)
  if outcome then return outcome end
  if mode ~= EXCLUSIVE_MODE then
    --@import new_record, admit_waiters
    return admit_waiters(context, new_record(context.lock, context.now_us))
  end
  -- Delete first, so that a handoff works at maxmemory.
  if redis.pcall('ZREM', context.queue, entry) ~= 1 then return NO_WAITER end
  -- model: handoff/handoff
  local token = next_token(context.counter, context.min_token, context.now_us, context.now_text)
  if not token or create_plain_record(context.lock, count_field, grant_field, terms, token,
                                      provisional_ms(ttl_ms), context.now_text) then
    return NO_WAITER
  end
  local notification = string.sub(grant_field, 2) .. ' ' .. token
  if subscriber == context.subscriber then return MUST_WAIT, notification end
  --@import notify_waiter
  notify_waiter(subscriber, context.counter, notification)
  return MUST_WAIT
end

-- Serves the waiters of any lock. Returns what hand_off does. The record is out of date afterwards.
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
