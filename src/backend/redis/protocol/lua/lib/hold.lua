-- A hold is one acquisition of a lock. The client encodes it as one string, which serves both as a
-- script argument and as the hold's member of the wait queue. This file also has the tombstones:
-- the ids of canceled holds, which a delayed request must not acquire.

-- The values of enum pawl_mode in pawl.h, as strings.
local EXCLUSIVE_MODE = '0'
local SHARED_MODE = '1'
local SEMAPHORE_MODE = '2'

-- With a token appended, the tombstone of a minimum hold that an operator has removed.
local FORCED_TOMBSTONE = 'b:'

-- An encoded hold has the fields below, each followed by a NUL. The client already formats
-- count_field, grant_field and terms as the lock's hash stores them (see record.lua), so the fast
-- paths can copy them without parsing.
--   version, mode
--   subscriber, deadline_us   a waiter's client and its timeout (0: none); otherwise '' and 0
--   count_field, grant_field  "<owner>:<hold id>" and "@<hold id>"
--   terms                     "<lease ms> <max lifetime ms, 0: none> <version> <holder info>"
--   ttl_ms                    the lease, or the maximum lifetime if that is shorter
--   limit, requested_ms       a semaphore's number of permits (otherwise 0); when the wait began
--
-- In these formats for struct.unpack, each 's' reads one field. The shorter formats stop after the
-- named field, for callers that do not need the rest.
local HOLD_FORMAT = 'ssssssssss'
local HOLD_UP_TO_LIMIT = 'sssssssss'
local HOLD_UP_TO_TTL = 'ssssssss'
local HOLD_UP_TO_GRANT_FIELD = 'ssssss'
local HOLD_UP_TO_SUBSCRIBER = 'sss'
local HOLD_SUBSCRIBER_FIELD = 3

-- Captures the lease, the maximum lifetime, and the position at which the holder info starts.
local TERMS_PATTERN = '(%d+) (%d+) ' .. FORMAT_VERSION .. ' ()'

-- Extracts the owner and the hold id from the field names "<owner>:<hold id>" and "@<hold id>".
local function split_fields(count_field, grant_field)
  -- The suffix ":<hold id>" is as long as grant_field.
  return string.sub(count_field, 1, -#grant_field - 1), string.sub(grant_field, 2)
end

-- Decodes a hold from a script argument or a queue entry. Returns a table of strings, or nil if the
-- text is not in this version's format.
local function parse_hold(text)
  local ok, version, mode, subscriber, _, count_field, grant_field, terms, ttl_ms, limit,
    requested_ms = pcall(struct.unpack, HOLD_FORMAT, text)
  if not ok or version ~= FORMAT_VERSION then return nil end
  local owner, id = split_fields(count_field, grant_field)
  local lease_ms, max_lifetime_ms, info_at = string.match(terms, TERMS_PATTERN)
  return {id = id, owner = owner, mode = mode, limit = limit, lease_ms = lease_ms, ttl_ms = ttl_ms,
          max_lifetime_ms = max_lifetime_ms, holder_info = string.sub(terms, info_at),
          terms = terms, subscriber = subscriber, requested_ms = requested_ms}
end

-- Marks a hold id as canceled until until_us. An acquire with this id that was delayed in the
-- network is then rejected, instead of taking a lock that nobody would release. Returns the
-- server's error, if any.
local function write_tombstone(tombstones, hold_id, until_us, now_us)
  -- model: exactly_once/tombstone
  local reply = redis.pcall('ZADD', tombstones, until_us, hold_id)
  if type(reply) == 'table' then return reply.err end
  local ttl_ms = math.max(math.ceil((until_us - now_us) / 1000), 1)
  if redis.call('PTTL', tombstones) < ttl_ms then redis.call('PEXPIRE', tombstones, ttl_ms) end
  redis.pcall('ZREMRANGEBYSCORE', tombstones, '0', now_us - 1)
  return nil
end

-- Returns whether a hold id was canceled, and the server's error, if any. If the tombstones cannot
-- be read, every id counts as canceled, which is the safe choice.
local function has_tombstone(tombstones, hold_id)
  local reply = redis.pcall('ZSCORE', tombstones, hold_id)
  -- reply is false without a tombstone, and otherwise its score or a table with an error.
  return reply ~= false, reply and reply.err
end
