-- Reads and writes the recovery marker, the hash by which scripts notice that the server may have
-- lost locks in a restart, a failover or a flush. recovery.lua then starts a recovery period.
--
-- The hash, and the Lua table marker that it is read into, have the fields below. Times are in
-- microseconds unless noted.
--   replid   the replication ID that the data belongs to. A restart or a promotion changes the ID.
--            In the table, false means that there is no marker.
--   epoch    on Sentinel, the configuration epoch. It reveals a failover even if the sentinels
--            choose a former primary that has kept its ID. In a cluster, the latest epoch in which
--            this node was known to be the primary.
--   process  the server's run id, and how often that process had changed its role
--   flushes  in a cluster, how often this primary had been flushed
--   slot_flushes  in a cluster, how often this primary had run CLUSTER FLUSHSLOT
--   imports  in a cluster, how often this primary had received keys from other shards
--   exports  in a cluster, how often this primary had sent keys to other shards with MIGRATE
--   period   the longest recovery_period, and therefore the longest lease, of recent clients
--   expires  the time by which all leases granted so far will have ended, in ms
--   noticed  when a script last noticed a possible data loss
--   start    when the last recovery started, or will start at the latest. It can be NOT_STARTED
--            (recovery_rules.lua), and is 0 after switchover.lua has ended the recovery.
--   wait     the length of that recovery, in ms; 0 once it is over
--   cause    RECOVERY_NO_MARKER or RECOVERY_DATA_LOSS
--   witness  "<run id> <replication ID>" of the old primary, if it may be able to prove that the
--            failover lost nothing; otherwise ''
--   saved    when any of the fields above last changed
--   contact  when a cluster's primary last found that it reaches a majority, counting itself
--   pong     the time of the newest pong at the last such check
--   earlier_pong  the time of the newest pong that is clearly older: see record_pongs
-- The Kubernetes preStop hook adds the field migrations: see has_finished_migrations. The hash also
-- has the fields of short_wait.lua and ledger.lua.
--
-- A cluster node has no key of its own: resharding can move any key to another node. So the node
-- keeps copies of its marker under the first MARKER_COPIES hash tags that it serves. The tags are
-- the numbers below MARKER_TAGS. A copy is a table of its key, replid and saved.
--
-- The client tells a script where to look for the copies, in a string called the location. It is ''
-- outside a cluster. Otherwise it has these parts, separated by spaces, with commas inside a list:
--   the first tags that the node serves, according to the client's slot map, which may be outdated
--   the tags of its first and last slot, for a node that has few slots left
--   the tag of the lock's slot, for a node that serves none of the others, and 'asking' if the
--     request follows an ASK redirect
--   the marker's name before the tag
--
-- Captures the first tags, the two end tags, the lock's tag, ",asking" or '', and the name.
local LOCATION_PATTERN = '^(%S+) (%S+) ([^ ,]+)(%S*) (.*)'
-- Captures only the very first tag and the name, for the fast path of check_recovery.
local LOCATION_FIRST_TAG_PATTERN = '^(%d+)%S* %S+ %S+ (.*)'

-- Returns up to n_max keys under which this cluster node can keep a copy of its recovery marker, as
-- tables {key, replid, saved}. The keys need not exist yet. The search starts with the hash tags
-- that the client suggests, because Redis counts each access to another node's slot as an error.
local function list_copies(location, n_max)
  local listed_tags, end_tags, lock_tag, asking, stem = string.match(location, LOCATION_PATTERN)
  -- After ASKING, a slot that is being imported looks like one of this node's own. The source node
  -- may still have its marker in that slot, and MIGRATE fails if a key exists on both nodes. So a
  -- request after ASKING creates a copy only if this node has none, and adds ":importing" to its
  -- name. Other requests do not look for that copy.
  local is_asking = asking ~= ''
  local copies = {}
  -- Adds the key with this tag to copies, unless the list is full, this node refuses the key's
  -- slot, or the rule for ASKING above forbids a new copy.
  local function try_tag(tag, suffix)
    if #copies == n_max then return end
    local key = stem .. '{' .. tag .. '}' .. (suffix or '')
    local fields = redis.pcall('HMGET', key, 'replid', 'saved')
    if fields.err or (is_asking and not suffix and not fields[1]) then return end
    table.insert(copies, {key = key, replid = fields[1], saved = tonumber(fields[2]) or 0})
  end
  for tag in string.gmatch(listed_tags, '%d+') do try_tag(tag) end
  -- Continue with the numbers after the last listed tag.
  for tag = string.match(listed_tags, '%d+$') + 1, MARKER_TAGS - 1 do
    if #copies == n_max then break end
    try_tag(tag)
  end
  for tag in string.gmatch(end_tags, '[^,]+') do try_tag(tag) end
  if #copies == 0 then try_tag(lock_tag, is_asking and ':importing') end
  return copies
end

-- Call this between an access to the recovery marker and one to the lock, which is in another slot.
-- If the lock's slot is migrating, Redis 8.0 looks for the key in the previous command's slot, and
-- rejects the command. Any command without keys, such as TIME, makes Redis forget that slot.
local function leave_marker_slot()
  redis.call('TIME')
end

-- Reads one copy of the recovery marker, with defaults for missing fields. The indexes below follow
-- the order of the names in HMGET.
local function read_marker(key)
  local fields = redis.call('HMGET', key, 'replid', 'epoch', 'process', 'period', 'expires',
                            'start', 'wait', 'cause', 'noticed', 'contact', 'witness',
                            'pong', 'earlier_pong', 'flushes', 'imports', 'saved', 'slot_flushes',
                            'exports')
  return {replid = fields[1], epoch = fields[2] or NO_EPOCH, process = fields[3] or '',
          period = tonumber(fields[4]) or 0, expires = tonumber(fields[5]) or 0,
          start = tonumber(fields[6]) or 0, wait = tonumber(fields[7]) or 0,
          cause = tonumber(fields[8]) or RECOVERY_NO_MARKER, noticed = tonumber(fields[9]) or 0,
          contact = tonumber(fields[10]) or 0, witness = fields[11] or '',
          pong = tonumber(fields[12]) or 0, earlier_pong = tonumber(fields[13]) or 0,
          flushes = tonumber(fields[14]) or 0, imports = tonumber(fields[15]) or 0,
          saved = tonumber(fields[16]) or 0, slot_flushes = tonumber(fields[17]) or 0,
          exports = tonumber(fields[18]) or 0}
end

-- Reads the recovery marker. Returns it and the list of keys to which save_marker must write it, or
-- nil on a cluster node that serves no slot. replication is the output of INFO replication.
local function load_marker(key, location, replication)
  if location == '' then
    local marker = read_marker(key)
    return marker, {{key = key, replid = marker.replid, saved = marker.saved}}
  end
  local copies = list_copies(location, MARKER_COPIES)
  if #copies == 0 then return nil end
  local chosen, is_own = choose_copy(copies, replication)
  -- Resharding may have given this node so many slots with lower tag numbers that none of its own
  -- marker copies is among the first MARKER_COPIES tags. In that case, search all its tags.
  if not is_own then chosen = choose_copy(list_copies(location, math.huge), replication) end
  return read_marker(chosen.key), copies
end

-- Writes one copy of the recovery marker. Returns the server's error, if any.
--
-- Only the first copy stores contact, the time of the last successful majority check. If resharding
-- moves that copy away, the next script sees no recent check. It then takes the slow path, which
-- also replaces the missing copy.
local function write_copy(copy, marker, is_first)
  local fields = {}
  for field, value in pairs(marker) do
    local text = type(value) == 'number' and string.format(INTEGER, value) or value
    table.insert(fields, field)
    table.insert(fields, field == 'contact' and not is_first and '0' or text)
  end
  -- At maxmemory, Redis accepts HSET only after the script has made another write. Deleting a field
  -- that does not exist counts as one.
  local reply = redis.pcall('HDEL', copy.key, '')
  if type(reply) == 'number' then reply = redis.pcall('HSET', copy.key, unpack(fields)) end
  if type(reply) == 'table' then return reply.err end
  copy.replid, copy.saved = marker.replid, marker.saved
end

-- Sets the given fields in a recovery marker from load_marker, and writes it to each of its keys
-- (copies) that is out of date. Returns the server's error, if any.
-- model: marker/save
local function save_marker(marker, copies, fields, now_us)
  local is_about_contact = {contact = true, pong = true, earlier_pong = true}
  -- is_changed is set by any change, and has_new_state only by one outside is_about_contact. The
  -- first copy is written for every change, and the others only when they lack the latest state.
  local is_changed, has_new_state = false, false
  for field, value in pairs(fields) do
    if value ~= marker[field] then
      marker[field], is_changed = value, true
      has_new_state = has_new_state or not is_about_contact[field]
    end
  end
  if has_new_state then marker.saved = math.max(now_us, marker.saved + 1) end
  for i, copy in ipairs(copies) do
    if copy.saved ~= marker.saved or copy.replid ~= marker.replid or (i == 1 and is_changed) then
      local err = write_copy(copy, marker, i == 1)
      if err then return err end
    end
  end
end
