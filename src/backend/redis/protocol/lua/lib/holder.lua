-- A holder is an owner that has the lock. These are its rules, for both forms of the record. They
-- change only the table: save_holder in record.lua stores it.
--
--   owner, token, granted_ms, max_lifetime_ms, holder_info   strings, fixed at the grant
--   holds             "<hold id>:<mode>:<handles> " for each hold; '' after the last release
--   expires_ms        when its lease ends
--   lease_ms          the lease that was requested last, for operators
--   longest_lease_ms  never decreases, so no handle relies on a longer lease
--   min_hold_ms       the longest minimum hold time of the holds that were released so far
--   revoked
--   field, count_field         where it is stored, or nil
--   plain_id, plain_lease_ms   what a plain record has stored

-- A lease that prolongs nothing.
local KEEP_EXPIRY = 0

-- A holder without holds or time.
local function new_holder(hold, token, granted_ms)
  local lease_ms = hold.lease_ms + 0
  return {owner = hold.owner, token = token, granted_ms = granted_ms,
          max_lifetime_ms = hold.max_lifetime_ms, holder_info = hold.holder_info, holds = '',
          expires_ms = 0, lease_ms = lease_ms, longest_lease_ms = lease_ms, min_hold_ms = 0}
end

local function has_hold(holder, id)
  return string.find(holder.holds, id .. ':', 1, true) ~= nil
end

-- The element of holder.holds for a hold with one handle.
local function format_hold(id, mode)
  return id .. ':' .. mode .. ':1 '
end

local function add_hold(holder, id, mode)
  if not has_hold(holder, id) then holder.holds = holder.holds .. format_hold(id, mode) end
end

-- Returns whether the hold was there.
local function remove_hold(holder, id)
  local first = string.find(holder.holds, id .. ':', 1, true)
  if not first then return false end
  local last = string.find(holder.holds, ' ', first, true)
  holder.holds = string.sub(holder.holds, 1, first - 1) .. string.sub(holder.holds, last + 1)
  return true
end

-- Returns the number of holds, and the number of handles that share them.
local function count_holds(holder)
  local n_holds, n_handles = 0, 0
  for handles in string.gmatch(holder.holds, '%x+:%d:(%d+) ') do
    n_holds, n_handles = n_holds + 1, n_handles + handles
  end
  return n_holds, n_handles
end

-- Copies the numbers of handles from a list in the form of holder.holds. Only operators read them.
local function update_handles(holder, holds)
  for hold, handles in string.gmatch(holds, '(%x+:%d:)(%d+)') do
    holder.holds = string.gsub(holder.holds, hold .. '%d+', hold .. handles)
  end
end

-- The latest expiry that a lease from now may have.
local function lease_end_ms(holder, lease_ms, now_ms)
  if holder.max_lifetime_ms == '0' then return now_ms + lease_ms end
  return math.min(now_ms + lease_ms, holder.granted_ms + holder.max_lifetime_ms)
end

-- Makes the holder last at least lease_ms, up to its maximum lifetime. It never moves the expiry
-- earlier, so requests may be delayed, duplicated and reordered.
local function prolong(holder, lease_ms, now_ms)
  if lease_ms == KEEP_EXPIRY then return end
  holder.lease_ms, holder.longest_lease_ms = lease_ms, math.max(holder.longest_lease_ms, lease_ms)
  holder.expires_ms = math.max(holder.expires_ms, lease_end_ms(holder, lease_ms, now_ms), now_ms)
  -- After a backward clock step, the stored expiry can be further away than any lease. No handle
  -- relies on more than the longest lease, so cut it to that.
  holder.expires_ms = math.min(holder.expires_ms, now_ms + holder.longest_lease_ms)
end
