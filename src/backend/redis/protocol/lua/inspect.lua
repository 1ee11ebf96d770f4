-- Describes a lock's holders and waiters. It writes nothing and never returns a hold id.
--
-- Replies: {PAWL_ENOTLOCKED | PAWL_EWRONGTYPE | PAWL_EVERSION, now_us}
--          {PAWL_ESERVER, now_us, message}
--          {PAWL_OK, now_us, layout, mode, limit, n_holders, holders, n_waiters, waiters}
-- layout:  'pawl', 'evicted' if only the ledger has the lock, or the Redis type of another
--          library's lock
-- holder:  {owner, holder_info, count, ttl_ms, token, granted_ms, lease_ms, lifetime_ms, revoked}
--          For another library's lock, and an evicted one whose holders are unknown, only the first
--          four elements are present.
-- waiter:  {owner, holder_info, mode, requested_ms}
--
-- KEYS[1] is the lock. The other keys are the possible names of its wait queue, one for each key
-- prefix that the waiters may use. Admission control, which polls this script while waiters are
-- held back in a client, needs only the holders and passes no queue keys.
-- If ARGV[1] has the settings of the recovery period, the last key is the recovery marker.
local lock, settings = KEYS[1], ARGV[1] or ''
local n_lock_keys = settings == '' and #KEYS or #KEYS - 1
local holders_only = n_lock_keys == 1
-- A reply lists at most this many holders, and this many waiters. Equals PAWL_INFO_LIST_MAX.
local max_listed = 100
-- A holder's owner and info are cut to max_text bytes, and the value of a SET NX lock to max_value.
local max_text, max_value = 256, 128

--@import server_time, parse_hold, read_record, list_holders, count_holds, shown_process
--@import holder_end_ms
local now_us = server_time()
local record, err = read_record(lock, now_us)
if not record then return {PAWL_ESERVER, now_us, err} end
if record.error then return {record.error, now_us} end
local layout = 'pawl'
if record.size == 0 and settings ~= '' then
  --@import find_ledger, find_eviction, parse_copy, read_evicted
  local ttl_ms, content =
    find_eviction(find_ledger(KEYS[#KEYS], settings), lock, settings ~= SETTINGS_NO_INFO, now_us)
  if ttl_ms then
    local fields = parse_copy(content, ttl_ms, now_us)
    record, layout = read_evicted(lock, fields, ttl_ms, now_us), 'evicted'
  end
end

-- Waiting clients repeat the holders_only call often, and reading a large number of holders each
-- time would block the server. Return their number and one placeholder instead.
if holders_only and record.size > max_listed then
  return {PAWL_OK, now_us, layout, record.mode, record.limit, record.size, {{'', ''}}, 0, {}}
end

local n_waiters, waiters = 0, {}
local function add_waiters(queue)
  if redis.call('TYPE', queue).ok ~= 'zset' then return end
  n_waiters = n_waiters + redis.call('ZCARD', queue)
  for _, entry in ipairs(redis.call('ZRANGE', queue, 0, max_listed - 1)) do
    local waiter = parse_hold(entry)
    if waiter and #waiters < max_listed then
      table.insert(waiters, {waiter.owner, waiter.holder_info, waiter.mode, waiter.requested_ms})
    end
  end
end

if not holders_only and record.size > 0 and
   redis.call('EXISTS', unpack(KEYS, 2, n_lock_keys)) > 0 then
  for i = 2, n_lock_keys do add_waiters(KEYS[i]) end
end

local holders = {}
if not record.foreign then
  local live = list_holders(record)
  if #live == 0 then return {PAWL_ENOTLOCKED, now_us} end
  -- Convert each token once. Converting it in every comparison would cost more than the sort.
  for i = 1, #live do live[i].token = live[i].token + 0 end
  table.sort(live, function(a, b) return a.token < b.token end)
  for i = 1, math.min(#live, max_listed) do
    local holder = live[i]
    -- Show a holder that has outlived its lease like one that has released in its minimum hold.
    if holder.expires_ms < record.now_ms then
      holder.expires_ms, holder.holds, holder.max_lifetime_ms = holder_end_ms(holder), '', '0'
      holder.longest_lease_ms = holder.expires_ms - record.now_ms
    end
    local ttl_ms, _, n_handles = holder.expires_ms - record.now_ms, count_holds(holder)
    -- Report the lease that was requested last, or the TTL if that is longer. The longest lease may
    -- belong to a hold that was released since, and would make renewals look overdue.
    local lease_ms = math.min(math.max(holder.lease_ms, ttl_ms), holder.longest_lease_ms)
    holders[i] = {string.sub(holder.owner, 1, max_text),
                  string.sub(shown_process(holder), 1, max_text), n_handles, ttl_ms, holder.token,
                  holder.granted_ms, lease_ms, holder.max_lifetime_ms, holder.revoked and 1 or 0}
  end
  local limit = record.mode == EXCLUSIVE_MODE and 1 or record.limit
  return {PAWL_OK, now_us, layout, record.mode, limit, #live, holders, n_waiters, waiters}
end

if record.evicted then
  holders[1] = {'', '', 1, record.ttl_ms}
  return {PAWL_OK, now_us, layout, EXCLUSIVE_MODE, 1, 1, holders, n_waiters, waiters}
end
if redis.call('TYPE', lock).ok == 'string' then
  holders[1] = {redis.call('GETRANGE', lock, 0, max_value - 1), '', 1, record.ttl_ms}
  return {PAWL_OK, now_us, 'string', EXCLUSIVE_MODE, 1, 1, holders, n_waiters, waiters}
end
-- Only sample another library's hash: reading a large one would block the server.
-- The second element of the reply has the field names and their values, alternating.
local fields = redis.call('HSCAN', lock, '0', 'COUNT', max_listed)[2]
for i = 1, #fields, 2 do
  if fields[i] ~= 'mode' and #holders < max_listed then
    local owner, count = string.sub(fields[i], 1, max_text), tonumber(fields[i + 1]) or 0
    table.insert(holders, {owner, '', count, record.ttl_ms})
  end
end
-- Only Redisson's read-write lock has the field "mode". Report no limit on its holders, even in
-- write mode, because the writer may also be listed as a reader.
local redisson_mode = redis.call('HGET', lock, 'mode')
return {PAWL_OK, now_us, 'hash', redisson_mode == 'read' and SHARED_MODE or EXCLUSIVE_MODE,
        -- The limit (0: none), and the number of holders, which excludes the field "mode".
        redisson_mode and 0 or 1, redisson_mode and redis.call('HLEN', lock) - 1 or 1, holders,
        n_waiters, waiters}
