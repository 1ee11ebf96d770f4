-- release, and cancel of a wait that may have been granted: give one hold id back.
-- KEYS: lock, queue, counter of the slot
-- ARGV: owner, hold id, floor, subscriber, and only if one of them says something: tombstone until us
--       (0: none), entry ('': was not queued), channel ('': hand over; else free it for everybody
--       and say so there)
-- Answer: now us or 0, alone: free   {4, now, count} still held
--         {5, now, count} not held by this id, but so often by its owner
--         {-35, now, text} refused, nothing written
--         {0, now, id, token} the lock was handed to another waiter of subscriber
-- The first write is DEL or HDEL: only so a release goes through at the server's memory limit.
local K, Q, owner, field = KEYS[1], KEYS[2], ARGV[1], '@h' .. ARGV[2]
local pcall, entry, channel = redis.pcall, ARGV[6] or '', ARGV[7] or ''
local tomb, time, now = 0, nil, 0
if ARGV[5] then
  tomb, time = tonumber(ARGV[5]) or 0, redis.call('TIME')
  now = time[1] * 1000000 + time[2]
end
local h = pcall('HMGET', K, field, owner)
if h.err then
  if not string.find(h.err, 'WRONGTYPE', 1, true) then return {-35, now, h.err} end
  h = {}
end

local answer = 0
-- model: lease/release, exactly_once/by-id, handoff/release
if h[1] then
  local last = h[2] == '1'
  local r
  if last then r = pcall('DEL', K) else r = pcall('HDEL', K, field) end
  if type(r) == 'table' then return {-35, now, r.err} end
  if not last then
    local all, count = redis.call('HGETALL', K), 0
    for i = 1, #all, 2 do
      if string.sub(all[i], 1, 2) == '@h' then count = count + 1 end
    end
    if count == 0 then
      pcall('DEL', K)
      last = true
    else
      -- The TTL and the longest lease stay: the remaining holds may rely on them.
      pcall('HSET', K, owner, string.format('%.0f', count))
      answer = {4, now, count}
    end
  end
  if last and channel ~= '' then
    --@include wake
    wake(K, Q, channel, now)
  elseif last then
    -- Who may not wait may release all the same.
    local first = pcall('ZRANGE', Q, '0', '0', 'WITHSCORES')
    if first[1] then
      --@include tidy
      --@include handoff
      time = time or redis.call('TIME')
      local id, token = handoff(K, Q, KEYS[3], time, tonumber(ARGV[3]) or 0, ARGV[4], first)
      answer = time[1] * 1000000 + time[2]
      if id then answer = {0, answer, id, token} end
    end
  end
else
  -- What its owner holds all the same, so that a release sent again can tell.
  answer = {5, now, tonumber(h[2] or 0) or 0}
  -- model: handoff/leave
  if entry ~= '' and pcall('ZREM', Q, entry) == 1 then
    --@include tidy
    tidy(Q)
  end
end

if tomb > 0 then
  -- An earlier attempt with this id may still be on its way: it must not grant to nobody.
  -- model: exactly_once/tombstone
  local r = pcall('ZADD', Q, string.format('%.0f', 4e15 + tomb), 'x' .. ARGV[2])
  if type(r) == 'table' then
    if type(answer) == 'table' and answer[1] == 5 then return {-35, now, r.err} end
    return answer
  end
  local ttl = math.max(10000, math.ceil((tomb - now) / 1000))
  local left = redis.call('PTTL', Q)
  if left < ttl and type(pcall('PEXPIRE', Q, string.format('%.0f', ttl))) == 'table' and
     left < 0 then
    pcall('DEL', Q)
  end
  -- Each write refreshes the expiry, so a hot key must sweep its old tombstones.
  pcall('ZREMRANGEBYSCORE', Q, 4e15, string.format('%.0f', 4e15 + now))
end
return answer
