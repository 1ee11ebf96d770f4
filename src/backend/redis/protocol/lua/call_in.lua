-- A client that holds locks sends this twice a second, to learn whether the server wants to hear of
-- them. If so, it sends the script again with a claim for each hold. See lib/short_wait.lua.
--
-- KEYS are the claimed locks, followed by the recovery marker. After the shared arguments, ARGV has
-- one argument per claim, with these NUL-terminated fields:
--   owner, id, token   those of the hold
--   ttl_ms             for how much longer the client relies on the lock
--   first_ttl_ms       the TTL of its grant
--
-- Replies:
--   {PAWL_OK, now_us, age_ms, CALL_IN_*, stamp}
--       The client must claim each hold that the server has not confirmed in the last age_ms. The
--       age is -1 if no claims are needed. The stamp (lib/evidence.lua) is sent only if the server
--       grants locks, and can evict its marker.
--   {PAWL_ESERVER, now_us, message}
-- proof_age_ms is the age of the client's oldest confirmation, or -1 if no further claims follow.
local settings, proof_age_ms, latency_us, stamp = ARGV[1], ARGV[2] + 0, ARGV[3] + 0, ARGV[4]
local n_claims = #ARGV - N_CALL_IN_SHARED_ARGS
local marker = KEYS[n_claims + 1]

--@import server_time, check_recovery, ledger_start_us
local now_us = server_time()
local refusal, status = check_recovery(marker, settings, now_us, nil, CHECK_US)
if not status then return refusal end

-- A client with recovery_period restores its locks when it renews them, and claims them only for
-- the ledger. For the others, noticed is the time of the last possible or proven data loss.
local asked_us = math.max(ledger_start_us(status), status.noticed or 0)
local age_ms = asked_us == 0 and -1 or math.max(math.floor((now_us - asked_us) / 1000), 0)
if status.noticed and status.start_us then return {PAWL_OK, now_us, age_ms, CALL_IN_RECLAIM} end

if status.start_us then
  --@import judge_missing_marker
  local err = judge_missing_marker(status, stamp, settings)
  if err then return {PAWL_ESERVER, now_us, err} end
end
if status.short_wait and proof_age_ms > age_ms then
  --@import await_claims
  await_claims(status, n_claims > 0, latency_us, now_us)
end

local outcome = CALL_IN_CLAIM
for i = 1, n_claims do
  --@import open_record, find_holder, has_hold, save_holder, list_lock, list_claim
  local lock = KEYS[i]
  local owner, id, token, ttl_text, first_ttl_ms =
    struct.unpack(CLAIM_FORMAT, ARGV[i + N_CALL_IN_SHARED_ARGS])
  local ttl_ms = ttl_text + 0
  local record, err = open_record(lock, now_us, status)
  if not record then return {PAWL_ESERVER, now_us, err} end
  local holder = find_holder(record, owner)
  local is_stored = holder and holder.token == token and has_hold(holder, id)
  -- At maxmemory, Redis lets a script add data only after it has made another write.
  redis.pcall('HDEL', lock, '')

  -- A lock that the ledger lists as evicted stays busy, and is no evidence of a data loss.
  -- model: short_wait/claim
  if not is_stored and not record.evicted then
    --@import judge_missing_hold
    local is_lost
    is_lost, err =
      judge_missing_hold(status, stamp, settings, math.max(ttl_ms, first_ttl_ms + 0), now_us)
    if err then return {PAWL_ESERVER, now_us, err} end
    if is_lost then return {PAWL_OK, now_us, 0, CALL_IN_RECLAIM} end
  elseif is_stored and status.short_wait == RECOVERY_MAYBE_LOST and
         holder.expires_ms < record.now_ms + ttl_ms then
    -- The server may have lost only the last renewal. That needs no recovery period.
    holder.expires_ms, holder.lease_ms = record.now_ms + ttl_ms, math.max(holder.lease_ms, ttl_ms)
    holder.longest_lease_ms = math.max(holder.longest_lease_ms, ttl_ms)
    err = save_holder(record, holder)
    if err then return {PAWL_ESERVER, now_us, err} end
  end

  local has_no_key = record.size == 0 or record.evicted
  if is_stored then
    list_lock(status, lock, now_us)
  elseif not (has_no_key and list_claim(status, lock, id, ttl_ms, now_us)) then
    outcome = CALL_IN_LOST
  end
end
--@import can_evict_marker, read_stamp
local gives_stamp = not refusal and n_claims == 0 and settings ~= SETTINGS_NO_INFO and
                    can_evict_marker()
return {PAWL_OK, now_us, age_ms, outcome, gives_stamp and read_stamp(settings) or nil}
