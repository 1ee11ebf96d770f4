-- extend: make the lock last at least the given lease from now. Never shortens it.
-- KEYS: lock   ARGV: owner, hold id, token, lease ms
-- Answer: {0, now us, remaining ms}
--         {5, now} not held   {14, now} revoked
--         {-1, now} bad arguments
--         {-35, now, text} refused, nothing written
local K, owner, field, lease = KEYS[1], ARGV[1], '@h' .. ARGV[2], tonumber(ARGV[4])
local pcall = redis.pcall
local time = redis.call('TIME')
local now = time[1] * 1000000 + time[2]
if not (lease and lease >= 1) then return {-1, now} end
local h = pcall('HMGET', K, owner, field, '@t', '@r')
if h.err and not string.find(h.err, 'WRONGTYPE', 1, true) then return {-35, now, h.err} end
local token, since, longest, most = string.match(h[3] or '', '^(%d+) (%d+) (%d+) (%d+)$')
if h.err or not (h[1] and h[2]) or token ~= ARGV[3] then return {5, now} end
if h[4] then return {14, now} end
--@include expiry
local ttl, err = raise_expiry(K, math.floor(now / 1000), lease, token, since, longest, most)
if err then return {-35, now, err} end
-- Only inspect reads this value, so a refusal at the memory limit does not fail the request.
pcall('HSET', K, field, ARGV[4])
return {0, now, ttl}
