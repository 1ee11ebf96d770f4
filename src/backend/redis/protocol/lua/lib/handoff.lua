-- Handoff: a script that frees a lock, or finds room in it, grants it to the first live waiters.
--
-- A waiter's process may be frozen, and must not block the lock for a whole lease. So a handoff is
-- normally provisional: the grant has a short TTL, and the waiter confirms it with a heartbeat
-- before its work starts.
--
-- To save that round trip, a running client can name its waiter as the successor, which gets the
-- full lease at once. A client names successors when it releases a mutex or a semaphore. For a
-- mutex, it also names one in a heartbeat, after a notification that its waiter is next.

-- After a heartbeat has named a waiter as the successor, a handoff within this time gives it the
-- full lease without confirmation. If that process has frozen, it blocks the lock for a lease. When
-- holders work for longer than this, saving one round trip is not worth that risk.
local SUCCESSOR_TIMEOUT_US = 100000
-- A waiter is dead if its client has been silent for this long.
local WAITER_TIMEOUT_US = 1500000
-- A client that has been silent for this long has missed a heartbeat.
local HEARTBEAT_OVERDUE_US = 1000000
-- How many queue entries a script examines at most when it skips dead waiters, or waiters whose
-- heartbeat is overdue. The limits keep one script from blocking the server.
local MAX_SKIPPED_WAITERS = 1000
local MAX_OVERDUE_WAITERS = 128
-- Once a lock has this many holders, only heartbeats grant it to more waiters, so that grants are
-- made no faster than clients can confirm them. See admit_waiters.
local CROWD_SIZE = 256

-- In the heartbeats key, this prefix and a hold id form the member that records a successor.
local SUCCESSOR_PREFIX = '@'
-- Follows the hold id in a notification that grants nothing, and only asks for a heartbeat.
local NO_TOKEN_SUFFIX = ' 0'

-- The outcomes of serving the wait queue. Only after NO_WAITER may a new request take the lock,
-- because it would otherwise overtake a waiter.
local NO_WAITER = 'no waiter'
local MUST_WAIT = 'must wait'
-- The script stopped serving the queue to limit its own work. The next heartbeat continues.
local UNFINISHED = 'unfinished'

-- Finds the first live waiter at or after position (a string; '0' is the front of the queue), and
-- removes the dead waiters that it passes.
--
-- If there is no waiter to serve now, the only result is the reason:
--   NO_WAITER    the queue ends here, or cannot be read
--   MUST_WAIT    the entry has another format version, or is an exclusive waiter that must poll
--   UNFINISHED   MAX_SKIPPED_WAITERS dead waiters were removed, and more may follow
-- Otherwise there are eight results: nil for the reason, the waiter's queue entry, and its fields
-- subscriber, mode, count_field, grant_field, terms and ttl_ms (see hold.lua). With these, hand_off
-- need not parse the entry again.
local function live_waiter_at(context, position)
  for _ = 1, MAX_SKIPPED_WAITERS do
    -- Use pcall: a user without ZRANGE permission must still be able to release.
    local entry = redis.pcall('ZRANGE', context.queue, position, position)[1]
    if not entry then return NO_WAITER end
    local ok, version, mode, subscriber, deadline_us, count_field, grant_field, terms, ttl_ms =
      pcall(struct.unpack, HOLD_UP_TO_TTL, entry)
    if not ok or version ~= FORMAT_VERSION then return MUST_WAIT end
    -- A waiter whose wait timeout has passed counts as dead. The calling client is known to be
    -- running, so its own waiters need no further test.
    local is_alive = deadline_us == '0' or context.now_text <= deadline_us
    if is_alive and subscriber ~= context.subscriber then
      --@import seen_within
      local polls = string.sub(subscriber, 1, 1) == POLLING_PREFIX
      -- Accept a time in the future only if the subscription can still reveal a dead client.
      is_alive = seen_within(context, entry, subscriber, WAITER_TIMEOUT_US, not polls)
      -- A client without Pub/Sub polls, and cannot be notified of a grant. If its waiter wants an
      -- exclusive lock, leave the lock free until that client's next heartbeat takes it. Readers
      -- and semaphore holders are granted anyway, and their heartbeat finds the grant. Otherwise,
      -- if the readers of two polling clients alternated in the queue, each heartbeat would admit
      -- only one reader.
      if is_alive and polls and mode == EXCLUSIVE_MODE then return MUST_WAIT end
      -- A client that has lost its subscription is dead. If the ACL denies PUBSUB, the number of
      -- subscribers is nil, and the waiter is assumed to be alive. A live client whose
      -- subscription this server does not see gets NOT_SUBSCRIBED from heartbeat.lua, and polls.
      is_alive = is_alive and (polls or redis.pcall('PUBSUB', 'NUMSUB', subscriber)[2] ~= 0)
    end
    if is_alive then
      return nil, entry, subscriber, mode, count_field, grant_field, terms, ttl_ms
    end
    redis.call('ZREM', context.queue, entry)
  end
  return UNFINISHED
end

-- Publishes the notification of a grant, "<hold id> <token>". A token of 0 grants nothing, and
-- asks for a heartbeat. subscriber is the name of the waiter's client, and also its channel.
-- counter is the name of the lock's token counter, and is needed only for its hash tag.
--
-- Never undo a grant because PUBLISH reports no receiver: it does not count subscribers on replicas
-- or other cluster nodes, although they get the message. If the ACL denies PUBLISH, the waiter's
-- next heartbeat finds the grant.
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

-- Notifies a waiter of its grant. If the waiter belongs to the calling client, and this script's
-- replies have room, the notification goes into a reply, which is cheaper than PUBLISH.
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

-- Returns the short TTL, as a string, that a handed-off lock has until its waiter confirms the
-- grant. A client on a slow network needs longer to confirm. record_heartbeat stores a time in the
-- future for such a client, and the TTL is extended by the time left until then.
local function provisional_ms(context, subscriber, ttl_ms)
  local seen_us = redis.call('ZSCORE', context.heartbeats, subscriber) or 0
  local latency_us = math.min(math.max(seen_us - context.now_us, 0), MAX_LATENCY_US)
  return string.format('%d', math.min(ttl_ms, PROVISIONAL_MS + math.floor(latency_us / 1000)))
end

-- Records that a waiter's client is running right now. A handoff within SUCCESSOR_TIMEOUT_US then
-- gives this waiter the full lease, without a confirmation.
-- model: handoff/successor
local function record_successor(context, hold_id)
  redis.call('ZADD', context.heartbeats, context.now_text, SUCCESSOR_PREFIX .. hold_id)
end

-- Returns whether this script is a release whose client has named this waiter as a successor.
local function is_named_by_release(context, hold_id)
  return string.find(context.successor_ids or '', hold_id, 1, true) ~= nil
end

-- Returns whether a waiter may get the full lease without a confirmation, because its client has
-- named it as the successor: in the running release, or in a very recent heartbeat. In the second
-- case, deletes the heartbeat's record, so that it counts only once.
local function take_successor(context, hold_id)
  if is_named_by_release(context, hold_id) then return true end
  local named_us = redis.call('ZSCORE', context.heartbeats, SUCCESSOR_PREFIX .. hold_id)
  if not named_us then return false end
  redis.call('ZREM', context.heartbeats, SUCCESSOR_PREFIX .. hold_id)
  return math.abs(context.now_us - named_us) <= SUCCESSOR_TIMEOUT_US
end

-- After a handoff, notifies the first remaining waiter that it is next. Its client replies with a
-- heartbeat, which qualifies the waiter for the full lease. A waiter in the new holder's own client
-- needs no notification, because that client names it in the release.
local function invite_successor(context, holder_subscriber)
  local entry = redis.call('ZRANGE', context.queue, '0', '0')[1]
  local ok, version, mode, subscriber, _, _, grant_field =
    pcall(struct.unpack, HOLD_UP_TO_GRANT_FIELD, entry)
  if not ok or version ~= FORMAT_VERSION or mode ~= EXCLUSIVE_MODE then return end
  if subscriber == holder_subscriber then return end
  --@import notify_waiter
  notify_waiter(subscriber, context.counter, string.sub(grant_field, 2) .. NO_TOKEN_SUFFIX)
end

-- Lists up to n_max live waiters from the front of the queue that can all have the lock now.
-- Returns the list and the reason why it ends: NO_WAITER, MUST_WAIT or UNFINISHED. If n_max was the
-- only obstacle, the third result is the first waiter that was left out.
--
-- Each waiter is a parsed hold with two more fields: entry, its queue entry, and is_successor. Its
-- ttl_ms is the TTL to grant, which is provisional except for a successor. A release can also name
-- a reader as its successor, but this function ignores that.
local function list_admissible_waiters(context, record, n_max)
  -- planned is the record as it would be after the grants to the waiters that are listed so far.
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

-- Grants the lock to the waiters in holds, notifies them, and removes entries from the queue.
-- entries also includes waiters that will re-enter instead. Returns false if Redis rejects a write.
local function grant_to_waiters(context, record, entries, holds)
  -- Remove the first waiter before the grant: at maxmemory, Redis lets a script add data only after
  -- it has made another write. Remove the rest after the grant, so that a failed grant costs only
  -- one waiter its place in the queue.
  if redis.pcall('ZREM', context.queue, entries[1]) ~= 1 then return false end
  -- grant_in_group returns an error, or nil on success.
  if holds[1] and grant_in_group(context, record, holds) then return false end
  if entries[2] then redis.call('ZREM', context.queue, unpack(entries, 2)) end
  for _, hold in ipairs(holds) do
    announce_grant(context, hold.subscriber, hold.id, hold.token, hold.is_successor)
  end
  return true
end

-- Grants the lock to waiting readers or semaphore holders in queue order, until one must wait.
-- Returns NO_WAITER, MUST_WAIT or UNFINISHED.
--
-- Each waiter must confirm its grant with a heartbeat before a short TTL ends. If thousands were
-- granted at once, their clients could not confirm them all in time. So above CROWD_SIZE holders,
-- only a heartbeat makes more grants, and no more than the number of waiters that it asks about. A
-- script that stops at this limit notifies the next waiter, whose client then sends a heartbeat.
local function admit_waiters(context, record)
  local n_grants_left = math.max(CROWD_SIZE - record.size, context.n_heartbeat_entries or 0)
  while true do
    local waiters, outcome, next_waiter = list_admissible_waiters(context, record, n_grants_left)
    -- The list entries has the waiters that leave the queue. The list holds has those with a grant.
    -- holders maps each owner that has the lock, or is about to get it, to its holder or waiter.
    local holders, entries, holds = find_holders(record, waiters), {}, {}
    for i, waiter in ipairs(waiters) do
      -- A waiter in holders has no holds.
      local holder = holders[waiter.owner]
      if holder and holder.holds and is_closed(holder, record.now_ms) then break end
      entries[i] = waiter.entry
      -- If the waiter's owner already has the lock, a second grant would overwrite the first. Only
      -- remove such a waiter from the queue. Its next heartbeat finds the entry gone, and the
      -- client repeats the acquire, which re-enters the lock.
      if not holder then holds[#holds + 1], holders[waiter.owner] = waiter, waiter end
    end
    -- A rejected write gives NO_WAITER, for the reason that is stated at hand_off.
    if entries[1] and not grant_to_waiters(context, record, entries, holds) then
      return NO_WAITER
    end
    -- entries is shorter if the loop above has stopped at a waiter whose holder is closed.
    if #entries < #waiters then return MUST_WAIT end
    if next_waiter then
      --@import notify_waiter
      notify_waiter(next_waiter.subscriber, context.counter, next_waiter.id .. NO_TOKEN_SUFFIX)
    end
    -- A waiter whose owner already had the lock has not used the permit that was planned for it. In
    -- that case, loop again to offer the permit to the next waiter.
    if #holds == #waiters or outcome ~= MUST_WAIT then return outcome end
    n_grants_left = n_grants_left - #waiters
  end
end

-- Grants a free lock to its first live waiter. Returns NO_WAITER, MUST_WAIT or UNFINISHED.
--
-- If Redis rejects a write, the result is NO_WAITER and the error is not reported. A new request
-- does not overtake the waiter, because an error such as READONLY also stops that request's writes.
-- The waiter gets the error from its own next request.
local function hand_off(context)
  local outcome, entry, subscriber, mode, count_field, grant_field, terms, ttl_ms =
    live_waiter_at(context, '0')
  if outcome then return outcome end
  if mode ~= EXCLUSIVE_MODE then
    --@import new_record, admit_waiters
    return admit_waiters(context, new_record(context.lock, context.now_us))
  end
  -- Remove the waiter before writing the grant: at maxmemory, Redis lets a script add data only
  -- after it has made another write.
  if redis.pcall('ZREM', context.queue, entry) ~= 1 then return NO_WAITER end
  local hold_id, granted_ttl_ms = string.sub(grant_field, 2), ttl_ms
  local is_successor = take_successor(context, hold_id)
  if not is_successor then
    --@import provisional_ms
    granted_ttl_ms = provisional_ms(context, subscriber, ttl_ms)
  end
  -- model: handoff/handoff
  local token = take_tokens(context.counter, 1, context.min_token, context.now_us, context.now_text)
  -- create_plain_record returns an error, or nil on success.
  if not token or create_plain_record(context.lock, count_field, grant_field, terms, token,
                                      granted_ttl_ms, context.now_text) then
    return NO_WAITER
  end
  -- A grant with the full lease needs no confirmation. A short lease is granted in full anyway, but
  -- the ledger lists it only when the waiter confirms.
  local has_full_lease = is_successor
  if not is_successor and granted_ttl_ms == ttl_ms then
    --@import lists_all_locks
    has_full_lease = not lists_all_locks(context.status)
  end
  announce_grant(context, subscriber, hold_id, token, has_full_lease)
  invite_successor(context, subscriber)
  return MUST_WAIT
end

-- Grants a lock, free or partly held, to as many waiters as it has room for. Returns NO_WAITER,
-- MUST_WAIT or UNFINISHED. A caller that still needs record must read it again afterwards.
local function serve_queue(context, record)
  if record.size > 0 then return admit_waiters(context, record) end
  return hand_off(context)
end

-- Returns whether the next waiter in the queue belongs to the calling client. That client must send
-- a heartbeat when the lock expires, because an expiry triggers no handoff by itself. Waiters of
-- clients with an overdue heartbeat are skipped, since they may be dead when the lock expires.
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
