-- force: an operator takes the lock away. Revokes by default: renewals are refused, and the lock
-- passes on when its holder releases it or its lease ends, so that he knows before. With "now" it
-- passes on at once.
-- KEYS: lock, queue, counter of the slot   ARGV: token (0: any), now (1 or 0),
--       channel (as in release), foreign (1: another client's lock may be deleted)
-- Answer: {0, now us}   {6, now} free   {5, now} another token   {-8, now} not a lock
--         {-1, now} another client's lock needs now and foreign   {-35, now, text} refused
local K, want, at_once, foreign = KEYS[1], ARGV[1], ARGV[2] == '1', ARGV[4] == '1'
local pcall = redis.pcall
local time = redis.call('TIME')
local now = time[1] * 1000000 + time[2]
--@include tidy
--@include handoff
--@include is_lock
local kind = redis.call('TYPE', K).ok
if kind == 'none' then return {6, now} end
if not is_lock(K, kind) then return {-8, now} end
local terms = kind == 'hash' and redis.call('HMGET', K, '@t')[1] or ''
local token, since, longest, most = string.match(terms, '^(%d+) (%d+) (%d+) (%d+)$')
if want ~= '0' and token ~= want then return {5, now} end
if not token and not (at_once and foreign) then return {-1, now} end
local r
if at_once then
  r = pcall('DEL', K)
else
  -- An expiry that was taken away comes back first, else a revoked lock would stay for ever.
  --@include expiry
  local _, err = raise_expiry(K, math.floor(now / 1000), 0, token, since, longest, most)
  if err then return {-35, now, err} end
  r = pcall('HSET', K, '@r', '1')
end
if type(r) == 'table' then return {-35, now, r.err} end
if at_once and ARGV[3] and ARGV[3] ~= '' then
  --@include wake
  wake(K, KEYS[2], ARGV[3], now)
elseif at_once and redis.call('EXISTS', KEYS[2]) == 1 then
  handoff(K, KEYS[2], KEYS[3], time, 0, '')
end
return {0, now}
