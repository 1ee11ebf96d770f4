-- handoff: the lock K is free; give it to the first waiter that lives. Part of every script that
-- may free a lock or find one free. The queue Q is a sorted set:
--   w<id>\n<subscriber>\n<lease ms>\n<span ms>\n<deadline us>\n<asked ms>\n<owner>\n<who>
--              its ticket: when it joined, us; one more than the last if the clock went back
--   i<subscriber>   3e15 + when it was last heard of, ms
--   s          3.5e15 + when the waiters of dead clients were last removed, ms (see sweep)
--   x<id>      4e15 + until when this id is refused, us
--   f          4e15 + until when other kinds of clients have the turn, us (see wake)
-- A waiter lives if its own deadline has not passed and it joined, or its subscriber was heard of,
-- within 1.5 s; and its subscriber must have a subscriber on this server. A subscriber that begins
-- with ~ cannot be told: the lock stays free for it until its client asks, as it does often. One
-- call skips at most 64 unsubscribed subscribers and some 1000 dead waiters; the next re-check
-- goes on from there. The lock is written before the waiter is told, so that nobody believes in a
-- grant that failed.
-- time: the server's; first: what ZRANGE Q 0 0 WITHSCORES said, if that was asked already.
-- mine: the subscriber of the calling client, which reads of a grant to it in the answer.
-- Returns the id and the digits of the token of a grant to mine; else false and 'told' (somebody
-- else is served), 'asks' (the turn is of one who will ask), 'more' (dead ones are left to be
-- passed over), or false: nobody waits.
local function handoff(K, Q, F, time, floor, mine, first)
  local call, sub = redis.call, string.sub
  local now, text = time[1] * 1000000 + time[2], time[1] .. time[2]
  if #time[2] < 6 then text = time[1] .. sub('00000' .. time[2], -6) end
  local ms = sub(text, 1, -4)
  local page, dead, vain, heard, deaf, token, refused = 1, 0, 0, {}, {}, nil, nil
  while dead < 1000 and vain < 64 do
    local entries, gone = first or call('ZRANGE', Q, 0, page - 1, 'WITHSCORES'), {}
    local last = #entries < 2 * page
    page, first = math.min(page * 4, 256), nil
    for i = 1, #entries, 2 do
      local m = entries[i]
      local id, subscriber, lease, span, deadline, owner, who = string.match(m,
        '^w(%x+)\n([^\n]*)\n(%d+)\n(%d+)\n(%d+)\n%d+\n([^\n]*)\n(.*)$')
      if not id and entries[i + 1] - 3e15 >= 0 then
        last = true
        break
      end
      -- What cannot be read, as another version's may be, must not stop those behind it.
      local lives = id and (deadline == '0' or now <= tonumber(deadline))
      if lives and subscriber ~= mine then
        -- What is ahead was written before the clock stepped back. Who can be told shows then
        -- whether he lives; who asks must have asked since.
        local asks, ago = sub(subscriber, 1, 1) == '~', now - entries[i + 1]
        if ago > 1500000 or asks and ago < -1500000 then
          if heard[subscriber] == nil then
            ago = ms - ((call('ZSCORE', Q, 'i' .. subscriber) or 0) - 3e15)
            heard[subscriber] = ago <= 1500 and not (asks and ago < -1500)
          end
          lives = heard[subscriber]
        end
        lives = lives and not deaf[subscriber]
        if lives and asks then
          if #gone > 0 then call('ZREM', Q, unpack(gone)) end
          return false, 'asks'
        end
        -- Without permission for PUBSUB the count is nil, and the waiter is assumed to be alive.
        if lives and redis.pcall('PUBSUB', 'NUMSUB', subscriber)[2] == 0 then
          lives, deaf[subscriber], vain = false, true, vain + 1
        end
      end
      gone[#gone + 1] = m
      if lives then
        -- model: handoff/handoff
        -- The first write: at the memory limit only a script that begins so goes through.
        call('ZREM', Q, unpack(gone))
        --@include mint
        -- Without the counter no token can be trusted to rise: the lock stays free for who asks.
        if refused then return false, false end
        call('HSET', K, owner, '1', '@t', text .. ' ' .. ms .. ' ' .. lease .. ' ' .. span,
             '@w', who, '@h' .. id, lease)
        -- In digits: a number costs the server as much as half a command.
        local claim = '1500'
        if lease - claim < 0 then claim = lease end
        if span ~= '0' and span - claim < 0 then claim = span end
        call('PEXPIRE', K, claim)
        if subscriber == mine then return id, text end
        -- The grant is final whatever PUBLISH returns: subscribers on replicas and other cluster
        -- nodes receive the message uncounted. If PUBLISH is denied, the waiter's check finds it.
        redis.pcall('PUBLISH', subscriber, id .. ' ' .. text)
        return false, 'told'
      end
      if vain == 64 then
        last = false
        break
      end
      dead = dead + 1
    end
    if #gone > 0 then call('ZREM', Q, unpack(gone)) end
    if last then
      tidy(Q)
      return false, false
    end
  end
  return false, 'more'
end
