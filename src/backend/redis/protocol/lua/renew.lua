-- Renews or extends a batch of locks, each independently. Never creates or shortens a lock.
--
-- KEYS are the locks, followed by the recovery marker if there is a recovery period. ARGV has the
-- recovery settings, the request's deadline (not_after_us), and one argument per lock with these
-- NUL-terminated fields:
--   plain_field   "@<hold id>" to allow the fast path, or ''. The client allows it if no re-entry
--                 count has changed, and the new lease cannot exceed the maximum lifetime.
--   expected      " <token> <lease ms> ", which the fast path must find in that field's value
--   lease_ms, owner
--   holds         the new re-entry counts (see update_handles), or ''
--
-- Replies:
--   {PAWL_OK, now_us, then for each lock that did not get exactly its lease:
--    its 1-based index, PAWL_OK, PAWL_ELOST_TAKEN or PAWL_ELOST_REVOKED, and ttl_ms}
--   {PAWL_ENOTREADY, ...}   see check_recovery; the client then reclaims each lock
--   {PAWL_ESERVER, now_us, message}
local locks, args = KEYS, ARGV
local settings, not_after_us, n_locks = args[1], args[2], #args - 2
local marker = locks[n_locks + 1]

--@import server_time
local now_us = server_time()
local now_ms = math.floor(now_us / 1000)
-- model: recovery/renew
if marker then
  --@import check_recovery
  local recovering = check_recovery(marker, settings, now_us)
  if recovering then return recovering end
end

local reply, is_in_time = {PAWL_OK, now_us}, now_us <= not_after_us + 0
local expiry_by_lease = {}
for i = 1, n_locks do
  local lock = locks[i]
  local plain_field, expected, lease_ms = struct.unpack('sss', args[i + 2])
  -- The fast path: a plain record (one exclusive hold) is renewed with the lease that it already
  -- has. Every earlier expiry was an earlier time plus the same lease, so PEXPIREAT cannot shorten
  -- the lock, and the TTL need not be read.
  -- model: lease/renew, watchdog/script, release/renew
  local grant = is_in_time and plain_field ~= '' and redis.pcall('HGET', lock, plain_field)
  local expiry_ms = expiry_by_lease[lease_ms] or string.format(INTEGER, now_ms + lease_ms)
  expiry_by_lease[lease_ms] = expiry_ms
  local is_renewed = grant and not grant.err and string.find(grant, expected, 1, true) and
                     redis.pcall('PEXPIREAT', lock, expiry_ms) == 1

  if not is_renewed then
    --@import open_record, find_holder, update_handles, renew_holder
    local token = string.match(expected, '%d+')
    local _, _, _, owner, holds = struct.unpack('sssss', args[i + 2])
    local code, ttl_ms = PAWL_ELOST_TAKEN, 0
    local record, err = open_record(lock, now_us)
    -- Match the owner as well as the token. After a data loss and a backward clock step, another
    -- owner can hold the lock with the same token.
    local holder = record and find_holder(record, owner)
    if holder and holder.token == token then
      update_handles(holder, holds)
      code = holder.revoked and PAWL_ELOST_REVOKED or PAWL_OK
      ttl_ms, err = renew_holder(record, holder, lease_ms + 0)
    end
    if err then return {PAWL_ESERVER, now_us, err} end
    if code ~= PAWL_OK or ttl_ms ~= lease_ms + 0 then
      reply[#reply + 1], reply[#reply + 2], reply[#reply + 3] = i, code, ttl_ms
    end
  end
end
return reply
