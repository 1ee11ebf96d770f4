-- Decides who may have a lock, and implements grant, re-entry, renewal and release.
--
-- A hold is one acquisition (hold.lua), a holder is an owner that has the lock (holder.lua), and
-- the record is the hash that stores the holders (record.lua).

-- Returns whether the lock can take another holder: it is free, shared, or has a free permit.
local function has_room(record)
  -- Only a semaphore has a limit above 0, so an exclusive lock that is held has no room.
  return record.size == 0 or record.mode == SHARED_MODE or record.size < record.limit + 0
end

-- Returns whether hold can become a new holder now: the lock is free, or it has room and is held
-- with the same mode and semaphore limit.
local function admits(record, hold)
  return record.size == 0 or
         hold.mode == record.mode and hold.limit == record.limit and has_room(record)
end

-- Returns the mode, limit and number of holders that the record would have after a grant to hold.
-- Callers pass the result to has_room and admits, to plan several grants before writing any.
local function after_grant(record, hold)
  return {mode = hold.mode, limit = hold.limit, size = record.size + 1}
end

-- Returns the list of holds from a batch of acquires that can be granted with one write. It starts
-- with first, which the caller has decided to grant. It ends before the first request that must
-- wait, re-enter or be rejected, so that no request overtakes an earlier one. It also ends before
-- one with other terms than first, so the later holds need only their owner and id.
--
-- entries has the encoded holds of first and of the later requests for the same lock. tombstones is
-- the key with the canceled hold ids, or false if the caller knows that there are none.
local function gather_newcomers(record, first, entries, tombstones)
  local n_max = first.mode == SHARED_MODE and #entries or first.limit - record.size
  local candidates = {}
  for i = 2, math.min(#entries, n_max) do
    local _, mode, _, _, count_field, grant_field, terms, ttl_ms, limit =
      struct.unpack(HOLD_UP_TO_LIMIT, entries[i])
    if mode ~= first.mode or limit ~= first.limit then break end
    if terms ~= first.terms or ttl_ms ~= first.ttl_ms then break end
    local owner, id = split_fields(count_field, grant_field)
    if tombstones and has_tombstone(tombstones, id) then break end
    candidates[i - 1] = {owner = owner, id = id, token = false}
  end

  -- The record stores one holder per owner, and a second grant would overwrite it. Stop at a
  -- request whose owner already has the lock: that request must re-enter instead.
  local holds, has_lock = {first}, find_holders(record, candidates)
  has_lock[first.owner] = true
  for i, hold in ipairs(candidates) do
    if has_lock[hold.owner] then break end
    holds[i + 1], has_lock[hold.owner] = hold, true
  end
  return holds
end

-- Grants the lock to a list of readers or semaphore holders with one write, each for its ttl_ms.
-- The caller must have checked that the lock has room for all of them, and that their owners are
-- distinct and do not hold it yet. Gives the holds consecutive fencing tokens in hold.token.
-- Returns the server's error, if any.
local function grant_in_group(context, record, holds)
  local first_token, err =
    take_tokens(context.counter, #holds, context.min_token, context.now_us, context.now_text)
  if not first_token then return err end
  holds[1].token = first_token
  for i = 2, #holds do holds[i].token = format_integer(first_token + (i - 1)) end
  record.mode, record.limit = holds[1].mode, holds[1].limit
  -- The grant time is stored in ms, so drop the last three digits of the time in microseconds.
  return add_to_group(record, holds, string.sub(context.now_text, 1, -4))
end

-- Grants a read lock or a permit to the hold first, and in the same write to as many of the batch's
-- later requests (entries) as possible. Returns one acquire.lua reply for each grant, or after an
-- error only the reply to first.
local function grant_newcomers(context, record, first, entries, tombstones)
  local holds, now_us = {first}, context.now_us
  if entries[2] then
    --@import gather_newcomers
    holds = gather_newcomers(record, first, entries, tombstones)
  end
  local err = grant_in_group(context, record, holds)
  if err then return {{PAWL_ESERVER, now_us, err}} end
  local replies = {}
  for i = 1, #holds do
    -- A single integer is the cheapest reply. The client reads it as both the token and the server
    -- time, so use it only if the tokens start at the current time. For the later holds of the
    -- batch, that time is a few microseconds too high, which is harmless.
    replies[i] = first.token == context.now_text and now_us + i - 1 or
                 {PAWL_OK, now_us, holds[i].token + 0, 1, first.ttl_ms + 0, 0}
  end
  return replies
end

-- Extends a holder's lease to at least lease_ms from now, and stores the holder. A holder that an
-- operator has revoked keeps its old expiry. Returns the TTL in ms, or nil and the server's error.
local function renew_holder(record, holder, lease_ms)
  prolong(holder, holder.revoked and KEEP_EXPIRY or lease_ms, record.now_ms)
  local err = save_holder(record, holder)
  if err then return nil, err end
  return holder.expires_ms - record.now_ms
end

-- Renews a holder's lease like renew_holder, and returns the result as a reply of acquire.lua.
local function confirm_holder(record, holder, lease_ms, now_us)
  local ttl_ms, err = renew_holder(record, holder, lease_ms)
  if err then return {PAWL_ESERVER, now_us, err} end
  local lifetime_left_ms = holder.max_lifetime_ms == '0' and 0 or
                           math.max(holder.granted_ms + holder.max_lifetime_ms - record.now_ms, 1)
  return {PAWL_OK, now_us, holder.token + 0, (count_holds(holder)), ttl_ms, lifetime_left_ms}
end

-- Handles an acquire by an owner that already has the lock: a re-entry, or a retry of a request
-- that was granted. A writer may also take a read lock, but a reader cannot upgrade. Returns a
-- reply of acquire.lua.
local function reenter(record, holder, hold, now_us)
  -- A known hold id means that the client is retrying an acquire that was already granted. That
  -- grant can be several seconds old, or have only the short lease of a handoff. The client's work
  -- starts only now, so give it the full lease again.
  -- model: exactly_once/known-id
  if has_hold(holder, hold.id) then
    return confirm_holder(record, holder, hold.lease_ms + 0, now_us)
  end
  if hold.mode == EXCLUSIVE_MODE and record.mode == SHARED_MODE then
    return {PAWL_EUPGRADE, now_us}
  end
  -- A re-entry needs memory, so it must be refused at maxmemory. Redis checks only a script's first
  -- write, so start with an HSET that rewrites the current value and fails if memory is full.
  local _, n_handles = count_holds(holder)
  local reply = redis.pcall('HSET', record.lock, holder.count_field, n_handles)
  if type(reply) == 'table' then return {PAWL_ESERVER, now_us, reply.err} end
  -- model: exactly_once/new-id, release/convert
  add_hold(holder, hold.id, hold.mode)
  if hold.holder_info ~= string.match(holder.holder_info, '^[^\n]*') then
    holder.holder_info = holder.holder_info .. '\n' .. hold.id .. ' ' .. hold.holder_info
  end
  return confirm_holder(record, holder, hold.lease_ms + 0, now_us)
end

-- Releases the hold with this owner and id. After the owner's last hold, the holder is removed,
-- unless it must stay until its minimum hold time has passed. Returns a result code of release.lua,
-- the number of holds that the owner has left, and the server's error, if any.
--
-- min_hold_ms is the minimum hold time: for how long after its grant the lock must stay taken, or
-- 0. token is the hold's fencing token. It is needed only to recognize a repeat of such a release.
--
-- remove_from_group repeats the simplest case for whole batches, and must change together with it.
local function release_hold(record, owner, id, min_hold_ms, token)
  local holder = find_holder(record, owner)
  if not (holder and remove_hold(holder, id)) then
    -- A client repeats a release whose reply was lost. The hold may also have expired, so its
    -- absence does not prove that the first release has stored the minimum hold time. Reply PAWL_OK
    -- if the released holder is there with that time.
    --@import find_released_holder
    local released = min_hold_ms > 0 and find_released_holder(record, owner, token)
    if released and released.min_hold_ms >= min_hold_ms then return PAWL_OK, 0 end
    return PAWL_ENOTHELD, holder and count_holds(holder) or 0
  end
  holder.min_hold_ms = math.max(holder.min_hold_ms, min_hold_ms)
  -- stay_ms is what is left of the minimum hold time, which counts from the grant.
  local stay_ms = holder.min_hold_ms - math.max(record.now_ms - holder.granted_ms, 0)
  if holder.holds == '' and (stay_ms <= 0 or holder.revoked) then
    return PAWL_OK, 0, remove_holder(record, holder)
  end

  --@import save_in_group
  if holder.holds == '' then
    -- The last hold is released, but the holder stays until its minimum hold time has passed.
    holder.expires_ms, holder.max_lifetime_ms = record.now_ms + stay_ms, '0'
    holder.lease_ms, holder.longest_lease_ms = stay_ms, stay_ms
    return PAWL_OK, 0, save_in_group(record, holder)
  end
  -- A writer that has only shared holds left becomes a reader.
  local has_exclusive_hold = string.find(holder.holds, ':' .. EXCLUSIVE_MODE .. ':')
  if record.mode == EXCLUSIVE_MODE and not has_exclusive_hold then record.mode = SHARED_MODE end
  return PAWL_STILL_HELD, count_holds(holder), save_in_group(record, holder)
end

-- Releases a list of encoded holds of one lock. Returns three values: a table of results, the
-- lock's record, and whether any command failed. results[i] is {code, n_holds, err} for entries[i],
-- or nil if the bulk path (remove_from_group) has released that hold. The record is nil if it could
-- not be read. min_hold_ms and token are for release_hold: a hold that needs them is sent alone.
-- status is for open_record.
local function release_holds(lock, entries, min_hold_ms, token, now_us, status)
  local record, err = open_record(lock, now_us, status)
  -- Only a group has swept_ms.
  local is_group = record and record.swept_ms
  local removed = is_group and min_hold_ms == 0 and remove_from_group(record, entries)
  local results = {}
  for i = 1, #entries do
    if not (removed and removed[i]) then
      --@import parse_hold, release_hold
      local hold, code, n_holds = parse_hold(entries[i]), nil, nil
      -- After a failed command, our copy of the record may differ from the one in Redis. Do not
      -- write from that copy: fail the remaining holds with the same error.
      if not err then
        code, n_holds, err = release_hold(record, hold.owner, hold.id, min_hold_ms, token)
      end
      results[i] = {code = code, n_holds = n_holds, err = err}
    end
  end
  return results, record, err ~= nil
end
