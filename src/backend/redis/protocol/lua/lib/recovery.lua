-- The recovery period: after the server may have lost locks, it grants nothing until every lease
-- that it gave out before has ended. This file runs the commands; recovery_rules.lua decides.
--
-- A client with recovery_period passes the key of the recovery marker (marker.lua) as a script's
-- last key. It passes these settings first in ARGV, separated by spaces. They are parsed into the
-- table client:
--   period_ms  the recovery_period; no lease of this client is longer
--   margin_ms  how long after a failover other clients may still use the old primary
--   epoch      the sentinels' configuration epoch, or NO_EPOCH without Sentinel
--   age_ms     the most time that may be deducted from a recovery. On Sentinel, the server has been
--              the only primary in use for that long. It is 0 for a standalone server, and sets no
--              limit in a cluster.
--   location   only in a cluster: where to find the marker. The last key is then a placeholder.
-- check_recovery adds two fields: replid, the server's current replication ID, and in_cluster.
--
-- Captures these five settings. location is '' outside a cluster.
local SETTINGS_PATTERN = '^(%d+) (%d+) (%S+) (%d+) ?(.*)'
-- Captures only epoch and location, for refresh.lua.
local SETTINGS_EPOCH_AND_LOCATION_PATTERN = '^%d+ %d+ (%S+) %d+ ?(.*)'

-- The index of the cause in the refusal {PAWL_ENOTREADY, now_us, remaining ms, cause}.
local REFUSAL_CAUSE = 4

-- The indexes of the marker's fields in the HMGET of check_recovery.
local AT_REPLID = 1
local AT_EPOCH = 2
local AT_WAIT = 3
local AT_PERIOD = 4
local AT_EXPIRES = 5
local AT_CONTACT = 6

-- Returns a section of INFO, or '' if the server refuses the command.
local function read_info(section)
  local reply = redis.pcall('INFO', section)
  return type(reply) == 'string' and reply or ''
end

-- Returns the output of a CLUSTER subcommand, or '' if the server refuses it.
local function read_cluster(subcommand)
  local reply = redis.pcall('CLUSTER', subcommand)
  return type(reply) == 'string' and reply or ''
end

-- Returns the INFO and CLUSTER output from which parse_history and find_witness learn whether the
-- server has restarted, changed its role or been flushed.
local function read_history(replication, in_cluster)
  return {replication = replication, server = read_info('server'),
          stats = read_info('stats'), commandstats = read_info('commandstats'),
          cluster = in_cluster and read_cluster('INFO') or nil,
          nodes = in_cluster and read_cluster('NODES') or nil}
end

-- Checks that this cluster primary still reaches a majority of the primaries, unless a recent check
-- has succeeded. Stores the time of a success in marker.contact. Otherwise returns an error
-- message: the node may have been replaced, and must not grant locks.
local function check_contact(marker, now_us)
  -- The fast path of check_recovery repeats this test, and must change together with it.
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

-- Converts an updated recovery marker into the results of check_recovery. During a recovery, these
-- are the refusal to send to the client, the recovery's start and end, and the time from which
-- holders may reclaim their locks. Otherwise the result is nil, or a reply with contact_err.
local function describe_recovery(marker, client, contact_err, now_us)
  -- A wait of 0 means that no recovery is running.
  if marker.wait == 0 then return contact_err and {PAWL_ESERVER, now_us, contact_err} end
  local end_us = marker.start + marker.wait * 1000
  local refusal = {PAWL_ENOTREADY, now_us, math.ceil((end_us - now_us) / 1000), marker.cause}
  if marker.start == NOT_STARTED then
    -- The remaining time is not known yet, so send an error that makes the client retry.
    refusal = {PAWL_ESERVER, now_us,
               'TRYAGAIN Waiting for a majority of primaries; see pawl doctor'}
    end_us = now_us + marker.wait * 1000
  end
  -- A primary that cannot reach the majority (contact_err) may have been replaced. It must not let
  -- holders reclaim their locks, because a reclaim extends a lease.
  local reclaims_from_us = contact_err and NOT_STARTED or marker.start + client.margin_ms * 1000
  return refusal, marker.start, end_us, reclaims_from_us
end

-- The slow path of check_recovery: starts, continues or ends a recovery period, and saves the
-- recovery marker. Returns the same values as check_recovery, whose fast path repeats the tests
-- that decide whether anything needs to be done. Both must change together.
-- key is the marker's key, and replication is the output of INFO replication.
local function update_marker(key, client, replication, now_us)
  -- check_recovery has already refused the request if this node has no slot for a marker.
  -- The rules below change marker, a copy of stored. save_marker then writes it if the two differ.
  local stored, copies = load_marker(key, client.location, replication)
  local marker = {}
  for field, value in pairs(stored) do marker[field] = value end
  -- Only Sentinel's clients send an epoch. For all others, make the comparison below find no
  -- change.
  if client.epoch == NO_EPOCH then client.epoch = marker.epoch end

  local commandstats = client.in_cluster and read_info('commandstats') or ''
  if client.replid ~= marker.replid or client.epoch ~= marker.epoch or
     may_have_missed_flush(marker, commandstats) then
    --@import read_history, find_witness, parse_history, start_recovery
    local texts = read_history(replication, client.in_cluster)
    marker.witness = find_witness(marker, client, texts)
    start_recovery(marker, client, parse_history(texts), now_us)
    marker.replid, marker.epoch = client.replid, client.epoch
  end
  marker.flushes, marker.imports = count_flushes(commandstats), count_imports(commandstats)
  -- A start in the future is NOT_STARTED or an earlier estimate. New pongs can move it earlier.
  if client.in_cluster and now_us < marker.start then
    local peers = parse_peers(read_cluster('NODES'))
    local start_us = find_cluster_start(peers, marker.noticed, client.margin_ms * 1000, now_us)
    marker.start = math.min(marker.start, start_us)
  end
  advance_recovery(marker, client, now_us)
  record_period(marker, client, now_us)
  local contact_err = client.in_cluster and check_contact(marker, now_us) or nil
  -- This node reaches the majority, so it is still the primary in the cluster's current epoch.
  -- After a failover, follows_no_other_election checks the elections since that epoch.
  if client.in_cluster and not contact_err then
    marker.epoch = parse_current_epoch(read_cluster('INFO'))
  end

  local err = save_marker(stored, copies, marker, now_us)
  if err then return {PAWL_ESERVER, now_us, err} end
  if client.in_cluster then leave_marker_slot() end
  local function amend_marker(fields)
    return save_marker(stored, copies, fields, now_us)
  end
  local refusal, start_us, end_us, reclaims_from_us =
    describe_recovery(marker, client, contact_err, now_us)
  return refusal, start_us, end_us, reclaims_from_us, amend_marker
end

-- Checks whether the server may grant locks, and starts a recovery period if it may have lost some.
-- Returns up to five values:
--   refusal           nil if the server may grant. Otherwise the reply for the client: either
--                     {PAWL_ESERVER, now_us, message} or {PAWL_ENOTREADY, now_us, remaining ms,
--                     cause}.
--   start_us, end_us  the start and the earliest end of the recovery
--   reclaims_from_us  the time from which holders may reclaim their locks
--   amend_marker      a function that sets fields of the recovery marker, and returns any error
-- The three times are set only during a recovery, and amend_marker may be used only then. So
-- callers test start_us or end_us to tell a recovery from an error.
local function check_recovery(key, settings, now_us)
  local period_ms, margin_ms, epoch, age_ms, location = string.match(settings, SETTINGS_PATTERN)
  local replication = redis.pcall('INFO', 'replication')
  if replication.err then return {PAWL_ESERVER, now_us, 'NOPERM recovery_period needs INFO'} end
  local replid, err = parse_primary_replid(replication)
  if err then return {PAWL_ESERVER, now_us, err} end
  if location ~= '' then
    -- In a cluster, key is only a placeholder. Replace it with the marker's first copy, and search
    -- for that copy if this node refuses the slot of the first tag.
    local first_tag, stem = string.match(location, LOCATION_FIRST_TAG_PATTERN)
    key = stem .. '{' .. first_tag .. '}'
    if type(redis.pcall('EXISTS', key)) == 'table' then
      --@import list_copies
      local first = list_copies(location, 1)[1]
      if not first then return {PAWL_ESERVER, now_us, 'TRYAGAIN All hash slots are migrating.'} end
      key = first.key
    end
  end

  -- The fast path: the marker shows no failover and no recovery, and already covers this client's
  -- recovery period, so nothing needs to be written. For speed, this repeats tests of
  -- update_marker, record_period and check_contact, and must change together with them.
  local fields = redis.pcall('HMGET', key, 'replid', 'epoch', 'wait', 'period', 'expires', 'contact')
  if fields.err then return {PAWL_ESERVER, now_us, fields.err} end
  period_ms = period_ms + 0
  if fields[AT_REPLID] == replid and (epoch == NO_EPOCH or epoch == fields[AT_EPOCH]) and
     fields[AT_WAIT] == '0' and period_ms <= fields[AT_PERIOD] + 0 and
     period_ms <= (fields[AT_EXPIRES] or 0) - now_us / 1000 then
    if location == '' then return nil end
    if math.abs(now_us - (fields[AT_CONTACT] or 0)) < CONTACT_CHECK_US then
      leave_marker_slot()
      return nil
    end
  end
  --@import update_marker
  local client = {replid = replid, period_ms = period_ms, margin_ms = margin_ms + 0, epoch = epoch,
                  age_ms = age_ms + 0, location = location, in_cluster = location ~= ''}
  return update_marker(key, client, replication, now_us)
end
