-- Grants a lock, re-enters it, or joins its wait queue. Idempotent per hold id.
-- docs/protocol.md explains the steps. tools/embed.py expands imports and constants.
-- The "model" comments name the matching steps in tests/model.
--
-- A call is a batch of one or more requests. Each request has one argument, its encoded hold (see
-- lib/hold.lua), and five keys: the lock, queue, heartbeats, tombstones and token counter. If all
-- requests name the same lock, the keys may be sent only once.
--
-- Each request gets one of these replies. The replies of several requests form an array.
--   token    granted with the full lease, and the token is also the server time
--   -ticket  queued behind other waiters, with this score
--   {PAWL_OK, now_us, token, number of holds, ttl_ms, remaining lifetime in ms (0: not reported)}
--   {PAWL_EBUSY or QUEUED, now_us, ttl_ms, ticket, 1 if first in the queue,
--    ttl_ms again if the key is not a pawl lock}
--            A waiter that polls gets the result of describe_position instead of 0 or 1.
--   {PAWL_ENOTHELD, now_us}   the hold id was canceled
--   {PAWL_ENOTREADY, ...}     see check_recovery
--   {PAWL_EMODE, now_us, the holders' mode, their limit}
--   {error code, now_us}, {PAWL_ESERVER, now_us, message}
local n_requests = #ARGV - 1
local keys_per_request = #KEYS < 10 and 0 or 5
local marker = #KEYS % 5 == 1 and KEYS[#KEYS]
-- The values that all requests share come as one NUL-separated argument, which Redis handles faster
-- than five short ones.
local settings, not_after_us, min_token, old_ticket, latency_us = struct.unpack('sssss', ARGV[1])

--@import server_time
local now_us, now_text = server_time()
local refusal
-- Reject a request that arrives after its deadline. The client may have given up, and would never
-- release the lock.
-- model: exactly_once/late
if now_text > not_after_us then
  refusal = {PAWL_EDEADLINE, now_us}
elseif marker then
  --@import check_recovery
  -- model: recovery/acquire
  refusal = check_recovery(marker, settings, now_us)
end

local replies = {}

-- Handles the request with this index in the batch, and returns its reply. If it grants or queues
-- later requests in the same write, it stores their replies in replies.
local function acquire(index)
  if refusal then return refusal end
  local first_key, entry = keys_per_request * (index - 1) + 1, ARGV[index + 1]
  local lock, queue = KEYS[first_key], KEYS[first_key + 1]
  local tombstones, counter = KEYS[first_key + 3], KEYS[first_key + 4]
  local _, mode, subscriber, _, count_field, grant_field, terms, ttl_ms =
    struct.unpack('ssssssss', entry)

  -- The common case: nobody holds the lock or waits for it.
  local n_keys = redis.call('EXISTS', lock, queue, tombstones)
  if n_keys == 0 and mode == EXCLUSIVE_MODE then
    --@import take_tokens, create_plain_record
    local token, err = take_tokens(counter, 1, min_token, now_us, now_text)
    err = err or create_plain_record(lock, count_field, grant_field, terms, token, ttl_ms, now_text)
    if err then return {PAWL_ESERVER, now_us, err} end
    return token == now_text and now_us or {PAWL_OK, now_us, token + 0, 1, ttl_ms + 0, 0}
  end

  -- A ticket is a waiter's score in the queue, normally the server time. All requests of a batch
  -- have the same time, so add the index to keep them in order.
  local ticket = now_us + index - 1

  -- The fast paths under contention: if the lock is held and others already wait, join the queue
  -- with as few commands as possible.
  local polls = string.sub(subscriber, 1, 1) == POLLING_PREFIX
  local may_join = n_keys == 2 and subscriber ~= '' and old_ticket == '0' and latency_us == '0' and
                   not polls
  if may_join and mode ~= SEMAPHORE_MODE then
    --@import is_held_by_another, enqueue_behind_others
    local score = index == 1 and now_text or string.format(INTEGER, ticket)
    if is_held_by_another(lock, count_field) and enqueue_behind_others(queue, 1, score, entry) then
      return -ticket
    end
  elseif may_join then
    --@import requests_from, enqueue_for_permits
    local indexes, entries = requests_from(index, KEYS, keys_per_request, ARGV)
    for i = 1, enqueue_for_permits(lock, queue, entries, ticket, now_us) do
      replies[indexes[i]] = -(ticket + i - 1)
    end
    if replies[index] then return replies[index] end
  end

  -- No fast path applies, so read the lock record and apply all rules.
  --@import new_context, parse_hold, new_record, has_room, find_holder
  local keys = {unpack(KEYS, first_key, first_key + 4)}
  local context = new_context(keys, subscriber, 0, min_token, now_us, now_text)
  local hold = parse_hold(entry)
  local record, err = new_record(lock, now_us), nil
  if n_keys > 0 then
    --@import open_record
    record, err = open_record(lock, now_us)
  end
  if not record then return {PAWL_ESERVER, now_us, err} end
  if record.error then return {record.error, now_us} end
  local has_other_keys = n_keys > math.min(record.size, 1)
  if has_other_keys then
    --@import has_tombstone, check_queue
    local canceled, tombstone_err = has_tombstone(tombstones, hold.id)
    if tombstone_err then return {PAWL_ESERVER, now_us, tombstone_err} end
    -- model: exactly_once/tombstoned
    if canceled then return {PAWL_ENOTHELD, now_us} end
    local failure = check_queue(queue, now_us)
    if failure then return failure end
  end

  -- If the lock has room, serve the queue first, so that this request overtakes no waiter. If this
  -- request is a retry, its own earlier queue entry may get the grant here.
  local is_first = has_room(record)
  if is_first and has_other_keys then
    --@import serve_queue, read_record
    -- model: release/serve-first
    is_first = serve_queue(context, record) == NO_WAITER
    record = read_record(lock, now_us)
  end

  -- Reject a request whose limit differs from that of the holders. Other modes have limit 0, so
  -- this also rejects mixing a semaphore with a mutex or a read-write lock.
  if record.size > 0 and not record.foreign and hold.limit ~= record.limit then
    return {PAWL_EMODE, now_us, record.mode + 0, record.limit + 0}
  end
  local holder = find_holder(record, hold.owner)
  if holder and not holder.revoked then
    --@import reenter
    if has_other_keys then redis.pcall('ZREM', queue, entry) end
    return reenter(record, holder, hold, now_us)
  end
  --@import admits
  local is_granted = is_first and not holder and admits(record, hold)
  if is_granted and mode == EXCLUSIVE_MODE then
    --@import take_tokens, create_plain_record
    local token
    token, err = take_tokens(counter, 1, min_token, now_us, now_text)
    err = err or create_plain_record(lock, count_field, grant_field, terms, token, ttl_ms, now_text)
    if err then return {PAWL_ESERVER, now_us, err} end
    return token == now_text and now_us or {PAWL_OK, now_us, token + 0, 1, ttl_ms + 0, 0}
  elseif is_granted then
    --@import requests_from, grant_newcomers
    local indexes, entries = requests_from(index, KEYS, keys_per_request, ARGV)
    local granted = grant_newcomers(context, record, hold, entries, has_other_keys and tombstones)
    for i = 1, #granted do replies[indexes[i]] = granted[i] end
    return replies[index]
  end

  --@import next_expiry_ms, enqueue
  local expiry_ms = next_expiry_ms(record)
  local foreign_ttl_ms = record.foreign and expiry_ms or nil
  if subscriber == '' then return {PAWL_EBUSY, now_us, expiry_ms, ticket, 0, foreign_ttl_ms} end
  local was_empty, failure
  ticket, was_empty, failure = enqueue(context, entry, old_ticket + 0, latency_us + 0)
  if failure then return failure end
  local position = was_empty and 1 or 0
  if polls then
    --@import describe_position
    position = describe_position(queue, ticket, record)
  end
  return {QUEUED, now_us, expiry_ms, ticket, position, foreign_ttl_ms}
end

if n_requests == 1 then return acquire(1) end
for i = 1, n_requests do replies[i] = replies[i] or acquire(i) end
return replies
