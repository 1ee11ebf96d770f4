-- is_lock: whether an existing key of the Redis type `kind` can be a lock. Writes nothing.
-- A lock is a string (SET NX), a pawl hash, a hash of one owner and its reentry count, or a
-- Redisson read-write lock (a mode, and owners with counts). Anything else is application data.
local function is_lock(key, kind)
  if kind ~= 'hash' then return kind == 'string' end
  local MAX_COUNT_DIGITS = 9
  local metadata, mode = unpack(redis.call('HMGET', key, '@t', 'mode'))
  if metadata then return string.match(metadata, '^%d+ %d+ %d+ %d+$') ~= nil end
  local read_write, size = mode == 'read' or mode == 'write', redis.call('HLEN', key)
  if read_write ~= (size > 1) then return false end
  -- Sample a large hash: reading all of it would block the server.
  local fields = size > 512 and redis.call('HSCAN', key, '0', 'COUNT', 64)[2] or
                 redis.call('HGETALL', key)
  for i = 1, #fields, 2 do
    local name, value = fields[i], fields[i + 1]
    local is_owner = string.sub(name, 1, 1) ~= '@' and #value <= MAX_COUNT_DIGITS and
                     string.match(value, '^%d+$')
    if not is_owner and name ~= 'mode' then return false end
  end
  return read_write or not mode
end
