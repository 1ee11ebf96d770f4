-- acquire: grant a lock, let its owner in again, queue for it, or say for how long it is held.
-- KEYS: lock, queue, counter of the slot
-- ARGV: owner, hold id, lease ms, span ms (0: no latest end), not_after us, floor, who,
--       and only to queue or to barge: subscriber ('': do not queue), entry, ticket (0: a new one),
--       barge (1 or 0)
-- Answer: now us, alone: granted anew, the token is now and the whole lease remains. To answer
--         a number costs the server nothing, a table as much as a command.
--         {0, now, token, count, remaining ms} and, if it was granted before and has a latest
--         end, the ms until that                    {1 busy, now, remaining ms (-1: no expiry)}
--         {100 queued, now, remaining ms, ticket, 1 if it is the first or 0}; only three, if the
--         ticket is now and others are before it
--         {-34, now} the queue is full
--         {5, now} a tombstone refused it           {-33, now} arrived after not_after
--         {-8, now} not a lock   {-1, now} bad arguments   {-35, now, text} nothing written
--         Answers 1 and 100 end in id and token if the lock was handed to another waiter of subscriber.
local K, Q, F = KEYS[1], KEYS[2], KEYS[3]
local call, pcall, sub = redis.call, redis.pcall, string.sub
local time = call('TIME')
local now, text = time[1] * 1000000 + time[2], time[1] .. time[2]
if #time[2] < 6 then text = time[1] .. sub('00000' .. time[2], -6) end
local lease, span, floor = tonumber(ARGV[3]), tonumber(ARGV[4]), tonumber(ARGV[6])
if not (lease and span and floor and ARGV[7] and lease >= 1) then return {-1, now} end
-- model: exactly_once/late
if now > (tonumber(ARGV[5]) or 0) then return {-33, now} end

local n = call('EXISTS', K, Q)
if n > 0 then
  local format, field, ms, entry = string.format, '@h' .. ARGV[2], math.floor(now / 1000), ARGV[9]
  -- busy: for so long; id and other: what a handoff came to; top: the queue's highest score.
  -- Tombstones are above what was heard of subscribers, and this above the tickets.
  local busy, id, other, top, buried = nil, nil, nil, 0, false
  local left = call('PTTL', K)
  if n == 2 or left == -2 then
    local last = pcall('ZRANGE', Q, '-1', '-1', 'WITHSCORES')
    if last.err then return {-35, now, last.err} end
    top = tonumber(last[2])
    buried = top >= 4e15 and call('ZSCORE', Q, 'x' .. ARGV[2])
  end

  if left ~= -2 then
    local owner = ARGV[1]
    local h = pcall('HMGET', K, owner, field, '@t', '@r')
    if h.err then
      if not string.find(h.err, 'WRONGTYPE', 1, true) then return {-35, now, h.err} end
      h = {}
    end
    local token, since, longest, most = string.match(h[3] or '', '^(%d+) (%d+) (%d+) (%d+)$')
    if not token then
      -- Another client's lock is waited for and never overwritten.
      --@include is_lock
      if not is_lock(K, call('TYPE', K).ok) then return {-8, now} end
    end
    local count, last, err = nil, nil, nil
    --@include expiry
    if token then
      if most ~= '0' then last = since + most - ms end
      if left < 0 or left > tonumber(longest) then
        left, err = raise_expiry(K, ms, 0, token, since, longest, most)
        if err then return {-35, now, err} end
      end
      count = not h[4] and tonumber(h[1])
      -- model: exactly_once/known-id
      if count and h[2] then return {0, now, tonumber(token), count, left, last} end
    end
    -- model: exactly_once/buried
    if buried then return {5, now} end
    if count then
      -- Re-entry. A place in the queue, if this id has one, goes.
      -- model: exactly_once/new-id
      if top > 0 and entry and entry ~= '' then call('ZREM', Q, entry) end
      local r = pcall('HSET', K, owner, format('%.0f', count + 1), field, ARGV[3])
      if type(r) == 'table' then return {-35, now, r.err} end
      -- The hold is recorded, so report it even if the TTL cannot be raised.
      left = raise_expiry(K, ms, lease, token, since, longest, most) or left
      return {0, now, tonumber(token), count + 1, left, last}
    end
    busy = left
  elseif buried then
    return {5, now}
  elseif ARGV[11] ~= '1' then
    local others = (top >= 4e15 and call('ZSCORE', Q, 'f') or 0) - 4e15 - now
    if others > 0 and others <= 20000 then
      -- It was freed for other kinds of clients as well: theirs is the next moment. It is no longer
      -- than wake gives: after a clock step back it would be for as long as that.
      busy = math.ceil(others / 1000)
    else
      -- Free with a queue, after an expiry or somebody's DEL: the first in it has the turn.
      --@include tidy
      --@include handoff
      id, other = handoff(K, Q, F, time, floor, ARGV[8] or '')
      if id == ARGV[2] then
        -- "other" is the token. What was a claim becomes the whole lease: this is its answer.
        local ttl = lease
        if span > 0 and span < ttl then ttl = span end
        call('PEXPIRE', K, format('%.0f', ttl))
        return {0, now, tonumber(other), 1, ttl}
      end
      if id then busy = math.min(1500, lease) elseif other then busy = call('PTTL', K) end
      top = tonumber(call('ZRANGE', Q, -1, -1, 'WITHSCORES')[2] or 0)
    end
  end

  if busy then
    local answer = {1, now, busy}
    if (ARGV[8] or '') ~= '' then
      -- model: handoff/join
      local last, place = top, now
      if top >= 3e15 then
        last = tonumber(call('ZREVRANGEBYSCORE', Q, 3e15, 0, 'WITHSCORES', 'LIMIT', 0, 1)[2] or 0)
        if now % 64 == 0 then
          -- Old marks are swept now and then, since each join refreshes the expiry of all; those
          -- of clients a good while after a check had the chance to sweep their waiters as well.
          call('ZREMRANGEBYSCORE', Q, 3e15, format('%.0f', 3e15 + ms - 60000))
          call('ZREMRANGEBYSCORE', Q, 4e15, format('%.0f', 4e15 + now))
        end
      end
      local old = tonumber(ARGV[10]) or 0
      -- Where the last one is far ahead the clock has stepped back: one of today is a newcomer's.
      if old > 0 and (old > now or last - now <= 1000000) then
        place = old
      elseif last >= now then
        place = last + 1
      end
      if place ~= now then text = format('%.0f', place) end
      if top > 0 and call('ZCOUNT', Q, '0', '3e15') >= 10000 and not call('ZSCORE', Q, entry) then
        return {-34, now}
      end
      local r = pcall('ZADD', Q, 'NX', text, entry)
      if type(r) == 'table' then return {-35, now, r.err} end
      if r == 0 then place = tonumber(call('ZSCORE', Q, entry)) end
      -- An old ticket, or one far ahead of the clock, does not show that its client lives.
      if old > 0 or place - now > 1000000 then
        call('ZADD', Q, format('%.0f', 3e15 + ms), 'i' .. ARGV[8])
      end
      -- The first to join in each second refreshes the expiry. A tombstone may need a longer one.
      if (last < time[1] * 1000000 or last > now) and (top < 4e15 or call('PTTL', Q) < 10000) then
        call('PEXPIRE', Q, '10000')
      end
      answer = {100, now, busy}
      if id or place ~= now or last == 0 then
        answer[4], answer[5] = place, last == 0 and 1 or 0
      end
    end
    if id then answer[#answer + 1], answer[#answer + 2] = id, other end
    return answer
  end
  if entry and entry ~= '' then call('ZREM', Q, entry) end
end

-- model: lease/token
local ms, token, refused = sub(text, 1, -4), nil, nil
--@include mint
if refused then return {-35, now, refused} end

-- model: lease/grant
local terms = text .. ' ' .. ms .. ' ' .. ARGV[3] .. ' ' .. ARGV[4]
local r = pcall('HSET', K, ARGV[1], '1', '@t', terms,
                '@w', ARGV[7], '@h' .. ARGV[2], ARGV[3])
local ttl = 3
if span > 0 and span < lease then ttl = 4 end
if type(r) == 'number' then r = pcall('PEXPIRE', K, ARGV[ttl]) end
if type(r) == 'table' then
  -- A user without the right to PEXPIRE must not leave a lock that never ends.
  pcall('DEL', K)
  return {-35, now, r.err}
end
if token == now then return now end
return {0, now, token, 1, tonumber(ARGV[ttl])}
