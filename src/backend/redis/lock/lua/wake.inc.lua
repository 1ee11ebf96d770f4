-- wake: the lock K was freed for everybody: say so on the channel of other clients. If some of them
-- listen, who are not told of our queue and are slower than ours, they have 20 ms: the mark f holds
-- back acquire and check, who hear of it on the channel. Else tell the first waiter of the queue Q
-- that can be told, who then tries.
local function wake(K, Q, channel, now)
  local heard = redis.pcall('PUBLISH', channel, '0')
  local entries, subscribers, ours = redis.call('ZRANGE', Q, 0, 255), {}, 0
  for i = 1, #entries do
    local subscriber = string.match(entries[i], '^w%x+\n([^\n]*)\n')
    if subscriber and not subscribers[subscriber] then
      ours = ours + 1
      subscribers[subscriber], subscribers[ours] = true, subscriber
    end
  end
  if type(heard) == 'number' and heard > ours then
    local r = redis.pcall('ZADD', Q, string.format('%.0f', 4e15 + now + 20000), 'f')
    if type(r) == 'number' and redis.call('PTTL', Q) < 1000 then redis.pcall('PEXPIRE', Q, 1000) end
    return
  end
  for i = 1, math.min(ours, 64) do
    local told = redis.pcall('PUBLISH', subscribers[i], 'try ' .. K)
    if type(told) == 'number' and told > 0 then return end
  end
end
