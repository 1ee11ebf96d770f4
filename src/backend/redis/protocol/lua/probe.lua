-- Checks that the user may run the commands of a release and a handoff. It runs during the
-- handshake, so that a missing permission is reported before a lock is held.
--
-- Replies:
--   {PAWL_OK, now_us, the period, the process and the epoch of the recovery marker if there is one}
--   {PAWL_ESERVER, now_us, message, the first rejected command}
-- The key has the client's prefix and does not exist, so the commands change nothing.
local key, marker = KEYS[1], ARGV[1]

--@import server_time
local now_us = server_time()
local commands = {
  {'EXISTS', key}, {'PTTL', key}, {'HMGET', key, 'x'}, {'HGETALL', key}, {'HDEL', key, 'x'},
  {'DEL', key}, {'PEXPIRE', key, '1'}, {'TYPE', key}, {'ZRANGE', key, '0', '0'},
  {'ZSCORE', key, 'x'}, {'ZCOUNT', key, '0', '1'}, {'ZREVRANGEBYSCORE', key, '1', '0'},
  {'ZREM', key, 'x'}, {'ZREMRANGEBYSCORE', key, '0', '1'}, {'HLEN', key}, {'HGET', key, 'x'},
  {'ZCARD', key}, {'HKEYS', key}, {'GET', key},
}
for _, command in ipairs(commands) do
  local reply = redis.pcall(unpack(command))
  if type(reply) == 'table' and reply.err then
    return {PAWL_ESERVER, now_us, reply.err, command[1]}
  end
end
local fields = redis.pcall('HMGET', marker, 'period', 'process', 'epoch')
return {PAWL_OK, now_us, tonumber(fields[1]), fields[2] or nil, tonumber(fields[3])}
