-- raise_expiry: the only function that changes the TTL of a lock after its grant. It never moves
-- the expiry earlier than a deadline that a handle was given, so requests may be delayed,
-- duplicated and reordered.
--
-- The lock then lasts at least lease_ms (0: only repair the TTL), up to its maximum hold. The
-- arguments from token on are the four strings of the field @t. Its longest lease never decreases
-- and bounds every TTL set so far. No handle relies on more, so it is safe to reset a TTL that is
-- missing (PERSIST) or larger (a backward clock step) to that value.
--
-- Returns the TTL in ms, or nil and the server's error.
local function raise_expiry(key, now_ms, lease_ms, token, granted_ms, longest, max_lifetime_ms)
  local longest_ms = tonumber(longest)
  local ttl_ms, keep_ms = lease_ms, 0
  local limit_ms = max_lifetime_ms ~= '0' and granted_ms + max_lifetime_ms - now_ms
  if limit_ms and limit_ms < ttl_ms then ttl_ms = limit_ms end
  -- A TTL of the longest lease covers every deadline, so the usual renewal needs no PTTL.
  if ttl_ms < longest_ms then keep_ms = redis.call('PTTL', key) end
  if keep_ms < 0 or keep_ms > longest_ms then
    ttl_ms = math.max(math.min(longest_ms, limit_ms or longest_ms), 1)
  elseif ttl_ms < keep_ms or ttl_ms < 1 then
    return keep_ms
  end
  -- PEXPIRE comes first: at the memory limit Redis accepts HSET only after another write.
  local digits = ttl_ms == longest_ms and longest or string.format('%.0f', ttl_ms)
  local reply = redis.pcall('PEXPIRE', key, digits)
  if reply == 1 and lease_ms > longest_ms then
    local terms = string.format('%s %s %.0f %s', token, granted_ms, lease_ms, max_lifetime_ms)
    reply = redis.pcall('HSET', key, '@t', terms)
  end
  if type(reply) == 'table' then return nil, reply.err end
  return ttl_ms
end
