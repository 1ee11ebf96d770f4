-- Decides what the claims of holders prove after a possible data loss, and gives them time to
-- arrive. The statistics of a server cover its whole life, and cannot tell whether it was flushed a
-- year ago or just now. So a client keeps a stamp of the server from a time when none of its locks
-- was in doubt, and sends that with its claims. Only the difference to the current stamp counts.
--
-- A stamp is "<run id> <replication ID> <epoch> <flushes> <objects freed in the background>
-- <evicted keys>". Only this file reads it.

-- Captures the part of a stamp that changes with a possible data loss, and the last two counts.
local STAMP_PATTERN = '^(.*) (%d+) (%d+)$'
-- Claims that keep arriving prolong a short wait up to this length.
local MAX_SHORT_WAIT_US = 30000000
-- A long lease prolongs a recovery up to the default maximum hold time. Without a limit, one lease
-- of a day would stop all locks for a day.
local MAX_RECOVERY_MS = 180000

-- Returns whether the eviction policy can remove the recovery marker, which has no TTL.
local function can_evict_marker()
  return string.find(read_info('memory'), 'maxmemory_policy:allkeys', 1, true) ~= nil
end

-- Returns the server's current stamp, or nil if INFO lacks a part. settings are the client's.
local function read_stamp(settings)
  local server = read_info('server')
  local run_id = parse_field(server, 'run_id')
  local replid = run_id and parse_field(read_info('replication'), 'master_replid')
  local commandstats = replid and read_info('commandstats') or ''
  if commandstats == '' then return nil end
  local n_flushes = count_flushes(commandstats) + count_slot_flushes(commandstats)
  local n_freed = count_hidden_flushes(server, read_info('memory'))
  local epoch = string.match(settings, SETTINGS_EPOCH_AND_LOCATION_PATTERN) or NO_EPOCH
  return table.concat({run_id, replid, epoch, format_integer(n_flushes), format_integer(n_freed),
                       parse_field(read_info('stats'), 'evicted_keys') or '0'}, ' ')
end

-- Returns whether evictions explain a missing marker: since the client saw seen_stamp, the server
-- has evicted keys, and was neither restarted, replaced nor flushed. A flush that is not counted yet
-- frees all keys in the background, but lazyfree-lazy-eviction frees at most the evicted ones.
-- model: short_wait/stamp
local function was_only_evicted(seen_stamp, settings)
  local seen_history, seen_freed, seen_evicted = string.match(seen_stamp, STAMP_PATTERN)
  if not (seen_history and can_evict_marker()) then return false end
  local history, freed, evicted = string.match(read_stamp(settings) or '', STAMP_PATTERN)
  return history == seen_history and evicted + 0 > seen_evicted + 0 and
         freed - seen_freed <= evicted - seen_evicted
end

-- Makes the running recovery of clients without recovery_period outlast a lease of lease_ms. The
-- holders that have not called in may have leases as long as those that have. Returns any error.
-- model: short_wait/longest
local function cover_lease(status, lease_ms)
  lease_ms = math.min(lease_ms, MAX_RECOVERY_MS)
  if not status.noticed or status.start_us + lease_ms * 1000 <= status.end_us then return nil end
  status.end_us = status.start_us + lease_ms * 1000
  return status.amend_marker({wait = lease_ms})
end

-- Call this if a client relies on a hold that the server lacks. During the short wait after a
-- possible data loss, that proves the loss, unless the hold was only evicted. The wait then becomes
-- a recovery period, and status describes it. Returns whether it did, and the server's error.
-- model: short_wait/escalate
local function judge_missing_hold(status, seen_stamp, settings, lease_ms, now_us)
  if status.short_wait ~= RECOVERY_MAYBE_LOST or status.is_eviction then return false end
  status.is_eviction = was_only_evicted(seen_stamp, settings)
  if status.is_eviction then return false end
  local wait_ms = math.min(math.max(DEFAULT_RECOVERY_PERIOD_MS, lease_ms), MAX_RECOVERY_MS)
  status.start_us, status.reclaims_from_us, status.end_us = now_us, now_us, now_us + wait_ms * 1000
  return true, status.amend_marker({noticed = now_us, start = now_us, wait = wait_ms,
                                    cause = RECOVERY_DATA_LOSS})
end

-- On Sentinel and Cluster, a missing marker starts a recovery period unless the server was never
-- flushed or promoted. Ends that period if a client's stamp shows that the marker was only evicted.
-- The short wait for the ledger still runs. Returns the server's error, if any.
local function judge_missing_marker(status, seen_stamp, settings)
  if status.may_be_eviction and was_only_evicted(seen_stamp, settings) then
    return status.amend_marker({start = 0, wait = 0})
  end
end

-- Keeps a running short wait going until a client's next claims can arrive. A client whose claims
-- keep failing must not stop all locks, so that works only for MAX_LATENCY_US after the wait has
-- begun or the last claim has arrived. is_claim says that this request is such a claim.
-- model: short_wait/prolong
local function await_claims(status, is_claim, latency_us, now_us)
  local key = status.key
  local fields = redis.call('HMGET', key, 'short_end', 'noticed', 'ledger', 'claimed')
  local end_us, due_us = tonumber(fields[1]) or 0, now_us + CALL_IN_MS * 1000 + latency_us
  local start_us = math.max(tonumber(fields[2]) or 0, tonumber(fields[3]) or 0)
  local progress_us = is_claim and now_us or math.max(start_us, tonumber(fields[4]) or 0)
  if now_us < end_us and now_us - progress_us < MAX_LATENCY_US and
     now_us - start_us < MAX_SHORT_WAIT_US then
    -- At maxmemory, Redis accepts HSET only after another write.
    redis.pcall('HDEL', key, '')
    redis.pcall('HSET', key, 'short_end', format_integer(math.max(end_us, due_us)),
                'claimed', format_integer(progress_us))
  end
  if status.in_cluster then leave_marker_slot() end
end
