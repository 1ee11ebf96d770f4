-- probe: may this user do what a release and a handoff need? Run at each login on a key that does
-- not exist, so that a missing right shows then and not when a lock is to be given back. Who may
-- join a queue but not take the first out of it would leave a lock free that nobody gets.
-- KEYS: a key under the user's prefix that nobody writes
-- Answer: {0, now us}   {-35, now us, text, command} the first refusal
local K = KEYS[1]
local time = redis.call('TIME')
local now = time[1] * 1000000 + time[2]
local tries = {{'EXISTS', K}, {'PTTL', K}, {'HMGET', K, 'x'}, {'HGETALL', K}, {'HDEL', K, 'x'},
               {'DEL', K}, {'PEXPIRE', K, '1'}, {'TYPE', K}, {'ZRANGE', K, '0', '0'},
               {'ZSCORE', K, 'x'}, {'ZCOUNT', K, '0', '1'}, {'ZREVRANGEBYSCORE', K, '1', '0'},
               {'ZREM', K, 'x'}, {'ZREMRANGEBYSCORE', K, '0', '1'}}
for i = 1, #tries do
  local r = redis.pcall(unpack(tries[i]))
  if type(r) == 'table' and r.err then return {-35, now, r.err, tries[i][1]} end
end
return {0, now}
