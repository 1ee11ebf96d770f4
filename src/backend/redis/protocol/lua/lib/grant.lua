-- Who may have a lock, and the steps in the life of a holder: grant, re-entry, renewal and release.

local function has_room(record)
  return record.size == 0 or record.mode == SHARED_MODE or record.size < record.limit + 0
end

-- Whether a new holder may have the lock now.
local function admits(record, hold)
  return record.size == 0 or
         hold.mode == record.mode and hold.limit == record.limit and has_room(record)
end

-- What has_room and admits would see of a record after a grant to this hold.
local function after_grant(record, hold)
  return {mode = hold.mode, limit = hold.limit, size = record.size + 1}
end

-- Takes a hold that gets a grant, and the texts of that request and of the later ones for its lock.
-- Returns a list of the holds that would get a new grant one after the other. It ends before the
-- first request that needs any other rule, so that no request overtakes another.
-- tombstones is false if there are none.
local function gather_newcomers(record, first, entries, tombstones)
  local candidates, planned = {}, after_grant(record, first)
  for i = 2, #entries do
    local hold = parse_hold(entries[i])
    if not admits(planned, hold) then break end
    if tombstones and has_tombstone(tombstones, hold.id) then break end
    candidates[i - 1], planned = hold, after_grant(planned, hold)
  end

  -- An owner has only one holder. A second grant would overwrite it, so its request must re-enter.
  local holds, has_lock = {first}, find_holders(record, candidates)
  has_lock[first.owner] = true
  for i, hold in ipairs(candidates) do
    if has_lock[hold.owner] then break end
    holds[i + 1], has_lock[hold.owner] = hold, true
  end
  return holds
end

-- Grants the lock to a list of readers or semaphore holders with one write, each for its ttl_ms.
-- The record must admit them all, and their owners must be new and different.
-- Sets their tokens, which are consecutive. Returns the server's error, if any.
local function grant_in_group(context, record, holds)
  local first_token, err =
    take_tokens(context.counter, #holds, context.min_token, context.now_us, context.now_text)
  if not first_token then return err end
  holds[1].token = first_token
  for i = 2, #holds do holds[i].token = format_integer(first_token + (i - 1)) end
  record.mode, record.limit = holds[1].mode, holds[1].limit
  return add_to_group(record, holds, string.sub(context.now_text, 1, -4))
end

-- Grants the lock to a hold, and to the requests that gather_newcomers adds to it.
-- Returns a list of their replies of acquire.lua.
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
    -- As with tickets, the client takes a value that is a few microseconds ahead for the time.
    replies[i] = first.token == context.now_text and now_us + i - 1 or
                 {PAWL_OK, now_us, holds[i].token + 0, 1, holds[i].ttl_ms + 0, 0}
  end
  return replies
end

-- Makes a holder last at least lease_ms, unless it is revoked, and stores it.
-- Returns its TTL, or nil and the server's error.
local function renew_holder(record, holder, lease_ms)
  prolong(holder, holder.revoked and KEEP_EXPIRY or lease_ms, record.now_ms)
  local err = save_holder(record, holder)
  if err then return nil, err end
  return holder.expires_ms - record.now_ms
end

-- renew_holder that returns a reply of acquire.lua.
local function confirm_holder(record, holder, lease_ms, now_us)
  local ttl_ms, err = renew_holder(record, holder, lease_ms)
  if err then return {PAWL_ESERVER, now_us, err} end
  local lifetime_left_ms = holder.max_lifetime_ms == '0' and 0 or
                           math.max(holder.granted_ms + holder.max_lifetime_ms - record.now_ms, 1)
  return {PAWL_OK, now_us, holder.token + 0, (count_holds(holder)), ttl_ms, lifetime_left_ms}
end

-- Handles an acquire by a holder. A writer may also read. Returns a reply of acquire.lua.
local function reenter(record, holder, hold, now_us)
  -- A retry can find a grant that is several seconds old, or provisional. Its work is about to
  -- start, so it gets the full lease again.
  -- model: exactly_once/known-id
  if has_hold(holder, hold.id) then
    return confirm_holder(record, holder, hold.lease_ms + 0, now_us)
  end
  if hold.mode == EXCLUSIVE_MODE and record.mode == SHARED_MODE then
    return {PAWL_EUPGRADE, now_us}
  end
  -- A new hold needs memory. This write changes nothing, but fails at maxmemory.
  local _, n_handles = count_holds(holder)
  local reply = redis.pcall('HSET', record.lock, holder.count_field, n_handles)
  if type(reply) == 'table' then return {PAWL_ESERVER, now_us, reply.err} end
  -- model: exactly_once/new-id, release/convert
  add_hold(holder, hold.id, hold.mode)
  return confirm_holder(record, holder, hold.lease_ms + 0, now_us)
end

-- Removes one hold. Returns the code of release.lua, the number of holds that the owner has left,
-- and the server's error, if any.
local function release_hold(record, owner, id, min_hold_ms)
  local holder = find_holder(record, owner)
  if not holder then return PAWL_ENOTHELD, 0 end
  if not remove_hold(holder, id) then return PAWL_ENOTHELD, (count_holds(holder)) end
  holder.min_hold_ms = math.max(holder.min_hold_ms, min_hold_ms)
  local stay_ms = holder.min_hold_ms - math.max(record.now_ms - holder.granted_ms, 0)
  if holder.holds == '' and (stay_ms <= 0 or holder.revoked) then
    return PAWL_OK, 0, remove_holder(record, holder)
  end

  --@import save_in_group
  if holder.holds == '' then
    holder.expires_ms, holder.max_lifetime_ms = record.now_ms + stay_ms, '0'
    holder.lease_ms, holder.longest_lease_ms = stay_ms, stay_ms
    return PAWL_OK, 0, save_in_group(record, holder)
  end
  -- A writer that has only shared holds left becomes a reader.
  local writes = string.find(holder.holds, ':' .. EXCLUSIVE_MODE .. ':')
  if record.mode == EXCLUSIVE_MODE and not writes then record.mode = SHARED_MODE end
  return PAWL_STILL_HELD, count_holds(holder), save_in_group(record, holder)
end

-- Removes the holds with these texts. Returns a table with {code, n_holds, err} under the index of
-- each hold that needed release_hold, then the record, and whether there was an error.
local function release_holds(lock, entries, min_hold_ms, now_us)
  local record, err = open_record(lock, now_us)
  local is_group = record and record.swept_ms
  local removed = is_group and min_hold_ms == 0 and remove_from_group(record, entries)
  local results = {}
  for i = 1, #entries do
    if not (removed and removed[i]) then
      --@import parse_hold, release_hold
      local hold, code, n_holds = parse_hold(entries[i]), nil, nil
      -- After an error, the record may differ from what is stored, so the remaining holds fail too.
      if not err then
        code, n_holds, err = release_hold(record, hold.owner, hold.id, min_hold_ms)
      end
      results[i] = {code = code, n_holds = n_holds, err = err}
    end
  end
  return results, record, err ~= nil
end
