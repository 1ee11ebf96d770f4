-- The recovery period: after the server may have lost locks, it grants nothing until every lease
-- that it gave out before has ended. A client with recovery_period passes the marker as a script's
-- last key. These settings always come first in ARGV, separated by spaces:
--   period    in ms; no lease of this client is longer
--   margin    how long other clients may still use an old primary, in ms
--   epoch     the sentinels' configuration epoch, or -1
--   age       for how long no other server can have been in use, in ms
--   location  only in a cluster, where the last key is a placeholder: see find_marker
--
-- The marker is a hash:
--   replid   the replication ID that the data belongs to. A restart or a promotion changes the ID.
--   epoch    a primary that the sentinels choose again keeps its ID, but not its epoch
--   process  the server process, and how often it had changed its role
--   period   the longest period, and therefore the longest lease, of recent clients
--   expires  no lease ends later than this, in ms
--   noticed  when a script noticed the last change of replid, in us
--   start    when the last recovery started, or will start at the latest, in us
--   wait     how long it lasts, in ms; 0 once it is over
--   cause    RECOVERY_NO_MARKER or RECOVERY_DATA_LOSS

local NO_EPOCH = '-1'
-- A primary that is cut off keeps serving until it notices. That takes up to half of the default
-- cluster-node-timeout, and 1.5 s: see has_contact. This time and the margin together cover it.
local CONTACT_LOSS_US = 8000000
local NOT_STARTED = 2 ^ 53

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

-- Returns the marker's process field, and for how many ms this server has provably kept its data.
local function read_history(never_promoted, in_cluster)
  local function text_of(reply) return type(reply) == 'string' and reply or '' end
  local server = text_of(redis.pcall('INFO', 'server'))
  local cluster = in_cluster and text_of(redis.pcall('CLUSTER', 'INFO')) or ''
  local stats = text_of(redis.pcall('INFO', 'commandstats'))
  local role_changes = tonumber(string.match(cluster, 'auth%-req_sent:(%d+)')) or 0
  for _, command in ipairs({'replicaof', 'slaveof', 'failover', 'cluster|failover'}) do
    role_changes = role_changes + (string.match(stats, '_' .. command .. ':calls=(%d+)') or 0)
  end
  local run_id, uptime_s = string.match(server, 'run_id:(%w+).-uptime_in_seconds:(%d+)')
  if not run_id or stats == '' or (in_cluster and cluster == '') then return '', 0 end

  -- A server that was a replica has replaced its data with that of another primary. Outside a
  -- cluster, one change of role is the promotion itself, and the age from the sentinels counts only
  -- from then. A cluster reports no such age, so there any change of role counts as a loss.
  local kept_role = role_changes <= 1
  if in_cluster then
    -- A restart resets the statistics, so they do not show a promotion before it. The configuration
    -- epoch does: a new cluster numbers its primaries from 1, and a promotion takes a higher
    -- number. Joining and resharding also raise the epoch. Redis 7 counts those commands, which
    -- clears the node.
    local size, epoch = string.match(cluster, 'cluster_size:(%d+).-cluster_my_epoch:(%d+)')
    local got_slots = string.find(stats, '|addslots') or string.find(stats, '|setslot')
    kept_role = role_changes == 0 and never_promoted and (epoch - size <= 0 or got_slots)
  end
  local kept_data = kept_role and not string.find(stats, '_flush%l+:calls=[1-9]') and
                    not string.find(stats, '_swapdb:calls=[1-9]')
  return run_id .. ' ' .. role_changes, kept_data and math.max(uptime_s - 1, 0) * 1000 or 0
end

-- After a promotion, a majority that has not heard of it can keep the old primary, or elect another
-- one. That primary then grants locks until it notices that it is cut off. So the recovery starts
-- only once a majority has replied to this node. Returns that start, in us.
-- model: failover/announce
local function find_cluster_start(noticed_us, margin_us, now_us)
  local nodes = redis.pcall('CLUSTER', 'NODES')
  -- CLUSTER NODES shows only when this node last heard from the old primary. If this node was
  -- itself cut off for long, the old primary may have reached the others until now.
  local last_contact_us = now_us > noticed_us + CONTACT_LOSS_US and now_us or 0
  local n_primaries, n_informed, own_vote = 1, 0, 1
  local other_primary = ' (master%S*) %- %d+ (%d+) %d+ %a+( ?)' -- see has_contact
  for flags, pong_ms, slots in string.gmatch(nodes.err and '' or nodes, other_primary) do
    local is_informed = pong_ms * 1000 > noticed_us
    if slots ~= '' then
      n_primaries, n_informed = n_primaries + 1, n_informed + (is_informed and 1 or 0)
    elseif not is_informed then
      -- A silent primary without slots may be this shard's old primary. It counts the shard toward
      -- its own majority, so this node must not count the shard too.
      local has_failed = string.find(flags .. ',', ',fail,')
      last_contact_us = math.max(last_contact_us, has_failed and pong_ms * 1000 or now_us)
      own_vote = 0
    end
  end
  if 2 * n_informed + own_vote < n_primaries and n_primaries > 1 then return NOT_STARTED end
  return math.max(last_contact_us + CONTACT_LOSS_US, noticed_us, now_us - margin_us)
end

-- Starts a recovery in the table of the marker's fields, unless nothing can have been lost.
-- model: recovery/detect, failover/detect
local function start_recovery(state, client, info, now_us)
  local never_promoted = string.find(info, 'second_repl_offset:-1', 1, true)
  local process, intact_ms = read_history(never_promoted, client.in_cluster)
  -- Redis also changes the replication ID when it creates its backlog, for the first replica or for
  -- a backup with redis-cli --rdb. The same process in the same role has then lost nothing.
  local is_same_data = never_promoted and process ~= '' and process == state.process
  state.process = process
  if is_same_data and client.epoch == state.epoch then return end

  local elapsed_ms = math.min(intact_ms, client.age_ms)
  local longest_lease_ms = math.min(state.period, state.expires - now_us / 1000 + elapsed_ms)
  state.noticed = now_us
  state.start = math.max(now_us - elapsed_ms * 1000, state.wait > 0 and state.start or 0)
  if client.in_cluster and elapsed_ms == 0 then state.start = NOT_STARTED end
  state.wait = math.max(state.wait, math.ceil(longest_lease_ms) + client.margin_ms, 1)
  state.cause = state.replid and RECOVERY_DATA_LOSS or RECOVERY_NO_MARKER
end

-- The uncommon part of check_recovery, with the same results.
local function update_marker(marker, client, info, now_us)
  local fields = redis.call('HMGET', marker, 'replid', 'epoch', 'process', 'period', 'expires',
                            'start', 'wait', 'cause', 'noticed')
  local state = {replid = fields[1], epoch = fields[2] or NO_EPOCH, process = fields[3] or '',
                 period = tonumber(fields[4]) or 0, expires = tonumber(fields[5]) or 0,
                 start = tonumber(fields[6]) or 0, wait = tonumber(fields[7]) or 0,
                 cause = tonumber(fields[8]) or RECOVERY_NO_MARKER,
                 noticed = tonumber(fields[9]) or 0}
  if client.epoch == NO_EPOCH then client.epoch = state.epoch end
  local is_changed = client.replid ~= state.replid or client.epoch ~= state.epoch
  if is_changed then start_recovery(state, client, info, now_us) end
  if client.in_cluster and now_us < state.start then
    local start_us = find_cluster_start(state.noticed, client.margin_ms * 1000, now_us)
    if start_us < state.start then is_changed, state.start = true, start_us end
  end
  if state.wait > 0 then state.wait = math.max(state.wait, client.period_ms + client.margin_ms) end
  local end_us = state.start + state.wait * 1000
  if now_us >= end_us then state.wait = 0 end
  if client.period_ms > math.min(state.period, state.expires - now_us / 1000) then
    is_changed, state.period = true, client.period_ms
    state.expires = now_us / 1000 + 2 * client.period_ms
  end

  if is_changed or state.wait ~= tonumber(fields[7]) then
    -- Delete first, so that this works at maxmemory.
    local reply = redis.pcall('HDEL', marker, 'replid')
    if type(reply) == 'number' then
      reply = redis.pcall('HSET', marker, 'replid', client.replid, 'epoch', client.epoch,
                          'process', state.process, 'period', state.period,
                          'expires', string.format(INTEGER, state.expires),
                          'noticed', string.format(INTEGER, state.noticed),
                          'start', string.format(INTEGER, state.start),
                          'wait', state.wait, 'cause', state.cause)
    end
    if type(reply) == 'table' then return {PAWL_ESERVER, now_us, reply.err} end
  end
  if client.in_cluster then leave_marker_slot() end
  if state.wait == 0 then return nil end
  local reply = {PAWL_ENOTREADY, now_us, math.ceil((end_us - now_us) / 1000), state.cause}
  if state.start == NOT_STARTED then
    reply = {PAWL_ESERVER, now_us, 'TRYAGAIN Waiting for a majority of primaries; see pawl doctor'}
    end_us = now_us + state.wait * 1000
  end
  return reply, state.start, end_us, state.start + client.margin_ms * 1000, marker
end

-- Returns nil if the server may grant locks. Otherwise returns the script's reply: either
-- {PAWL_ESERVER, now_us, message} or {PAWL_ENOTREADY, now_us, remaining ms, cause}. During a
-- recovery it is followed by its start, its earliest end and the end of its margin, all in us, and
-- by the name of the marker.
local function check_recovery(marker, settings, now_us)
  local period_ms, margin_ms, epoch, age_ms, location =
    string.match(settings, '^(%d+) (%d+) (%S+) (%d+) ?(.*)')
  local info = redis.pcall('INFO', 'replication')
  if info.err then return {PAWL_ESERVER, now_us, 'NOPERM recovery_period needs INFO'} end
  local offset = string.find(info, 'master_replid:', 1, true)
  if not offset then
    return {PAWL_ESERVER, now_us, 'ERR recovery_period needs master_replid in INFO replication'}
  end
  -- A replica accepts writes if replica-read-only is off.
  if string.find(info, 'role:slave', 1, true) then
    return {PAWL_ESERVER, now_us, 'READONLY The server is a replica.'}
  end
  local replid = string.match(info, ':(%w*)', offset)
  if location ~= '' then
    --@import find_marker
    marker = find_marker(location, replid)
    if not marker then return {PAWL_ESERVER, now_us, 'TRYAGAIN All hash slots are migrating.'} end
  end

  local fields = redis.pcall('HMGET', marker, 'replid', 'epoch', 'wait', 'period', 'expires')
  if fields.err then return {PAWL_ESERVER, now_us, fields.err} end
  period_ms = period_ms + 0
  if fields[1] == replid and (epoch == NO_EPOCH or epoch == fields[2]) and fields[3] == '0' and
     period_ms <= fields[4] + 0 and period_ms <= (fields[5] or 0) - now_us / 1000 then
    if location ~= '' then leave_marker_slot() end
    return nil
  end
  --@import update_marker
  local client = {replid = replid, period_ms = period_ms, margin_ms = margin_ms + 0, epoch = epoch,
                  age_ms = age_ms + 0, in_cluster = location ~= ''}
  return update_marker(marker, client, info, now_us)
end
