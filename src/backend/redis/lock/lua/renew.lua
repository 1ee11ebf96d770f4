-- renew: set the full lease again, for many locks, each on its own. Never creates a key, never
-- shortens an expiry and never passes the latest end.
-- KEYS: locks   ARGV: owner, token and lease ms of each
-- The token alone does not name a holder: a server that has lost its data and whose clock went back
-- may give the same one to two owners.
-- Answer: {0, now us, place, code, remaining ms, ...}: only the locks that differ from "renewed,
--         the whole lease remains". Codes: 0 renewed, 10 taken, 14 revoked.
--         {-1, now} bad arguments   {-35, now, text} refused by the server
local time = redis.call('TIME')
local now = time[1] * 1000000 + time[2]
local ms = math.floor(now / 1000)
local pcall, match, KEYS, ARGV = redis.pcall, string.match, KEYS, ARGV
if #ARGV ~= 3 * #KEYS then return {-1, now} end
for i = 3, #ARGV, 3 do
  if not ((tonumber(ARGV[i]) or 0) >= 1) then return {-1, now} end
end
--@include expiry
local answer, n = {0, now}, 2
for i = 1, #KEYS do
  -- model: lease/renew, watchdog/script
  local K, lease = KEYS[i], tonumber(ARGV[3 * i])
  local h = pcall('HMGET', K, ARGV[3 * i - 2], '@t', '@r')
  local code, left = 0, lease
  if h.err and not string.find(h.err, 'WRONGTYPE', 1, true) then return {-35, now, h.err} end
  local token, since, longest, most = match(h[2] or '', '^(%d+) (%d+) (%d+) (%d+)$')
  if h.err or not h[1] or token ~= ARGV[3 * i - 1] then
    code, left = 10, 0
  elseif h[3] then
    code, left = 14, redis.call('PTTL', K)
  else
    local err
    left, err = raise_expiry(K, ms, lease, token, since, longest, most)
    if err then return {-35, now, err} end
  end
  if code ~= 0 or left ~= lease then
    answer[n + 1], answer[n + 2], answer[n + 3] = i, code, left
    n = n + 3
  end
end
return answer
