-- A holder is an owner that has the lock. The functions here change only the Lua table that
-- describes a holder; save_holder in record.lua writes it to Redis. The table has these fields:
--
--   owner, token, granted_ms, max_lifetime_ms   strings; only the lifetime changes after the grant
--   holder_info       the process of the grant, and a line "<hold id> <process>" for each re-entry
--                     by another process
--   holds             "<hold id>:<mode>:<handles> " for each hold; '' after the last release. A
--                     renewal stores a hold's minimum hold time as "<hold id>:m<ms>:<mode>:...".
--   expires_ms        when its lease ends
--   lease_ms          the lease that was requested last, which is shown to operators
--   longest_lease_ms  the longest lease so far; no client counts on more time than this
--   min_hold_ms       the longest minimum hold time of the holds that were released so far
--   revoked           true if an operator has forbidden further renewals
--   field, count_field         the names of its two hash fields, or nil if it is not stored yet
--   plain_id, plain_lease_ms   the stored hold id and lease, if the record has the plain form
-- For a holder that stays only for its minimum hold time, release_hold replaces the lifetime and
-- both leases.

-- Pass this as lease_ms to leave a holder's expiry unchanged.
local KEEP_EXPIRY = 0

-- Returns a new holder table. The caller must still add its holds and set its expiry.
local function new_holder(hold, token, granted_ms)
  local lease_ms = hold.lease_ms + 0
  return {owner = hold.owner, token = token, granted_ms = granted_ms,
          max_lifetime_ms = hold.max_lifetime_ms, holder_info = hold.holder_info, holds = '',
          expires_ms = 0, lease_ms = lease_ms, longest_lease_ms = lease_ms, min_hold_ms = 0}
end

local function has_hold(holder, id)
  return string.find(holder.holds, id .. ':', 1, true) ~= nil
end

-- Adds a hold with a re-entry count of 1, unless the holder has it already.
local function add_hold(holder, id, mode)
  if not has_hold(holder, id) then holder.holds = holder.holds .. id .. ':' .. mode .. ':1 ' end
end

-- Records that a detached hold is no longer renewed, which makes the lock a lasting one
-- (ledger.lua). Does nothing unless hold has the holder info of a fixed lease, and holder lacks it.
local function fix_lease(holder, hold)
  local line = '\n' .. hold.id .. ' '
  local stored = string.match(holder.holder_info, line .. '([^\n]*)') or
                 string.match(holder.holder_info, '^[^\n]*')
  if hold.holder_info ~= stored .. FIXED_SUFFIX then return false end
  holder.holder_info = string.gsub(holder.holder_info, line .. '[^\n]*', '') .. line .. hold.holder_info
  -- Without plain_lease_ms, save_holder uses the group form, which can store that line.
  holder.plain_lease_ms = nil
  return true
end

-- Removes the hold with this id from holder.holds. Returns false if it was not there.
local function remove_hold(holder, id)
  local first = string.find(holder.holds, id .. ':', 1, true)
  if not first then return false end
  local last = string.find(holder.holds, ' ', first, true)
  holder.holds = string.sub(holder.holds, 1, first - 1) .. string.sub(holder.holds, last + 1)
  holder.holder_info = string.gsub(holder.holder_info, '\n' .. id .. ' [^\n]*', '')
  return true
end

-- Returns the process to show to operators: that of the oldest hold that is renewed automatically,
-- or else that of the newest hold. The process of the grant may have exited long ago.
local function shown_process(holder)
  if not string.find(holder.holder_info, '\n', 1, true) then return holder.holder_info end
  local grantee = string.match(holder.holder_info, '^[^\n]*')
  local process = grantee
  for id in string.gmatch(holder.holds, '(%x+):%S+ ') do
    process = string.match(holder.holder_info, '\n' .. id .. ' ([^\n]*)') or grantee
    if not string.find(process, ' fixed$') then break end
  end
  return process
end

-- Returns the number of holds (acquisitions that the server has stored) of a holder, and its
-- re-entry count. If an owner locks three times in one client, usually only the first call reaches
-- the server. The result is then 1 and, once a renewal has reported the count, 3.
local function count_holds(holder)
  local n_holds, n_handles = 0, 0
  for handles in string.gmatch(holder.holds, ':%d:(%d+) ') do
    n_holds, n_handles = n_holds + 1, n_handles + handles
  end
  return n_holds, n_handles
end

-- Updates the re-entry count and the minimum hold time of each stored hold from holds, a list like
-- holder.holds that the client has sent. The counts are only shown to operators.
--
-- If the list ends with LIFT_LIFETIME or MARK_LONG_HOLD, also changes the holder's maximum lifetime,
-- as pawli_lifetime_after_renewal does in backend/lifetime.h.
local function update_holds(holder, holds)
  local change, lifetime_ms, new_ms = string.sub(holds, -1), holder.max_lifetime_ms + 0, nil
  if change == LIFT_LIFETIME and lifetime_ms <= LIFTED_BY_MS / 2 then
    new_ms = lifetime_ms + LIFTED_BY_MS
  elseif change == MARK_LONG_HOLD and lifetime_ms < LONG_LIFETIME_MS then
    new_ms = LONG_LIFETIME_MS
  end
  if new_ms and lifetime_ms > ENDED_LIFETIME_MS then
    -- save_holder does not rewrite the terms of a plain record, so make it use the group form.
    holder.max_lifetime_ms, holder.plain_lease_ms = format_integer(new_ms), nil
  end
  for item, id in string.gmatch(holds, '((%x+):%S+ )') do
    holder.holds = string.gsub(holder.holds, id .. ':%S+ ', item)
  end
end

-- Returns until when the holder keeps the lock taken: the end of its lease, or of its minimum hold
-- time if that is later. So a crash does not end a minimum hold, but a revocation does.
local function holder_end_ms(holder)
  local min_hold_ms = holder.min_hold_ms
  if string.find(holder.holds, 'm', 1, true) then
    for ms in string.gmatch(holder.holds, ':m(%d+)') do min_hold_ms = math.max(min_hold_ms, ms) end
  end
  -- The expiry of a released holder already is the end of its minimum hold.
  if min_hold_ms == 0 or holder.revoked or holder.holds == '' then return holder.expires_ms end
  return math.max(holder.expires_ms, holder.granted_ms + min_hold_ms)
end

-- A minimum hold counts from the grant, so a backward clock step would lengthen it. If the grant
-- lies in the future, moves it to now. Returns whether it has changed the holder.
local function repair_min_hold(holder, now_ms)
  if holder.granted_ms + 0 <= now_ms or holder_end_ms(holder) == holder.expires_ms then
    return false
  end
  holder.granted_ms = format_integer(now_ms)
  return true
end

-- Returns whether the holder stays only for its minimum hold time, because it has released the lock
-- or its lease has ended. Nobody works under such a holder.
local function is_idle(holder, now_ms)
  return holder.holds == '' or holder.expires_ms < now_ms
end

-- Returns whether the holder's owner must wait until the holder is gone, instead of re-entering.
local function is_closed(holder, now_ms)
  return holder.revoked or is_idle(holder, now_ms)
end

-- Returns when a lease that starts now ends: after lease_ms, or at the end of the holder's maximum
-- lifetime if that is earlier.
local function lease_end_ms(holder, lease_ms, now_ms)
  if holder.max_lifetime_ms == '0' then return now_ms + lease_ms end
  return math.min(now_ms + lease_ms, holder.granted_ms + holder.max_lifetime_ms)
end

-- Extends the holder's expiry to at least lease_ms from now, but not beyond its maximum lifetime. A
-- short lease never cuts a longer one, so a delayed, duplicated or reordered request is harmless.
local function prolong(holder, lease_ms, now_ms)
  if lease_ms == KEEP_EXPIRY then return end
  holder.lease_ms, holder.longest_lease_ms = lease_ms, math.max(holder.longest_lease_ms, lease_ms)
  holder.expires_ms = math.max(holder.expires_ms, lease_end_ms(holder, lease_ms, now_ms), now_ms)
  -- After the server's clock has stepped back, the stored expiry can be far in the future, and a
  -- crashed holder would block the lock until then. Limit it to the holder's longest lease: no
  -- client counts on more time than that.
  holder.expires_ms = math.min(holder.expires_ms, now_ms + holder.longest_lease_ms)
end

-- Tells the lock's only holder that a try has found the lock busy, as pawli_lifetime_after_try does
-- in backend/lifetime.h. If that ends a lifted lifetime, renewals extend the lock no further. Its
-- expiry stays as it is.
local function record_try(record)
  -- Only a group has swept_ms, and each special lifetime has converted the record to a group.
  local holder = record.swept_ms and record.size == 1 and list_holders(record)[1]
  local lifetime_ms = holder and holder.max_lifetime_ms + 0 or 0
  if lifetime_ms == LONG_LIFETIME_MS then
    holder.max_lifetime_ms = format_integer(WANTED_LIFETIME_MS)
  elseif lifetime_ms > LIFTED_BY_MS / 2 and
         record.now_ms >= holder.granted_ms + lifetime_ms - LIFTED_BY_MS then
    holder.max_lifetime_ms = format_integer(ENDED_LIFETIME_MS)
  else
    return
  end
  --@import save_in_group
  save_in_group(record, holder)
end
