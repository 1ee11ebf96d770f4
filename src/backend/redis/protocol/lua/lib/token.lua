-- Fencing tokens. All locks in a hash slot share one counter.

-- 2^53 - 1, the largest integer that Lua can increment exactly.
local MAX_TOKEN = 9007199254740991
-- Clients send a minimum for the next token. It is ignored if it is more than this many
-- microseconds (a day) ahead of both the server's clock and the counter, so that one wrong clock
-- cannot move every counter into the far future.
local MAX_TOKEN_LEAD = 86400000000
-- An unused token counter expires after 25 hours. That is safe because a new token is at least the
-- server time in microseconds, which by then is a day above the last token. The extra hour is
-- needed because take_tokens may renew the TTL only once per hour.
local COUNTER_TTL_MS = 90000000
local HOUR_US = 3600000000

-- Stores token in the counter key, which then expires COUNTER_TTL_MS after the clock has reached
-- the token's value. Returns the server's error, if any.
local function store_counter(counter, token, now_us)
  local ttl_ms = COUNTER_TTL_MS + math.max(math.ceil((token - now_us) / 1000), 0)
  return redis.pcall('SET', counter, token, 'PX', ttl_ms).err
end

-- Sets the counter to at least token, a string.
-- Returns its previous value, or nil and the server's error.
local function raise_counter(counter, token, now_us)
  local previous = redis.pcall('GET', counter) or '0'
  if previous.err then return nil, previous.err end
  local last = tonumber(previous) or 0
  local is_ahead = last > token + 0 and last < MAX_TOKEN
  local err = store_counter(counter, is_ahead and previous or token, now_us)
  if err then return nil, err end
  return last
end

-- Takes n_tokens consecutive tokens, from max(counter + 1, now_us, min_token) on, and leaves the
-- last one in the counter. min_token is a string.
-- Returns the first token as a string, or nil and the server's error.
local function take_tokens(counter, n_tokens, min_token, now_us, now_text)
  -- model: lease/token
  local previous
  if redis.REDIS_VERSION_NUM then
    -- The fast path for Redis 7 and later: store the current time as the token, and read the old
    -- value, in one command. That is enough if the old value is lower and from this hour, so that
    -- the TTL needs no renewal. Otherwise the code below corrects the counter.
    local end_text = n_tokens == 1 and now_text or string.format(INTEGER, now_us + n_tokens - 1)
    previous = redis.pcall('SET', counter, end_text, 'KEEPTTL', 'GET') or '0'
    local last = tonumber(previous) or 0
    if last < now_us and last >= now_us - now_us % HOUR_US and min_token <= now_text then
      return now_text
    end
  else
    previous = redis.pcall('GET', counter) or '0'
  end

  if previous.err then return nil, previous.err end
  local token, last, minimum = now_us, tonumber(previous) or 0, min_token + 0
  -- Above MAX_TOKEN, Lua's numbers lose precision, and two holders could get the same token. So
  -- ignore a counter or a minimum that would push the last new token above it.
  local highest_start = MAX_TOKEN - (n_tokens - 1)
  if last >= token and last < highest_start then token = last + 1 end
  if minimum > token and minimum <= token + MAX_TOKEN_LEAD and minimum <= highest_start then
    token = minimum
  end
  --@import store_counter
  local text = token == now_us and now_text or string.format(INTEGER, token)
  local end_text = n_tokens == 1 and text or string.format(INTEGER, token + (n_tokens - 1))
  local err = store_counter(counter, end_text, now_us)
  return not err and text, err
end
