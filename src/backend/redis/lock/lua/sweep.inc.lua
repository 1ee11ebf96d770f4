-- sweep: what clients have left in the queue Q that were not heard of for 10 s goes, so that who
-- died neither counts as waiting nor fills the queue, however long the lock is held. To look at all
-- waiters takes a millisecond for a thousand: so it is done every 5 s, and not by each client that
-- asks. The mark s says when it was done. Part of check, which has removed the old marks i.
local function sweep(Q, now, ms)
  local call, format = redis.call, string.format
  local since = ms - ((call('ZSCORE', Q, 's') or 0) - 3.5e15)
  if since >= 0 and since < 5000 then return end
  call('ZADD', Q, format('%.0f', 3.5e15 + ms), 's')
  local heard, gone = {}, {}
  for _, mark in ipairs(call('ZREVRANGEBYSCORE', Q, '(3.5e15', '3e15')) do heard[mark] = true end
  local entries = call('ZREVRANGEBYSCORE', Q, format('%.0f', now - 10000000), '0')
  for i = 1, #entries do
    local subscriber = string.match(entries[i], '^w%x+\n([^\n]*)\n')
    if subscriber and not heard['i' .. subscriber] then gone[#gone + 1] = entries[i] end
    if #gone == 1000 or i == #entries and #gone > 0 then
      call('ZREM', Q, unpack(gone))
      gone = {}
    end
  end
end
