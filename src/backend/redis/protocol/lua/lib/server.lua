-- Helpers for Redis commands.
--
-- Redis does not roll back a script that fails. The scripts therefore make their first write with
-- redis.pcall and return {PAWL_ESERVER, now_us, message}, which tells the client that the
-- request has failed. Earlier writes of the same call remain, such as a raised token counter. At
-- maxmemory, Redis accepts a write that needs memory only after another write, so scripts that must
-- still work there start with a deletion or PEXPIRE.
--
-- If a command fails, redis.pcall returns the table {err = message}. So for a command that replies
-- with a number, type(reply) == 'table' tests for an error. If it replies with a string or an
-- array, the test is reply.err, which is nil for both. A nil reply of Redis arrives as false.

-- Format for tokens and times. tostring keeps only 14 digits, and %d can have only 32 bits.
local INTEGER = '%.0f'

-- Formats a non-negative integer in decimal. The result equals that of string.format('%.0f'), but
-- takes less than half the time.
local function format_integer(number)
  if number < 1e9 then return string.format('%d', number) end
  local low = number % 1e9
  return string.format('%d%09d', (number - low) / 1e9, low)
end

-- Returns the server time in microseconds, as a number and as a string. The scripts pass numbers
-- on as strings where they can: converting one costs about a quarter as much as a command.
local function server_time()
  local time = redis.call('TIME')
  local seconds, micros = time[1], time[2]
  if #micros < 6 then micros = string.sub('00000' .. micros, -6) end
  local text = seconds .. micros
  return text + 0, text
end

-- Returns the value of a field of INFO or CLUSTER INFO, or nil if the field is missing.
local function parse_field(info, name)
  local _, colon = string.find(info, '\n' .. name .. ':', 1, true)
  return colon and string.match(info, '^[%w-]+', colon + 1)
end

-- Selects from a batch of acquire.lua the request at first_index, and all later requests for the
-- same lock. Returns two lists: their indexes in the batch, and their encoded holds. keys and args
-- are KEYS and ARGV. key_stride is the number of keys per request, or 0 if all share their keys.
local function requests_from(first_index, keys, key_stride, args)
  local lock = keys[key_stride * (first_index - 1) + LOCK_KEY]
  local indexes, entries = {first_index}, {args[first_index + N_SHARED_ARGS]}
  for index = first_index + 1, #args - N_SHARED_ARGS do
    if keys[key_stride * (index - 1) + LOCK_KEY] == lock then
      indexes[#indexes + 1], entries[#entries + 1] = index, args[index + N_SHARED_ARGS]
    end
  end
  return indexes, entries
end

-- Returns the table of keys, times and caller details that the grant and queue functions take.
-- subscriber identifies the calling client, or is ''. Up to max_notifications grants to that
-- client's own waiters are collected in context.notifications, and returned in the script's replies
-- instead of being published.
--
-- Scripts add status, the result of check_recovery. release.lua sets successor_ids, the
-- hold ids that may get the full lease. heartbeat.lua sets n_heartbeat_entries, the number of
-- waiters that the client asks about.
local function new_context(keys, subscriber, max_notifications, min_token, now_us, now_text)
  return {lock = keys[LOCK_KEY], queue = keys[QUEUE_KEY], heartbeats = keys[HEARTBEATS_KEY],
          counter = keys[COUNTER_KEY], subscriber = subscriber,
          max_notifications = max_notifications, notifications = {}, min_token = min_token,
          now_us = now_us, now_text = now_text}
end
