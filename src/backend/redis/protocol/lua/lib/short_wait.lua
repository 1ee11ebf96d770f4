-- The short wait. When the server cannot tell whether it still knows every held lock, it grants
-- nothing for SHORT_WAIT_MS. Clients that hold locks call in (call_in.lua) three times as often,
-- and claim their locks. A wait has one of two causes:
--   RECOVERY_MAYBE_LOST     a missing or outdated marker, for a client without recovery_period. The
--                           claims decide whether a recovery period follows: see evidence.lua.
--   RECOVERY_MAYBE_EVICTED  an eviction while the ledger (ledger.lua) did not list all locks.
--                           The claims complete the ledger.
--
-- The state is in these fields of the recovery marker, in a cluster only of its first copy. Times
-- are in microseconds.
--   short_end, short_cause  the end and the cause of the last short wait
--   short_seen   when a script last ran in that wait; absent if it cannot be prolonged any more
--   claimed   when the claims of a client with many locks last made progress
--   checked   when a check last found nothing wrong; negative if there is a ledger, and absent
--             during a wait

-- Reading INFO costs more than a lock, so the result of a check counts for this long. A flush
-- deletes the result, and a replica never gets it.
local CHECK_US = 200000
-- If memory fills up so suddenly that a lock is evicted before a check has started the ledger, that
-- lock looks free until the next check. So a client that has just found a lock held accepts only a
-- check of this age.
local FRESH_CHECK_US = 5000
-- During a short wait, some client sends a script every CALL_IN_MS. After a longer silence than
-- this, the server may have hung, and the wait lasts for MAKE_UP_US more.
local MAX_SILENCE_US = 750000
local MAKE_UP_US = 1000000

-- Reads the fields that the top of this file lists. A time in the future is the result of a
-- backward clock step, and is corrected so that no wait lasts as long as the step.
local function read_status(key, now_us)
  local fields = redis.call('HMGET', key, 'short_end', 'short_cause', 'short_seen')
  local stored = {short_end = tonumber(fields[1]) or 0, short_cause = tonumber(fields[2]) or 0,
                  short_seen = tonumber(fields[3])}
  local status = {key = key}
  for field, value in pairs(stored) do status[field] = value end
  if status.short_end > now_us + SHORT_WAIT_MS * 1000 + MAX_LATENCY_US then
    status.short_end = now_us + SHORT_WAIT_MS * 1000
  end
  return status, stored
end

-- Makes a short wait last until end_us. A suspected data loss stays the cause while its wait runs.
local function start_short_wait(status, cause, end_us, now_us)
  if status.short_end <= now_us or cause == RECOVERY_MAYBE_LOST then status.short_cause = cause end
  if end_us > status.short_end then status.short_end, status.short_seen = end_us, now_us end
end

-- Holders cannot call in while the server hangs, so a wait that it has slept through starts again.
-- That happens only once, because a client on a very slow network would otherwise never get a lock.
local function continue_short_wait(status, now_us)
  if math.min(now_us, status.short_end) - status.short_seen > MAX_SILENCE_US then
    status.short_end = math.max(status.short_end, now_us + MAKE_UP_US)
  elseif now_us < status.short_end then
    status.short_seen = now_us
    return
  end
  status.short_seen = nil
  redis.pcall('HDEL', status.key, 'short_seen')
end

-- Writes the fields of status that differ from stored. Returns the server's error, if any.
local function save_status(status, stored)
  local fields = {}
  for _, field in ipairs({'short_end', 'short_cause', 'short_seen'}) do
    local value = status[field]
    if value and value ~= stored[field] then
      table.insert(fields, field)
      table.insert(fields, string.format(INTEGER, value))
    end
  end
  if #fields == 0 then return nil end
  -- At maxmemory, Redis accepts HSET only after another write, such as a deletion. That would also
  -- let this script grant a lock, so do it only for a change that must not be lost.
  local must_save = status.short_end ~= stored.short_end
  if must_save then redis.pcall('HDEL', status.key, 'checked') end
  local reply = redis.pcall('HSET', status.key, unpack(fields))
  return must_save and type(reply) == 'table' and reply.err or nil
end

-- Lets scripts skip their checks for CHECK_US. The field is not replicated: a replica that is
-- promoted behind a proxy would otherwise grant locks before it has noticed the failover.
local function save_check(status, now_us)
  local checked = (lists_all_locks(status) and '-' or '') .. format_integer(now_us)
  pcall(redis.set_repl, redis.REPL_NONE)
  redis.pcall('HSET', status.key, 'checked', checked)
  pcall(redis.set_repl, redis.REPL_ALL)
end

-- Checks the server's memory, and starts or continues a short wait. Returns the table status for
-- check_recovery, or nil and the server's error. key is the marker.
--
-- doubt is set if a client without recovery_period suspects a data loss: see
-- start_recovery. may_save is false during a recovery period, whose check must not be skipped.
-- client.counter is set only if the request may take a free lock.
-- model: short_wait/start
local function update_status(key, client, doubt, may_save, now_us)
  local status, stored = read_status(key, now_us)
  status.in_cluster = client.in_cluster
  local memory, err = update_ledger(status, client.has_info, doubt or not may_save, now_us)
  if not memory then return nil, err end
  if status.short_seen then
    --@import continue_short_wait
    continue_short_wait(status, now_us)
  end
  if doubt then
    --@import start_short_wait
    start_short_wait(status, RECOVERY_MAYBE_LOST, now_us + SHORT_WAIT_MS * 1000, now_us)
  end
  if memory.wait_until_us then
    --@import start_short_wait
    start_short_wait(status, RECOVERY_MAYBE_EVICTED, memory.wait_until_us, now_us)
  end
  err = save_status(status, stored)
  if err then return nil, err end

  status.short_wait = now_us < status.short_end and status.short_cause
  -- An eviction matters until the ledger is complete, so every script must look for one until then.
  -- Before there is a ledger, only acquires save their check: no other request needs the speed.
  local is_protected = memory.is_protected
  if status.short_wait then
    local left_ms = math.ceil((status.short_end - now_us) / 1000)
    status.refusal = {PAWL_ENOTREADY, now_us, left_ms, status.short_wait}
    -- A release leaves a tombstone until then, so that no other request restores its hold.
    if status.short_wait == RECOVERY_MAYBE_LOST then
      status.end_us = status.short_end + MAX_LATENCY_US
    end
  elseif may_save and (is_protected or client.counter and not lists_all_locks(status)) then
    save_check(status, now_us)
  end
  return status
end
