-- Replaces renew and extend during a recovery period: restores a lock with its token and hold ids.
-- The caller's local deadline has not passed, so no conflicting lock can have been granted.
--
-- Replies:
--   {PAWL_OK, now_us, ttl_ms}
--   {PAWL_NOT_OWNER or PAWL_LOST_REVOKED, now_us}
--   {PAWL_EDEADLINE, now_us}   the local deadline has passed, or the recovery is over
--   {PAWL_ESERVER, now_us, message}
local lock, queue, counter, marker = KEYS[1], KEYS[2], KEYS[3], KEYS[4]
local hold = {owner = ARGV[1], lease_ms = ARGV[3], max_lifetime_ms = ARGV[4], holder_info = ARGV[7]}
local hold_ids, not_after_us, token, age_ms = ARGV[2], tonumber(ARGV[5]), ARGV[6], ARGV[8]

--@import server_time, check_recovery, top_score, has_tombstone, raise_counter
--@import parse_grant, create_record, recount_holds, raise_ttl
local now_us = server_time()
local recovering, start_us = check_recovery(marker, table.remove(ARGV), now_us)
if recovering and not start_us then return recovering end
-- model: recovery/reclaim
if not recovering or now_us > not_after_us then return {PAWL_EDEADLINE, now_us} end

local ids, top = {}, top_score(queue) or 0
for id in string.gmatch(hold_ids, '%S+') do
  if not has_tombstone(queue, id, top) then ids[#ids + 1] = id end
end
-- Only an exclusive lock is restored.
if #ids == 0 or ARGV[9] ~= EXCLUSIVE_MODE then return {PAWL_NOT_OWNER, now_us} end

local fields = redis.pcall('HMGET', lock, FIELD_GRANT, hold.owner, FIELD_REVOKED, FIELD_RECLAIMED)
local grant, is_current = parse_grant(fields[1]), tonumber(fields[4] or 0) == start_us
local is_ours = grant and grant.token == token and fields[2]
if is_ours and fields[3] then return {PAWL_LOST_REVOKED, now_us} end
local is_older = grant and tonumber(grant.token) < tonumber(token)
if not (is_ours or is_older) and redis.call('EXISTS', lock) == 1 then
  return {PAWL_NOT_OWNER, now_us}
end

-- There was a holder, so this is not a new deployment. Delete first, to work at maxmemory.
local reply = redis.pcall('HDEL', marker, 'cause')
if type(reply) == 'table' then return {PAWL_ESERVER, now_us, reply.err} end
redis.call('HSET', marker, 'cause', RECOVERY_DATA_LOSS)
raise_counter(counter, token, now_us)

if not (is_ours and is_current) then
  -- An old record may list released holds. Its live holds are covered by the recovery period.
  redis.call('DEL', lock)
  hold.id = ids[1]
  local _, err = create_record(lock, hold, token, hold.lease_ms,
                               string.format(INTEGER, now_us - age_ms * 1000))
  if err then return {PAWL_ESERVER, now_us, err} end
  redis.call('HSET', lock, FIELD_RECLAIMED, string.format(INTEGER, start_us))
  grant = parse_grant(redis.call('HMGET', lock, FIELD_GRANT)[1])
end
for _, id in ipairs(ids) do redis.call('HSET', lock, HOLD_PREFIX .. id, hold.lease_ms) end
recount_holds(lock, hold.owner, 0)
local ttl_ms, err = raise_ttl(lock, grant, tonumber(hold.lease_ms), math.floor(now_us / 1000))
return err and {PAWL_ESERVER, now_us, err} or {PAWL_OK, now_us, ttl_ms}
