-- Helpers for Redis commands.
--
-- Redis does not roll back a script that fails. The scripts therefore make their first write with
-- redis.pcall and return {PAWL_ESERVER, now_us, message}, which tells the client that nothing
-- changed. At maxmemory, Redis accepts a write that needs memory only after another write, so
-- scripts that must still work there start with a deletion or PEXPIRE.

-- PTTL of a key that does not exist.
local NO_KEY = -2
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

-- Selects from a batch of acquire.lua the request with index first, and all later requests for the
-- same lock. Returns two lists: their indexes in the batch, and their encoded holds.
local function requests_from(first, keys, keys_per_request, args)
  local lock = keys[keys_per_request * (first - 1) + 1]
  local indexes, entries = {first}, {args[first + 1]}
  for index = first + 1, #args - 1 do
    if keys[keys_per_request * (index - 1) + 1] == lock then
      indexes[#indexes + 1], entries[#entries + 1] = index, args[index + 1]
    end
  end
  return indexes, entries
end

-- Returns the table of keys, times and caller details that the grant and queue functions take.
-- subscriber identifies the calling client, or is ''. Up to max_notifications grants to that
-- client's own waiters are collected in context.notifications, and returned in the script's replies
-- instead of being published.
local function new_context(keys, subscriber, max_notifications, min_token, now_us, now_text)
  return {lock = keys[1], queue = keys[2], heartbeats = keys[3], counter = keys[5],
          subscriber = subscriber, max_notifications = max_notifications, notifications = {},
          min_token = min_token, now_us = now_us, now_text = now_text}
end
