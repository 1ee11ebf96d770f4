-- The lock record: a hash that exists while the lock is held. It has two forms.
--
-- The plain form stores one exclusive hold. Both field names contain the hold id, so a client
-- releases it with HDEL:
--   <owner>:<hold id>   the re-entry count: the number of handles that share the hold
--   @<hold id>          "<grant time in microseconds> <token> <terms (see hold.lua)>"
-- The group form (group.lua) stores everything else. save_holder converts a record when it must.
--
-- Scripts read both forms into the same table:
--   lock, now_ms, mode, limit
--   size      the number of holders; 0 if the lock is free
--   plain     the holder of a plain record
--   foreign   true if the key is not a pawl lock of this format version, and must not be changed
--   error     PAWL_EWRONGTYPE or PAWL_EVERSION, if a foreign key is not another library's lock
--   ttl_ms    the key's PTTL, for a plain record or a foreign key
--   evicted   true if the key was evicted and cannot be restored. It then counts as a foreign key.
--   fields    the fields and values of a record that was read from its copy in the ledger
--   swept_ms, next_sweep_ms   only for a group: the last and the next check for expired holders
-- The table has no field for the form. Instead, plain is set only for a plain record, and swept_ms
-- only for a group, so "if record.swept_ms" means "if this is a group". A free lock and a foreign
-- key have neither.

local PLAIN_PREFIX = '@'
local N_PLAIN_FIELDS = 2
-- The length of the field name "@<hold id>", in which the id has PAWLI_ID_LEN digits. A two-field
-- hash with a field name of this length is taken for a plain record: a group has at least three
-- fields, and other libraries use no such name.
local PLAIN_FIELD_LENGTH = 33
-- Captures the grant time without its last three digits (so in ms), the token, and the terms.
local PLAIN_GRANT_PATTERN = '^(%d+)%d%d%d (%d+) ' .. TERMS_PATTERN
-- Captures only the lease.
local PLAIN_LEASE_PATTERN = '^%d+ %d+ (%d+) %d+ ' .. FORMAT_VERSION .. ' '
-- Extracts the format version, such as "v2", from the value of a lock's "@..." field. It must match
-- the records of all versions of pawl, so that a version conflict can be reported.
local VERSION_PATTERN = '^[%dm][%d ]* (v%d+)'
-- If a hash that pawl did not write has more fields than this, only a sample of them is read to
-- decide whether it is a lock. Reading all of them would block the server.
local MAX_FOREIGN_FIELDS = 512
local FOREIGN_SAMPLE_FIELDS = 64
local MAX_COUNT_DIGITS = 9

-- Grants a free lock exclusively, by writing its two-field (plain) record and setting the TTL.
-- Returns the server's error, if any.
local function create_plain_record(lock, count_field, grant_field, terms, token, ttl_ms, now_text)
  -- model: lease/grant
  local grant = now_text .. ' ' .. token .. ' ' .. terms
  local reply = redis.pcall('HSET', lock, count_field, '1', grant_field, grant)
  if reply == N_PLAIN_FIELDS then reply = redis.pcall('PEXPIRE', lock, ttl_ms) end
  if reply == 1 then return nil end
  -- A write has failed. Delete the key, so that a user who may run HSET but not PEXPIRE does not
  -- leave a lock that never expires.
  redis.pcall('DEL', lock)
  return reply.err
end

-- Returns the table that describes a free lock. Runs no Redis command.
local function new_record(lock, now_us)
  return {lock = lock, now_ms = (now_us - now_us % 1000) / 1000, mode = EXCLUSIVE_MODE, limit = '0',
          size = 0}
end

-- Reads a lock whose hash has two fields into record.plain. Returns false if the fields are not
-- those of pawl's plain record (one exclusive hold).
local function read_plain(record)
  local grant_field, grant, count_field, handles =
    unpack(record.fields or redis.call('HGETALL', record.lock))
  -- HGETALL can return the two fields in either order.
  if string.sub(grant_field, 1, 1) ~= PLAIN_PREFIX then
    grant_field, grant, count_field, handles = count_field, handles, grant_field, grant
  end
  local granted_ms, token, lease_text, lifetime_ms, info_at =
    string.match(grant, PLAIN_GRANT_PATTERN)
  -- A group's header also starts with "@". Never take it for a hold, whatever its value.
  if not token or grant_field == FIELD_HEADER then return false end
  local owner, id = split_fields(count_field, grant_field)
  local lease_ms, ttl_ms = lease_text + 0, record.ttl_ms or redis.call('PTTL', record.lock)
  record.ttl_ms = ttl_ms
  record.plain = {
    owner = owner, token = token, granted_ms = granted_ms,
    max_lifetime_ms = lifetime_ms, holder_info = string.sub(grant, info_at),
    holds = id .. ':' .. EXCLUSIVE_MODE .. ':' .. handles .. ' ',
    expires_ms = record.now_ms + ttl_ms, lease_ms = lease_ms, longest_lease_ms = lease_ms,
    min_hold_ms = 0, field = grant_field, count_field = count_field, plain_id = id,
    plain_lease_ms = lease_ms}
  return true
end

-- For the fast path of a try-lock. Returns the TTL of a plain record whose owner differs from the
-- one in count_field. Returns nil for any other lock, and if open_record would repair the TTL.
local function read_busy_ttl(lock, count_field)
  if redis.pcall('HLEN', lock) ~= N_PLAIN_FIELDS then return nil end
  local fields = redis.call('HGETALL', lock)
  -- HGETALL can return the two fields in either order. A count field is longer than a grant field.
  local grant_at = #fields[1] == PLAIN_FIELD_LENGTH and 1 or 3
  local grant_field, their_count_field = fields[grant_at], fields[4 - grant_at]
  local lease_ms = string.match(fields[grant_at + 1], PLAIN_LEASE_PATTERN)
  if not lease_ms or #grant_field ~= PLAIN_FIELD_LENGTH or
     string.sub(their_count_field, 1, -PLAIN_FIELD_LENGTH) ==
     string.sub(count_field, 1, -PLAIN_FIELD_LENGTH) then
    return nil
  end
  local ttl_ms = redis.call('PTTL', lock)
  return ttl_ms >= 0 and ttl_ms <= lease_ms + 0 and ttl_ms or nil
end

-- Returns nil if a hash is another library's lock: one owner with a count, or a Redisson read-write
-- lock (a mode, and owners with counts). Otherwise returns PAWL_EVERSION or PAWL_EWRONGTYPE.
local function check_foreign_hash(lock, n_fields)
  local fields = n_fields <= MAX_FOREIGN_FIELDS and redis.call('HGETALL', lock) or
                 redis.call('HSCAN', lock, '0', 'COUNT', FOREIGN_SAMPLE_FIELDS)[2]
  local mode, header = unpack(redis.call('HMGET', lock, 'mode', FIELD_HEADER))
  -- First test the mode and the number of fields. The loop then clears is_lock if it finds an "@"
  -- field, or a value that is not a count.
  local is_lock = not mode and n_fields == 1 or (mode == 'read' or mode == 'write') and n_fields > 1
  local version = string.match(header or '', VERSION_PATTERN)
  for i = 1, #fields, 2 do
    local name, value = fields[i], fields[i + 1]
    if string.sub(name, 1, 1) == PLAIN_PREFIX then
      is_lock, version = false, version or string.match(value, VERSION_PATTERN)
    elseif name ~= 'mode' and (#value > MAX_COUNT_DIGITS or not string.match(value, '^%d+$')) then
      is_lock = false
    end
  end
  if version and version ~= FORMAT_VERSION then return PAWL_EVERSION end
  return not is_lock and PAWL_EWRONGTYPE or nil
end

-- Reads a lock without changing it. Returns its record, or nil and the server's error.
local function read_record(lock, now_us)
  local record, n_fields = new_record(lock, now_us), redis.pcall('HLEN', lock)
  -- n_fields is a number for a hash or a missing key. Otherwise it is a table with the error.
  if n_fields == 0 then return record end
  record.size = 1
  if n_fields == N_PLAIN_FIELDS and read_plain(record) then return record end
  if type(n_fields) == 'number' then
    --@import read_group
    if read_group(record, redis.call('HGET', lock, FIELD_HEADER), n_fields) then return record end
    --@import check_foreign_hash
    record.error = check_foreign_hash(lock, n_fields)
  elseif not string.find(n_fields.err, 'WRONGTYPE', 1, true) then
    return nil, n_fields.err
  elseif redis.call('TYPE', lock).ok ~= 'string' then -- a string counts as a SET NX lock
    record.error = PAWL_EWRONGTYPE
  end
  record.foreign, record.ttl_ms = true, redis.call('PTTL', lock)
  return record
end

-- Returns the record of an evicted lock that is listed for ttl_ms. fields is its copy, or nil.
local function read_evicted(lock, fields, ttl_ms, now_us)
  local record, header = new_record(lock, now_us), nil
  record.size, record.ttl_ms, record.fields = 1, ttl_ms, fields
  for i = 1, fields and #fields or 0, 2 do
    if fields[i] == FIELD_HEADER then header = fields[i + 1] end
  end
  if not (fields and (read_group(record, header, #fields / 2) or read_plain(record))) then
    record.foreign, record.evicted = true, true
  end
  return record
end

-- Returns whether all holders of a group record must be checked for expiry: the earliest expiry may
-- have passed, or the clock has stepped back since the last check.
local function is_sweep_due(record)
  local now_ms = record.now_ms
  -- Only a group has swept_ms, so no other record is ever due.
  return record.swept_ms and (now_ms > record.next_sweep_ms or now_ms < record.swept_ms)
end

-- Reads a lock for a script that may change it. Unlike read_record, it removes expired holders, and
-- repairs a TTL that is missing (after PERSIST) or longer than the lease (after a backward clock
-- step). With the status of check_recovery, it also restores an evicted lock. Returns the record,
-- or nil and the server's error.
local function open_record(lock, now_us, status)
  if status then
    --@import restore_lock
    local evicted_ms = restore_lock(status, lock, now_us)
    if evicted_ms then
      --@import read_evicted
      return read_evicted(lock, nil, evicted_ms, now_us)
    end
  end
  local record, err = read_record(lock, now_us)
  if not record then return nil, err end
  local holder, now_ms = record.plain, record.now_ms
  if holder and (record.ttl_ms < 0 or record.ttl_ms > holder.longest_lease_ms) then
    --@import lease_end_ms
    record.ttl_ms = math.max(lease_end_ms(holder, holder.longest_lease_ms, now_ms) - now_ms, 1)
    holder.expires_ms = now_ms + record.ttl_ms
    local reply = redis.pcall('PEXPIRE', lock, record.ttl_ms)
    if reply ~= 1 then return nil, reply.err end
  elseif is_sweep_due(record) then
    --@import sweep_group
    err = sweep_group(record)
    if err then return nil, err end
    if status then
      -- The sweep may have shortened or deleted the key.
      --@import list_lock
      list_lock(status, lock, now_us)
    end
  end
  return record
end

-- Returns owner's holder table, or nil if owner does not have the lock. A released holder that only
-- remains for its minimum hold time is not returned, so it cannot be renewed or re-entered.
local function find_holder(record, owner)
  if record.plain then return record.plain.owner == owner and record.plain or nil end
  -- Only a group has swept_ms. Any other record is free or foreign here, and has no holder to find.
  if not record.swept_ms then return nil end
  local field = HOLDER_PREFIX .. owner
  local text = redis.call('HGET', record.lock, field)
  if not text then return nil end
  --@import parse_holder
  return parse_holder(field, text)
end

-- Finds out with one HMGET which owners of a list of holds already have the lock. The lock must be
-- free or have a group record. Returns a table that maps those owners to their holders.
local function find_holders(record, holds)
  local holders = {}
  -- There is nothing to read if the record is not a group (no swept_ms), or if the list is empty.
  if not (record.swept_ms and holds[1]) then return holders end
  local fields = {}
  for i = 1, #holds do fields[i] = HOLDER_PREFIX .. holds[i].owner end
  local texts = redis.call('HMGET', record.lock, unpack(fields))
  for i = 1, #holds do
    if texts[i] then
      --@import parse_holder
      holders[holds[i].owner] = parse_holder(fields[i], texts[i])
    end
  end
  return holders
end

-- Reads all holders of a lock. Returns two lists: the live holders, and the expired ones.
local function list_holders(record)
  -- A record without swept_ms is not a group. It has one plain holder, or none if plain is nil.
  if not record.swept_ms then return {record.plain}, {} end
  local fields, live, expired = record.fields or redis.call('HGETALL', record.lock), {}, {}
  for i = 1, #fields, 2 do
    local holder = parse_holder(fields[i], fields[i + 1])
    if holder then
      table.insert(holder_end_ms(holder) < record.now_ms and expired or live, holder)
    end
  end
  return live, expired
end

-- Returns the time in ms until the first holder may expire. As with PTTL, a negative result is not
-- a time: PTTL_NO_KEY (-2) means that the lock is free, and -1 that it has no expiry.
local function next_expiry_ms(record)
  if record.size == 0 then return PTTL_NO_KEY end
  -- A group has no ttl_ms. None of its holders expires before its next sweep.
  return record.ttl_ms or math.max(record.next_sweep_ms - record.now_ms, 0)
end

-- Writes a new or changed holder to Redis. A plain (two-field) record keeps its form if only the
-- expiry or the re-entry count has changed. Any other change converts it to the group form. Returns
-- the server's error, if any.
local function save_holder(record, holder)
  -- The pattern matches if the only hold is the one that is stored, and has no minimum hold time.
  if not (record.plain and not holder.revoked and holder.lease_ms == holder.plain_lease_ms and
          string.find(holder.holds, '^' .. holder.plain_id .. ':%d:%d+ $')) then
    -- The expiry of a plain record was computed as TIME + PTTL. If the server stalled between those
    -- two commands, it is too early, and storing it would shorten the lease. So compute it again
    -- from a later time. One millisecond of difference is only rounding.
    if record.plain then
      local key_expires_ms = math.floor(server_time() / 1000) - 1 + record.ttl_ms
      holder.expires_ms = math.max(holder.expires_ms, key_expires_ms)
    end
    return save_in_group(record, holder)
  end
  local ttl_ms = holder.expires_ms - record.now_ms
  if ttl_ms > record.ttl_ms then
    local reply = redis.pcall('PEXPIRE', record.lock, ttl_ms)
    if reply ~= 1 then return reply.err end
    record.ttl_ms = ttl_ms
  end
  -- The second result of count_holds is the re-entry count. It is only shown to operators, so an
  -- error of this write is ignored.
  redis.pcall('HSET', record.lock, holder.count_field, (select(2, count_holds(holder))))
  return nil
end

-- Deletes n_holders holders, whose hash fields are listed in fields. If no holder remains, deletes
-- the whole key. Returns the server's error, if any.
local function delete_holders(record, n_holders, fields)
  local reply = n_holders == record.size and redis.pcall('DEL', record.lock) or
                redis.pcall('HDEL', record.lock, unpack(fields))
  if type(reply) == 'table' then return reply.err end
  record.size = record.size - n_holders
  -- Without plain and swept_ms, the table describes a free lock again.
  if record.size == 0 then record.plain, record.ttl_ms, record.swept_ms = nil, nil, nil end
  return nil
end

-- Deletes one holder from the lock's hash. Returns the server's error, if any.
local function remove_holder(record, holder)
  return delete_holders(record, 1, {holder.field, holder.count_field})
end
