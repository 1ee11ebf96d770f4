-- The recovery period: after the server may have lost locks, it grants nothing until every lease
-- that it gave out before has ended. This file runs the commands; recovery_rules.lua decides.
--
-- A client with recovery_period passes the marker as a script's last key. These settings always
-- come first in ARGV, separated by spaces, and become the table client:
--   period    in ms; no lease of this client is longer
--   margin    how long other clients may still use an old primary, in ms
--   epoch     the sentinels' configuration epoch, or -1
--   age       for how long no other server can have been in use, in ms
--   location  only in a cluster, where the last key is a placeholder: see find_marker
--
-- The marker is a hash, and becomes the table marker:
--   replid   the replication ID that the data belongs to. A restart or a promotion changes the ID.
--   epoch    a primary that the sentinels choose again keeps its ID, but not its epoch. In a
--            cluster: the latest epoch at which this was still the primary.
--   process  the server process, and how often it had changed its role
--   period   the longest period, and therefore the longest lease, of recent clients
--   expires  no lease ends later than this, in ms
--   noticed  when a script noticed the last change of replid, in us
--   start    when the last recovery started, or will start at the latest, in us
--   wait     how long it lasts, in ms; 0 once it is over
--   cause    RECOVERY_NO_MARKER or RECOVERY_DATA_LOSS
--   contact  when a cluster's primary last found that it reaches the majority, in us
--   pong     the newest pong at the last check of the contact, and earlier_pong the one before, in us
--   witness  "<run id> <replication ID>" of the old primary that can end the recovery, or ''

-- A cluster node keeps its marker under the first numeric hash tag that it serves, or else in the
-- lock's slot. The client knows the first tag to try. Returns nil if no slot is available.
local function find_marker(location, replid)
  local first_tag, lock_tag, stem = string.match(location, '^(%d+) (%S+) (.*)')
  local first
  for tag = first_tag + 0, MARKER_TAGS do
    local name = stem .. '{' .. (tag < MARKER_TAGS and tag or lock_tag) .. '}'
    local fields = redis.pcall('HMGET', name, 'replid')
    -- Resharding can give this node a lower tag than the one under which it keeps its marker. Copy
    -- the marker there, or the node would start a recovery although it has lost nothing.
    if fields[1] == replid and first then
      redis.pcall('HSET', first, unpack(redis.call('HGETALL', name)))
    end
    if not (first or fields.err) then first = name end
    if fields[1] == replid then break end
  end
  return first
end

-- Redis 8.0 looks for a key of a migrating slot in the previous command's slot, and then rejects
-- it. A command without keys resets that slot.
local function leave_marker_slot()
  redis.call('TIME')
end

local function read_text(command, argument)
  local reply = redis.pcall(command, argument)
  return type(reply) == 'string' and reply or ''
end

-- Returns the texts for parse_history and find_witness.
local function read_history(replication, in_cluster)
  return {replication = replication, server = read_text('INFO', 'server'),
          stats = read_text('INFO', 'stats'), commandstats = read_text('INFO', 'commandstats'),
          cluster = in_cluster and read_text('CLUSTER', 'INFO') or nil,
          nodes = in_cluster and read_text('CLUSTER', 'NODES') or nil}
end

local function read_marker(key)
  local fields = redis.call('HMGET', key, 'replid', 'epoch', 'process', 'period', 'expires',
                            'start', 'wait', 'cause', 'noticed', 'contact', 'witness',
                            'pong', 'earlier_pong')
  return {replid = fields[1], epoch = fields[2] or NO_EPOCH, process = fields[3] or '',
          period = tonumber(fields[4]) or 0, expires = tonumber(fields[5]) or 0,
          start = tonumber(fields[6]) or 0, wait = tonumber(fields[7]) or 0,
          cause = tonumber(fields[8]) or RECOVERY_NO_MARKER, noticed = tonumber(fields[9]) or 0,
          contact = tonumber(fields[10]) or 0, witness = fields[11] or '',
          pong = tonumber(fields[12]) or 0, earlier_pong = tonumber(fields[13]) or 0}
end

-- Writes the marker if it differs from the stored one. Returns the server's error, if any.
local function save_marker(key, marker, stored)
  local fields, is_changed = {}, false
  for field, value in pairs(marker) do
    is_changed = is_changed or value ~= stored[field]
    table.insert(fields, field)
    table.insert(fields, type(value) == 'number' and string.format(INTEGER, value) or value)
  end
  if not is_changed then return nil end
  -- Delete first, so that this works at maxmemory.
  local reply = redis.pcall('HDEL', key, 'replid')
  if type(reply) == 'number' then reply = redis.pcall('HSET', key, unpack(fields)) end
  return type(reply) == 'table' and reply.err or nil
end

-- Updates marker.contact if it is due. Returns an error if this primary may have been replaced.
local function check_contact(marker, now_us)
  if math.abs(now_us - marker.contact) < CONTACT_CHECK_US then return nil end
  local nodes = redis.pcall('CLUSTER', 'NODES')
  if nodes.err then return 'NOPERM recovery_period needs CLUSTER NODES' end
  local peers = parse_peers(nodes)
  record_pongs(marker, peers)
  if not has_contact(peers, marker, now_us) then
    return 'CLUSTERDOWN This primary cannot reach the majority of the primaries.'
  end
  marker.contact = now_us
end

-- Returns the results of check_recovery for a marker that is up to date.
local function describe_recovery(key, marker, client, contact_err, now_us)
  if marker.wait == 0 then return contact_err and {PAWL_ESERVER, now_us, contact_err} end
  local end_us = marker.start + marker.wait * 1000
  local reply = {PAWL_ENOTREADY, now_us, math.ceil((end_us - now_us) / 1000), marker.cause}
  if marker.start == NOT_STARTED then
    reply = {PAWL_ESERVER, now_us, 'TRYAGAIN Waiting for a majority of primaries; see pawl doctor'}
    end_us = now_us + marker.wait * 1000
  end
  -- A reclaim extends a lease, so it needs the contact too.
  local reclaims_from_us = contact_err and NOT_STARTED or marker.start + client.margin_ms * 1000
  return reply, marker.start, end_us, reclaims_from_us, key
end

-- The uncommon part of check_recovery, with the same results.
local function update_marker(key, client, replication, now_us)
  local stored, marker = read_marker(key), {}
  for field, value in pairs(stored) do marker[field] = value end
  if client.epoch == NO_EPOCH then client.epoch = marker.epoch end

  if client.replid ~= marker.replid or client.epoch ~= marker.epoch then
    --@import read_history, find_witness, parse_history, start_recovery
    local texts = read_history(replication, client.in_cluster)
    marker.witness = find_witness(marker, client, texts)
    start_recovery(marker, client, parse_history(texts), now_us)
    marker.replid, marker.epoch = client.replid, client.epoch
  end
  if client.in_cluster and now_us < marker.start then
    local peers = parse_peers(read_text('CLUSTER', 'NODES'))
    local start_us = find_cluster_start(peers, marker.noticed, client.margin_ms * 1000, now_us)
    marker.start = math.min(marker.start, start_us)
  end
  advance_recovery(marker, client, now_us)
  record_period(marker, client, now_us)
  local contact_err = client.in_cluster and check_contact(marker, now_us) or nil
  if client.in_cluster and not contact_err then
    marker.epoch = parse_current_epoch(read_text('CLUSTER', 'INFO'))
  end

  local err = save_marker(key, marker, stored)
  if err then return {PAWL_ESERVER, now_us, err} end
  if client.in_cluster then leave_marker_slot() end
  return describe_recovery(key, marker, client, contact_err, now_us)
end

-- Returns nil if the server may grant locks. Otherwise returns the script's reply: either
-- {PAWL_ESERVER, now_us, message} or {PAWL_ENOTREADY, now_us, remaining ms, cause}. During a
-- recovery it is followed by its start, its earliest end and the time from which it accepts
-- reclaims, all in us, and by the name of the marker.
local function check_recovery(key, settings, now_us)
  local period_ms, margin_ms, epoch, age_ms, location =
    string.match(settings, '^(%d+) (%d+) (%S+) (%d+) ?(.*)')
  local replication = redis.pcall('INFO', 'replication')
  if replication.err then return {PAWL_ESERVER, now_us, 'NOPERM recovery_period needs INFO'} end
  local replid, err = parse_primary_replid(replication)
  if err then return {PAWL_ESERVER, now_us, err} end
  if location ~= '' then
    --@import find_marker
    key = find_marker(location, replid)
    if not key then return {PAWL_ESERVER, now_us, 'TRYAGAIN All hash slots are migrating.'} end
  end

  -- The common case: no rule would change the marker.
  local fields = redis.pcall('HMGET', key, 'replid', 'epoch', 'wait', 'period', 'expires', 'contact')
  if fields.err then return {PAWL_ESERVER, now_us, fields.err} end
  period_ms = period_ms + 0
  if fields[1] == replid and (epoch == NO_EPOCH or epoch == fields[2]) and fields[3] == '0' and
     period_ms <= fields[4] + 0 and period_ms <= (fields[5] or 0) - now_us / 1000 then
    if location == '' then return nil end
    if math.abs(now_us - (fields[6] or 0)) < CONTACT_CHECK_US then
      leave_marker_slot()
      return nil
    end
  end
  --@import update_marker
  local client = {replid = replid, period_ms = period_ms, margin_ms = margin_ms + 0, epoch = epoch,
                  age_ms = age_ms + 0, in_cluster = location ~= ''}
  return update_marker(key, client, replication, now_us)
end
