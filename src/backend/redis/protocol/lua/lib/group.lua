-- The group form of the lock record. It stores readers, semaphore holders, and any exclusive holder
-- that does not fit the two-field plain form (record.lua). The hash has these fields:
--   @t           "m<mode> <limit> <last sweep ms> <next sweep ms> <version>"
--   <owner>      the re-entry count: the number of the owner's handles
--   @o <owner>   the holder, in three lines: its token and times, its holds, and its host and pid
-- A released holder that stays for its minimum hold time has the fields "<owner>:<token>" and
-- "@k<token> <owner>" instead, so that its owner can neither renew nor re-enter it.
--
-- Each holder has its own expiry, and the key's TTL covers the latest one. Expired holders occupy
-- the lock until a sweep (sweep_group) reads all holders and removes them. No holder expires before
-- the "next sweep" time, so until then a script reads only the holder that it needs. For all of
-- this, a holder expires at holder_end_ms, which includes its minimum hold time.

local FIELD_HEADER = '@t'
-- Captures the mode, the limit, and the times of the last and the next sweep.
local HEADER_PATTERN = '^m([012]) (%d+) (%d+) (%d+) ' .. FORMAT_VERSION .. '$'

local HOLDER_PREFIX = '@o '
local RELEASED_PREFIX = '@k'

-- Parses the value of a holder's field. If the layout changes, format_holder and add_to_group,
-- which build that value, must change with this pattern.
local HOLDER_PATTERN = '^(%d+) (%d+) (%d+) (%d+) (%d+) (%d+) (%d+) ([01])\n([^\n]*)\n(.*)$'

-- A new holder has no minimum hold time, is not revoked, and has one hold with a re-entry count of
-- 1. In its value, this text precedes "<hold id>:<mode>", and the next one follows it.
local BEFORE_ONLY_HOLD = ' 0 0\n'
local AFTER_ONLY_HOLD = ':1 \n'

-- Parses a field of a group record and its value. Returns a holder table (see holder.lua), or nil
-- if the field stores something else, such as the header or a re-entry count.
local function parse_holder(field, text)
  local token, granted_ms, lifetime_ms, expires_ms, lease_ms, longest_ms, min_hold_ms, revoked,
    holds, info = string.match(text or '', HOLDER_PATTERN)
  if not token then return nil end
  -- In both kinds of field name, the owner follows the first space.
  local owner = string.sub(field, string.find(field, ' ', 1, true) + 1)
  return {owner = owner, token = token, granted_ms = granted_ms, max_lifetime_ms = lifetime_ms,
          holder_info = info, holds = holds, expires_ms = expires_ms + 0, lease_ms = lease_ms + 0,
          longest_lease_ms = longest_ms + 0, min_hold_ms = min_hold_ms + 0,
          revoked = revoked == '1', field = field,
          -- A holder without holds is a released one. save_in_group builds the same field name,
          -- and both must change together.
          count_field = holds == '' and owner .. ':' .. token or owner}
end

local function released_field(owner, token)
  return RELEASED_PREFIX .. token .. ' ' .. owner
end

-- Returns the holder with this owner and token if it stays for its minimum hold time, or nil.
local function find_released_holder(record, owner, token)
  -- Only a group has swept_ms, and only a group can store a released holder.
  if not record.swept_ms then return nil end
  local field = released_field(owner, token)
  return parse_holder(field, redis.call('HGET', record.lock, field))
end

local function format_holder(holder)
  return holder.token .. ' ' .. holder.granted_ms .. ' ' .. holder.max_lifetime_ms .. ' ' ..
         format_integer(holder.expires_ms) ..
         string.format(' %d %d %d ', holder.lease_ms, holder.longest_lease_ms, holder.min_hold_ms) ..
         (holder.revoked and '1' or '0') .. '\n' .. holder.holds .. '\n' .. holder.holder_info
end

local function format_header(record)
  return 'm' .. record.mode .. ' ' .. record.limit .. ' ' .. format_integer(record.swept_ms) ..
         ' ' .. format_integer(record.next_sweep_ms) .. ' ' .. FORMAT_VERSION
end

-- Reads the value of the header field of a hash with n_fields into record. Returns false if there
-- is no valid header, which means that the hash is not a group record.
local function read_group(record, header, n_fields)
  local mode, limit, swept_ms, next_sweep_ms = string.match(header or '', HEADER_PATTERN)
  if not mode then return false end
  -- The hash has the header, and two fields for each holder.
  record.mode, record.limit, record.size = mode, limit, math.ceil((n_fields - 1) / 2)
  -- Setting swept_ms also marks the record as a group.
  record.swept_ms, record.next_sweep_ms = swept_ms + 0, next_sweep_ms + 0
  return true
end

-- Removes the expired holders of a group, and updates the key's TTL and the time of the next sweep.
-- If a backward clock step has left a holder with more time than its longest lease, shortens it to
-- that lease. Returns the server's error, if any.
local function sweep_group(record)
  local lock, now_ms = record.lock, record.now_ms
  local live, expired = list_holders(record)
  local first_expiry_ms, last_expiry_ms, repaired = math.huge, 0, {}
  for _, holder in ipairs(live) do
    if holder.expires_ms > now_ms + holder.longest_lease_ms then
      holder.expires_ms = now_ms + holder.longest_lease_ms
      table.insert(repaired, holder)
    end
    if repair_min_hold(holder, now_ms) then table.insert(repaired, holder) end
    local end_ms = holder_end_ms(holder)
    first_expiry_ms, last_expiry_ms =
      math.min(first_expiry_ms, end_ms), math.max(last_expiry_ms, end_ms)
  end
  -- A holder is still live in the millisecond of its expiry. Without the added 1 ms, the TTL could
  -- then be 0, which deletes the key.
  local reply = #live == 0 and redis.pcall('DEL', lock) or
                redis.pcall('PEXPIRE', lock, last_expiry_ms - now_ms + 1)
  if reply ~= 1 then return reply.err end
  -- Without a live holder, swept_ms becomes nil: the record is then a free lock, and not a group.
  record.size, record.swept_ms, record.next_sweep_ms = #live, live[1] and now_ms, first_expiry_ms
  if #live == 0 then return nil end
  for _, holder in ipairs(expired) do redis.call('HDEL', lock, holder.field, holder.count_field) end
  for _, holder in ipairs(repaired) do
    redis.call('HSET', lock, holder.field, format_holder(holder))
  end
  redis.call('HSET', lock, FIELD_HEADER, format_header(record))
  return nil
end

-- Writes n_holders new or changed holders to a group record, and updates its header and TTL. fields
-- lists their hash fields and values. first_expiry_ms and last_expiry_ms are their earliest and
-- latest expiry, and size is the total number of holders after the write. Returns the server's
-- error, if any.
local function write_group(record, fields, n_holders, first_expiry_ms, last_expiry_ms, size)
  local lock, now_ms, has_others = record.lock, record.now_ms, size > n_holders
  local old_ttl_ms = record.size > 0 and (record.ttl_ms or redis.call('PTTL', lock)) or 0
  -- The TTL must still cover the holders that this call does not write. If the key has such holders
  -- and no TTL (-1), it gets none here.
  local others_ttl_ms = has_others and old_ttl_ms or 0
  local ttl_ms = string.format('%d', math.max(others_ttl_ms, last_expiry_ms - now_ms, 1))
  -- Run PEXPIRE before HSET for two reasons. At maxmemory, Redis accepts HSET only after an earlier
  -- write. And a user without PEXPIRE permission must fail before it creates a lock without a TTL.
  local reply = others_ttl_ms >= 0 and redis.pcall('PEXPIRE', lock, ttl_ms)
  if type(reply) == 'table' then return reply.err end

  -- A write of all holders counts as a sweep. Setting swept_ms also marks a free or plain record as
  -- a group.
  if not has_others then record.swept_ms, record.next_sweep_ms = now_ms, first_expiry_ms end
  record.next_sweep_ms = math.min(record.next_sweep_ms, first_expiry_ms)
  reply = redis.pcall('HSET', lock, FIELD_HEADER, format_header(record), unpack(fields))
  if type(reply) == 'table' then
    -- HSET has failed, so undo the PEXPIRE.
    if old_ttl_ms >= 0 then redis.call('PEXPIRE', lock, math.max(old_ttl_ms, 1)) end
    return reply.err
  end
  -- The key of a free lock did not exist before HSET, so the first PEXPIRE had no effect.
  if record.size == 0 then redis.call('PEXPIRE', lock, ttl_ms) end
  record.size, record.plain, record.ttl_ms = size, nil, nil
  return nil
end

-- Stores a new or changed holder in the group form, converting a plain (two-field) record if
-- necessary. Returns the server's error, if any.
local function save_in_group(record, holder)
  repair_min_hold(holder, record.now_ms)
  local owner, end_ms = holder.owner, holder_end_ms(holder)
  local field, count_field = HOLDER_PREFIX .. owner, owner
  -- A holder without holds is a released one. parse_holder builds the same count_field, and both
  -- must change together.
  if holder.holds == '' then
    field = released_field(owner, holder.token)
    count_field = owner .. ':' .. holder.token
  end
  -- If the holder's field names change, the old fields are deleted after the new ones are written.
  -- Test the HDEL permission first, or a user without it would leave the holder stored twice.
  local changes_fields = holder.field and holder.field ~= field
  local reply = changes_fields and redis.pcall('HDEL', record.lock, '')
  if type(reply) == 'table' then return reply.err end

  local _, n_handles = count_holds(holder)
  local fields = {count_field, n_handles == 1 and '1' or n_handles, field, format_holder(holder)}
  -- A holder without a field is not stored yet, and adds one to the size.
  local size = holder.field and record.size or record.size + 1
  local err = write_group(record, fields, 1, end_ms, end_ms, size)
  if err then return err end
  -- Delete the old fields only after writing the new ones. In the other order, the hash could
  -- become empty and disappear, and a cluster node cannot create a key in a migrating slot.
  if changes_fields then redis.call('HDEL', record.lock, holder.field, holder.count_field) end
  holder.field, holder.count_field = field, count_field
  return nil
end

-- Stores a new holder for each of these holds, with one write. Each gets the token and the ttl_ms
-- of its hold. A hold without ttl_ms has the terms of the one before it. Returns the server's
-- error, if any.
local function add_to_group(record, holds, granted_ms)
  local fields, first_expiry_ms, last_expiry_ms = {}, math.huge, 0
  -- The parts of a holder's value between its token and its hold id, and after that id.
  local times, rest
  for i = 1, #holds do
    local hold = holds[i]
    if hold.ttl_ms then
      local expires_ms = record.now_ms + hold.ttl_ms
      first_expiry_ms, last_expiry_ms =
        math.min(first_expiry_ms, expires_ms), math.max(last_expiry_ms, expires_ms)
      times = ' ' .. granted_ms .. ' ' .. hold.max_lifetime_ms .. ' ' ..
              format_integer(expires_ms) .. ' ' .. hold.lease_ms .. ' ' .. hold.lease_ms ..
              BEFORE_ONLY_HOLD
      rest = ':' .. hold.mode .. AFTER_ONLY_HOLD .. hold.holder_info
    end
    -- Each holder adds the name and the value of its count field, and of its holder field.
    fields[4 * i - 3], fields[4 * i - 2] = hold.owner, '1'
    fields[4 * i - 1] = HOLDER_PREFIX .. hold.owner
    fields[4 * i] = hold.token .. times .. hold.id .. rest
  end
  return write_group(record, fields, #holds, first_expiry_ms, last_expiry_ms, record.size + #holds)
end

-- The bulk path for releases of readers and semaphore holders, with one read and one write. Of the
-- encoded holds in entries, it releases those that are their owner's only hold, are not revoked,
-- and have a re-entry count of 1 and no minimum hold time. Returns the set of their indexes, or nil
-- if it changed nothing.
-- For these holds, the result must equal that of release_hold, so both must change together.
local function remove_from_group(record, entries)
  local owners, holder_fields, expected = {}, {}, {}
  for i = 1, #entries do
    local _, mode, _, _, count_field, grant_field =
      struct.unpack(HOLD_UP_TO_GRANT_FIELD, entries[i])
    local owner, id = split_fields(count_field, grant_field)
    owners[i], holder_fields[i] = owner, HOLDER_PREFIX .. owner
    expected[i] = BEFORE_ONLY_HOLD .. id .. ':' .. mode .. AFTER_ONLY_HOLD
  end

  local texts = redis.call('HMGET', record.lock, unpack(holder_fields))
  local removed, seen, fields = {}, {}, {}
  for i = 1, #entries do
    -- Count each owner only once. If a duplicated release counted twice, delete_holders could
    -- conclude that no holder is left, and delete the key while another owner holds the lock.
    if texts[i] and not seen[owners[i]] and string.find(texts[i], expected[i], 1, true) then
      removed[i], fields[#fields + 1], fields[#fields + 2] = true, holder_fields[i], owners[i]
    end
    seen[owners[i]] = true
  end
  -- fields has two names for each holder. delete_holders returns an error, or nil on success.
  if #fields == 0 or delete_holders(record, #fields / 2, fields) then return nil end
  return removed
end
