-- Checks an unattended hold (lock/unattended.h): a released lock in its minimum hold
-- time, or a detached lock. While the server grants nothing because it may have lost data, the
-- script restores the hold. An operator or another process may have ended it without that client's
-- knowledge, so its absence proves no data loss, and starts no recovery period.
--
-- Replies:
--   {PAWL_OK, now_us}          the server has the hold
--   {PAWL_ENOTHELD, now_us}    the hold has ended, or can no longer be restored
--   {PAWL_EDEADLINE, now_us}, or those of check_recovery
local lock, _, _, tombstones, counter, marker = unpack(KEYS)
-- The first eight arguments are those of reclaim.lua. holds is '' for a released lock. The hold's
-- lease is the time that is left. latency_us is '' unless further claims of the client follow.
local settings, hold_text, not_after_us, token, holds, age_ms, first_ttl_ms, stamp, min_hold_ms,
  latency_us = unpack(ARGV)

--@import server_time, parse_hold, check_recovery, open_record, find_holder, find_released_holder
--@import has_hold, list_lock, fix_lease, save_holder, locate_ledger
local now_us = server_time()
if now_us > not_after_us + 0 then return {PAWL_EDEADLINE, now_us} end
local refusal, status = check_recovery(marker, settings, now_us)
-- As in reclaim.lua, the old primary may still grant this lock at the very start of a recovery.
if refusal and (refusal[1] ~= PAWL_ENOTREADY or status.start_us and now_us < status.reclaims_from_us) then
  return refusal
end
if status and status.short_wait and latency_us ~= '' then
  --@import await_claims
  await_claims(status, true, latency_us + 0, now_us)
end

local hold, is_detached = parse_hold(hold_text), holds ~= ''
local record, err = open_record(lock, now_us, status)
if not record then return {PAWL_ESERVER, now_us, err} end
if record.evicted then return {PAWL_OK, now_us} end
local released = find_released_holder(record, hold.owner, token)
local holder = released or find_holder(record, hold.owner)
if holder and holder.token ~= token then holder = nil end
if record.foreign or holder and holder.revoked or released and is_detached then
  return {PAWL_ENOTHELD, now_us}
end
local is_stored = holder and (not is_detached or has_hold(holder, hold.id))
if released or not (status and (status.start_us or status.short_wait == RECOVERY_MAYBE_LOST)) then
  local is_changed = is_stored and is_detached and fix_lease(holder, hold)
  err = is_changed and save_holder(record, holder)
  if err then return {PAWL_ESERVER, now_us, err} end
  if is_changed or is_stored and status then
    list_lock(status or locate_ledger(marker, settings), lock, now_us, true)
  end
  return {is_stored and PAWL_OK or PAWL_ENOTHELD, now_us}
end

--@import has_tombstone, was_only_evicted, new_holder, list_holders, remove_holder, add_hold
--@import update_holds, prolong, has_room
-- Returns whether another process has released the detached hold, or an operator has ended the hold.
-- After the loss, either leaves a tombstone. For the time before, the token counter shows that
-- the server's data includes the grant. The hold cannot have expired there if it is younger than
-- its first TTL, or is a minimum hold, which is stored at once. Reclaims raise the counter, and an
-- eviction takes a lock without it, so it proves nothing in those cases.
local function was_released()
  if is_detached and has_tombstone(tombstones, hold.id) then return true end
  if has_tombstone(tombstones, FORCED_TOMBSTONE .. token) then return true end
  return not status.start_us and (not is_detached or age_ms + 0 < first_ttl_ms + 0) and
         (tonumber(redis.pcall('GET', counter)) or 0) >= token + 0 and
         not was_only_evicted(stamp, settings)
end
if not is_stored and was_released() then return {PAWL_ENOTHELD, now_us} end

-- At maxmemory, Redis lets a script add data only after it has made another write.
redis.pcall('HDEL', lock, '')
if not holder then
  -- An older holder had ended before this hold was granted exclusively, and the server has only lost
  -- its release. Any other holder that is in the way, also in a full semaphore, may still be
  -- working.
  local can_share = hold.mode ~= EXCLUSIVE_MODE and hold.mode == record.mode and hold.limit == record.limit
  local conflicting = can_share and {is_detached and find_holder(record, hold.owner) or nil} or list_holders(record)
  if can_share and not has_room(record) then return {PAWL_ENOTHELD, now_us} end
  for _, other in ipairs(conflicting) do
    if hold.mode ~= EXCLUSIVE_MODE or other.token - token >= 0 then return {PAWL_ENOTHELD, now_us} end
  end
  for _, other in ipairs(conflicting) do err = err or remove_holder(record, other) end
  if record.size == 0 then record.mode, record.limit = hold.mode, hold.limit end
  holder = new_holder(hold, token, string.format(INTEGER, record.now_ms - age_ms))
end
if is_detached then
  add_hold(holder, hold.id, hold.mode)
  update_holds(holder, holds)
  fix_lease(holder, hold)
  prolong(holder, hold.lease_ms + 0, record.now_ms)
else
  -- Without plain_lease_ms, save_holder uses the group form, which can store a minimum hold.
  holder.min_hold_ms, holder.plain_lease_ms = math.max(holder.min_hold_ms, min_hold_ms + 0), nil
  if holder.holds == '' then
    holder.expires_ms, holder.max_lifetime_ms = record.now_ms + hold.lease_ms, '0'
  end
end
err = err or save_holder(record, holder)
if err then return {PAWL_ESERVER, now_us, err} end
list_lock(status, lock, now_us, true)
return {PAWL_OK, now_us}
