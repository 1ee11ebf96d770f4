-- The short wait. When the server cannot tell whether it still knows every held lock, it grants
-- nothing for SHORT_WAIT_MS. Clients that hold locks call in (call_in.lua) three times as often,
-- and claim their locks. A wait has one of two causes:
--   RECOVERY_MAYBE_LOST     a restart, a flush or a failover, for a client without recovery_period.
--                           A claim that finds its lock missing starts a whole recovery period.
--   RECOVERY_MAYBE_EVICTED  an eviction while the ledger (ledger.lua) did not list all locks.
--                           The claims complete the ledger.
--
-- The state is in these fields of the recovery marker, in a cluster only of its first copy. Times
-- are in microseconds.
--   short_end, short_cause  the end and the cause of the last short wait
--   short_seen   when a script last ran in that wait; absent if it cannot be prolonged any more
--   ledger    when the ledger was started; absent if there is none
--   pressure  when memory was last short
--   linger    the longest lease in the ledger, in ms, if that exceeds LEDGER_LINGER_MS
--   cursor    where prune_ledger continues
--   evicted   evicted_keys of INFO at the last check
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
-- The ledger starts when this share of maxmemory is in use, so that it is normally complete before
-- the first eviction. It ends when memory has not been short for LEDGER_LINGER_MS.
local LEDGER_MEMORY_SHARE = 0.75
local LEDGER_LINGER_MS = 60000

-- Returns whether the server's policy allows evictions, whether its memory is short, and how many
-- keys it has evicted. memory and stats are those sections of INFO. A server that refuses INFO may
-- be evicting at any time, so it counts as short of memory.
local function parse_memory(memory, stats)
  if memory == '' then return true, true, 0 end
  local policy = parse_field(memory, 'maxmemory_policy')
  local limit = tonumber(parse_field(memory, 'maxmemory'))
  local can_evict = policy ~= nil and policy ~= 'noeviction'
  local used = tonumber(parse_field(memory, 'used_memory')) or 0
  local is_short = can_evict and (limit or 0) > 0 and used > limit * LEDGER_MEMORY_SHARE
  return can_evict, is_short, tonumber(parse_field(stats, 'evicted_keys')) or 0
end

-- Reads the fields that the top of this file lists. A time in the future is the result of a
-- backward clock step, and is corrected so that no wait lasts as long as the step.
local function read_status(key, now_us)
  local fields = redis.call('HMGET', key, 'short_end', 'short_cause', 'ledger', 'pressure',
                            'linger', 'cursor', 'evicted', 'short_seen')
  local stored = {short_end = tonumber(fields[1]) or 0, short_cause = tonumber(fields[2]) or 0,
                  ledger = tonumber(fields[3]), pressure = tonumber(fields[4]),
                  cursor = fields[6] or nil, evicted = tonumber(fields[7]) or 0,
                  short_seen = tonumber(fields[8])}
  local status = {key = key, linger_ms = tonumber(fields[5]) or LEDGER_LINGER_MS}
  for field, value in pairs(stored) do status[field] = value end
  if status.short_end > now_us + SHORT_WAIT_MS * 1000 + MAX_LATENCY_US then
    status.short_end = now_us + SHORT_WAIT_MS * 1000
  end
  status.ledger = status.ledger and math.min(status.ledger, now_us)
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

-- Starts, maintains or ends the ledger in status. If keys were evicted before the holders have had
-- time to list their locks, also starts a short wait for the rest of that time.
-- model: eviction/detect
local function update_ledger(status, is_short, n_evicted, now_us)
  -- A restart or CONFIG RESETSTAT sets the count back, which is no eviction.
  local has_evicted = n_evicted > 0 and n_evicted ~= status.evicted
  status.evicted = n_evicted
  if is_short or has_evicted then
    status.ledger, status.pressure = status.ledger or now_us, now_us
  elseif status.ledger and now_us > (status.pressure or 0) + status.linger_ms * 1000 then
    --@import clear_ledger
    clear_ledger(status.key)
    status.ledger, status.pressure, status.cursor = nil, nil, nil
  end
  if not status.ledger then return end
  --@import prune_ledger, start_short_wait
  status.cursor = prune_ledger(status.key, status.cursor or '0', now_us)
  local complete_us = status.ledger + SHORT_WAIT_MS * 1000
  if has_evicted and now_us < complete_us then
    start_short_wait(status, RECOVERY_MAYBE_EVICTED, complete_us, now_us)
  end
end

-- Writes the fields of status that differ from stored. Returns the server's error, if any.
local function save_status(status, stored)
  local fields = {}
  for _, field in ipairs({'short_end', 'short_cause', 'short_seen', 'ledger', 'pressure', 'cursor',
                          'evicted'}) do
    local value = status[field]
    if value and value ~= stored[field] then
      table.insert(fields, field)
      table.insert(fields, type(value) == 'number' and string.format(INTEGER, value) or value)
    end
  end
  if #fields == 0 then return nil end
  -- At maxmemory, Redis accepts HSET only after another write, such as a deletion. That would also
  -- let this script grant a lock, so do it only for a change that must not be lost.
  local must_save = status.short_end ~= stored.short_end or status.ledger ~= stored.ledger
  if must_save then redis.pcall('HDEL', status.key, 'checked') end
  local reply = redis.pcall('HSET', status.key, unpack(fields))
  return must_save and type(reply) == 'table' and reply.err or nil
end

-- Lets scripts skip their checks for CHECK_US. The field is not replicated: a replica that is
-- promoted behind a proxy would otherwise grant locks before it has noticed the failover.
local function save_check(status, now_us)
  local checked = (status.ledger and '-' or '') .. format_integer(now_us)
  pcall(redis.set_repl, redis.REPL_NONE)
  redis.pcall('HSET', status.key, 'checked', checked)
  pcall(redis.set_repl, redis.REPL_ALL)
end

-- Checks the server's memory, and starts or continues a short wait. Returns the table status for
-- check_recovery, or nil and the server's error. key is the marker.
--
-- doubt is nil, or says why a client without recovery_period suspects a data loss: see
-- start_recovery. may_save is false during a recovery period, whose check must not be skipped.
-- client.counter is set only if the request may take a free lock.
-- model: short_wait/start
local function update_status(key, client, doubt, may_save, now_us)
  local status, stored = read_status(key, now_us)
  local can_evict, is_short, n_evicted = parse_memory(client.has_info and read_info('memory') or '',
                                                      client.has_info and read_info('stats') or '')
  if status.short_seen then
    --@import continue_short_wait
    continue_short_wait(status, now_us)
  end
  if doubt then
    --@import start_short_wait
    -- A marker that has vanished from a running, evicting server was evicted. The other locks are
    -- then still there, and need no recovery period.
    local is_eviction = doubt == MARKER_VANISHED and n_evicted > 0
    start_short_wait(status, is_eviction and RECOVERY_MAYBE_EVICTED or RECOVERY_MAYBE_LOST,
                     now_us + SHORT_WAIT_MS * 1000, now_us)
  end
  update_ledger(status, is_short, n_evicted, now_us)
  local err = save_status(status, stored)
  if err then return nil, err end

  status.has_ledger = status.ledger ~= nil
  status.short_wait = now_us < status.short_end and status.short_cause
  -- An eviction matters until the ledger is complete, so every script must look for one until then.
  -- Before there is a ledger, only acquires save their check: no other request needs the speed.
  local is_protected = not can_evict or
                       status.has_ledger and now_us >= status.ledger + SHORT_WAIT_MS * 1000
  if status.short_wait then
    local left_ms = math.ceil((status.short_end - now_us) / 1000)
    status.refusal = {PAWL_ENOTREADY, now_us, left_ms, status.short_wait}
  elseif may_save and (is_protected or client.counter and not status.has_ledger) then
    save_check(status, now_us)
  end
  return status
end
