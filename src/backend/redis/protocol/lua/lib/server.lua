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

-- Gives the same text as INTEGER in less than half the time, for a number that is not negative.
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

-- Returns the indexes and the texts of a request of acquire.lua and of all later ones for its lock.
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

-- What the functions that grant a lock need to know about the running script. subscriber is that
-- of the calling client, or ''. The script's replies have room for max_notifications handoffs to
-- that client, which are collected in notifications.
local function new_context(keys, subscriber, max_notifications, min_token, now_us, now_text)
  return {lock = keys[1], queue = keys[2], heartbeats = keys[3], counter = keys[5],
          subscriber = subscriber, max_notifications = max_notifications, notifications = {},
          min_token = min_token, now_us = now_us, now_text = now_text}
end
