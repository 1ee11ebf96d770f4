-- check: a client asks, for some of its waiters of one lock, whether they still stand in the queue.
-- Says that it lives, sets the whole lease for those that were handed the lock, and hands over a
-- lock that it finds free.
-- KEYS: lock, queue, counter of the slot
-- ARGV: floor, subscriber, then of each waiter: hold id, owner, lease ms, entry
-- Answer: {0, now us, remaining ms (-2: free), 1 if the next turn is subscriber's, then of each waiter:
--         -1 queued, 0 neither, or its token} and, if the lock was handed to a waiter that was not
--         named, id and token   {-8, now} not a lock   {-35, now, text} refused, nothing written
--         Remaining 0 and 1: free, with dead waiters still to be passed over; ask again at once.
local K, Q, F, subscriber = KEYS[1], KEYS[2], KEYS[3], ARGV[2]
local call, pcall, format = redis.call, redis.pcall, string.format
local time = call('TIME')
local now = time[1] * 1000000 + time[2]
local ms = math.floor(now / 1000)
--@include expiry
--@include sweep
--@include tidy
--@include handoff
--@include is_lock
local kind = call('TYPE', K).ok
if kind ~= 'none' and not is_lock(K, kind) then return {-8, now} end
local id, token, pause = false, nil, nil
if call('EXISTS', Q) == 1 then
  -- Old marks go first: at the memory limit only a script that begins so goes through, and who
  -- cannot say there that it lives would be passed over.
  local r = pcall('ZREMRANGEBYSCORE', Q, '3e15', format('%.0f', 3e15 + ms - 10000))
  if type(r) ~= 'table' then r = pcall('ZADD', Q, format('%.0f', 3e15 + ms), 'i' .. subscriber) end
  if type(r) == 'table' then return {-35, now, r.err} end
  if call('PTTL', Q) < 10000 then call('PEXPIRE', Q, 10000) end
  sweep(Q, now, ms)
  local others = (kind == 'none' and call('ZSCORE', Q, 'f') or 0) - 4e15 - now
  if others > 0 and others <= 20000 then
    -- It was freed for other kinds of clients as well: theirs is the next moment (see acquire).
    pause = math.ceil(others / 1000)
  elseif kind == 'none' then
    id, token = handoff(K, Q, F, time, tonumber(ARGV[1]) or 0, subscriber)
    if id then kind = 'hash' end
  end
end
local grant, since, longest, most
if kind == 'hash' then
  -- PERSIST, or a clock stepped back: waiters only ask here, so here it ends (see acquire).
  grant, since, longest, most = string.match(call('HMGET', K, '@t')[1] or '',
                                             '^(%d+) (%d+) (%d+) (%d+)$')
  if grant then
    local _, err = raise_expiry(K, ms, 0, grant, since, longest, most)
    if err then return {-35, now, err} end
  end
end
local answer, n, more = {0, now, 0, 0}, 4, token == 'more'
-- model: handoff/re-check
for i = 3, #ARGV, 4 do
  local code = 0
  local h = grant and call('HMGET', K, '@h' .. ARGV[i], ARGV[i + 1], '@r', '@t') or {}
  if h[1] then
    -- model: handoff/confirm
    -- A revoked lock passes on when its time ends: not a claim's longer one.
    if not h[3] then
      -- Parse @t again: the previous waiter may have raised the longest lease.
      local _, err = raise_expiry(K, ms, tonumber(ARGV[i + 2]),
                                  string.match(h[4], '^(%d+) (%d+) (%d+) (%d+)$'))
      if err then return {-35, now, err} end
    end
    code = tonumber(grant)
    if ARGV[i] == id then id = false end
  elseif h[2] and not h[3] then
    -- Its owner holds the lock by another call: it need not wait, it may enter again. Not if that
    -- is revoked: then it waits like anybody, and keeps its place.
    call('ZREM', Q, ARGV[i + 3])
  elseif call('ZSCORE', Q, ARGV[i + 3]) then
    code = -1
  end
  n = n + 1
  answer[n] = code
end
answer[3] = more and 0 or pause or call('PTTL', K)

-- Is the next turn ours? Clients that should have been heard of by now are left out: they will be
-- dead when the lock expires, and somebody must look then.
local from, quiet = 0, {}
while answer[4] == 0 and from < 128 do
  local entries = call('ZRANGE', Q, from, from == 0 and 0 or from + 31, 'WITHSCORES')
  from = from + #entries / 2
  if #entries == 0 then break end
  for i = 1, #entries, 2 do
    local other = string.match(entries[i], '^w%x+\n([^\n]*)\n')
    if more or other == subscriber then
      answer[4] = 1
    elseif other and math.abs(now - entries[i + 1]) <= 1000000 then
      quiet[other] = false
    elseif other and quiet[other] == nil then
      local seen = call('ZSCORE', Q, 'i' .. other)
      quiet[other] = not seen or math.abs(ms - (seen - 3e15)) > 1000
    end
    if answer[4] == 1 or not (other and quiet[other]) then
      from = 128
      break
    end
  end
end
if id then answer[n + 1], answer[n + 2] = id, token end
return answer
