-- Ends the recovery period of a new deployment, and raises one token counter. Idempotent.
--
-- Replies: {PAWL_OK, now_us}, or those of check_recovery if the server seems to have lost data
local counter, marker = KEYS[COUNTER_KEY], KEYS[MARKER_KEY]
local settings, token_offset, force = ARGV[1], ARGV[2], ARGV[3] == '1'

--@import server_time, check_recovery, raise_counter
local now_us = server_time()
local refusal, recovery_start_us, amend_marker, _
if marker then
  refusal, recovery_start_us, _, _, amend_marker = check_recovery(marker, settings, now_us)
  -- A refusal without a recovery period is an error. Below, a refusal means a running recovery.
  if refusal and not recovery_start_us then return refusal end
  if refusal and not force then
    -- Only a new server may skip the recovery. Its marker is missing, but so is that of a server
    -- after FLUSHALL or SWAPDB, or one that was promoted before it had received the marker.
    local info = redis.call('INFO', 'all')
    if refusal[REFUSAL_CAUSE] ~= RECOVERY_NO_MARKER or string.find(info, 'cmdstat_flush') or
       string.find(info, 'cmdstat_swapdb') or string.find(info, 'second_repl_offset:%d') then
      return refusal
    end
  end
end
-- Tokens are at least the server time in microseconds. An offset that is more than a day below that
-- time has no effect, so it is not stored.
if token_offset + MAX_TOKEN_LEAD > now_us then
  local _, err = raise_counter(counter, token_offset, now_us)
  if err then return {PAWL_ESERVER, now_us, err} end
end
-- A wait of 0 ends the recovery.
local err = refusal and amend_marker({wait = 0})
return err and {PAWL_ESERVER, now_us, err} or {PAWL_OK, now_us}
