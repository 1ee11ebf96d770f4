-- Fencing tokens. All locks in a hash slot share one counter.

-- Clients send a minimum for the next token. It is ignored if it is more than this many
-- microseconds (a day) ahead of both the server's clock and the counter, so that one wrong clock
-- cannot move every counter into the far future.
local MAX_TOKEN_LEAD = DAY_US
-- An unused token counter expires after 25 hours. That is safe because a new token is at least the
-- server time in microseconds, which by then is over a day above the last token.
local COUNTER_TTL_MS = '90000000'

-- Stores token in the counter key, which then expires COUNTER_TTL_MS after the clock has reached
-- the token's value. Returns the server's error, if any.
local function store_counter(counter, token, now_us)
  local ttl_ms = COUNTER_TTL_MS + math.max(math.ceil((token - now_us) / 1000), 0)
  return redis.pcall('SET', counter, token, 'PX', ttl_ms).err
end

-- Sets the counter to at least token, a string.
-- Returns its previous value, or nil and the server's error. A counter that has reached TOKEN_MAX
-- could yield no further token, so it counts as damaged and is overwritten.
local function raise_counter(counter, token, now_us)
  -- counter_reply is the counter as a string, or a table with the server's error.
  local counter_reply = redis.pcall('GET', counter) or '0'
  if counter_reply.err then return nil, counter_reply.err end
  local old_counter = tonumber(counter_reply) or 0
  local is_ahead = old_counter > token + 0 and old_counter < TOKEN_MAX
  local err = store_counter(counter, is_ahead and counter_reply or token, now_us)
  if err then return nil, err end
  return old_counter
end

-- Takes n_tokens consecutive tokens, from max(counter + 1, now_us, min_token) on, and leaves the
-- last one in the counter. min_token is a string.
-- Returns the first token as a string, or nil and the server's error.
local function take_tokens(counter, n_tokens, min_token, now_us, now_text)
  -- counter_reply is the counter's old value as a string, or a table with the server's error.
  -- model: lease/token
  local counter_reply
  if redis.REDIS_VERSION_NUM then
    -- The fast path for Redis 7 and later: store the current time as the token, and read the old
    -- value, in one command. That is enough if the old value is lower. Otherwise the code below
    -- corrects the counter. min_token can be compared as a string, because no valid token has more
    -- digits than now_text.
    local last_text = n_tokens == 1 and now_text or string.format(INTEGER, now_us + n_tokens - 1)
    counter_reply = redis.pcall('SET', counter, last_text, 'PX', COUNTER_TTL_MS, 'GET') or '0'
    if counter_reply.err then return nil, counter_reply.err end
    if (tonumber(counter_reply) or 0) < now_us and min_token <= now_text then return now_text end
  else
    counter_reply = redis.pcall('GET', counter) or '0'
  end

  if counter_reply.err then return nil, counter_reply.err end
  local first_token, old_counter, minimum = now_us, tonumber(counter_reply) or 0, min_token + 0
  -- Above TOKEN_MAX, Lua's numbers lose precision, and two holders could get the same token. So
  -- ignore a counter or a minimum that would push the last new token above it.
  local highest_start = TOKEN_MAX - (n_tokens - 1)
  if old_counter >= first_token and old_counter < highest_start then
    first_token = old_counter + 1
  end
  if minimum > first_token and minimum <= first_token + MAX_TOKEN_LEAD and
     minimum <= highest_start then
    first_token = minimum
  end
  --@import store_counter
  local first_text = first_token == now_us and now_text or string.format(INTEGER, first_token)
  local last_text = n_tokens == 1 and first_text or
                    string.format(INTEGER, first_token + (n_tokens - 1))
  local err = store_counter(counter, last_text, now_us)
  return not err and first_text, err
end
