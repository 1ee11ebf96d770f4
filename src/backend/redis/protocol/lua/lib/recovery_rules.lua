-- The rules of the recovery period: pure functions from the text of INFO and CLUSTER NODES to a
-- decision. recovery.lua runs the commands, and describes the table client; see also marker.lua.
-- A rule's comment starts with the failure that it prevents. The text of a refused command is ''.
-- tests/backends/redis/scripts/test_recovery_rules.py runs the rules on the output of real servers.

local NO_EPOCH = '-1'
local NOT_STARTED = 2 ^ 53
-- A primary that is cut off keeps serving until it notices. That takes up to half of the default
-- cluster-node-timeout, and 1.5 s: see has_contact. This time and the margin together cover it.
local CONTACT_LOSS_US = 8000000
-- A successful check of the contact is valid for this long.
local CONTACT_CHECK_US = 500000
-- See is_silent.
local MAX_PING_AGE_US = 1000000
local MAX_PONG_AGE_US = 3000000
-- See has_kept_running. The pings that wait during a pause bring news of other peers, from up to
-- half of cluster-node-timeout after its start. If that timeout is at least 4 s, such news is too
-- old by the time that the margin of a new primary ends.
local PAUSE_US = 4000000
local BUFFERED_PONG_US = 100000
local ENOUGH_PONGS = 3

-- ---- Parsing ----

-- Returns the replication ID of a primary from INFO replication, or nil and an error.
local function parse_primary_replid(replication)
  local offset = string.find(replication, 'master_replid:', 1, true)
  if not offset then return nil, 'ERR recovery_period needs master_replid in INFO replication' end
  -- A replica accepts writes if replica-read-only is off, and would grant its primary's locks.
  if string.find(replication, 'role:slave', 1, true) then
    return nil, 'READONLY The server is a replica.'
  end
  return string.match(replication, ':(%w*)', offset)
end

local function count_calls(commandstats, command)
  return tonumber(string.match(commandstats, 'cmdstat_' .. command .. ':calls=(%d+)')) or 0
end

local function count_flushes(commandstats)
  return count_calls(commandstats, 'flushall') + count_calls(commandstats, 'flushdb') +
         count_calls(commandstats, 'swapdb')
end

-- Counts the commands that move keys between shards: one key at a time, or atomically.
local function count_imports(commandstats)
  return count_calls(commandstats, 'restore%-asking') + count_calls(commandstats, 'cluster|syncslots')
end

-- Returns what a server process has done since it started, or nil if it does not report that.
-- texts has the INFO sections replication, server and commandstats, and in a cluster also cluster,
-- from CLUSTER INFO.
local function parse_history(texts)
  local stats, cluster = texts.commandstats, texts.cluster
  local run_id, uptime_s = string.match(texts.server, 'run_id:(%w+).-uptime_in_seconds:(%d+)')
  if not run_id or stats == '' or cluster == '' then return nil end

  -- An election runs no command, but the candidate requests votes.
  local role_changes = tonumber(string.match(cluster or '', 'auth%-req_sent:(%d+)')) or 0
  for _, command in ipairs({'replicaof', 'slaveof', 'failover', 'cluster|failover'}) do
    role_changes = role_changes + count_calls(stats, command)
  end
  local n_shards, epoch = string.match(cluster or '', 'cluster_size:(%d+).-cluster_my_epoch:(%d+)')
  return {
    process = run_id .. ' ' .. role_changes,
    uptime_ms = math.max(uptime_s - 1, 0) * 1000, -- Redis may have rounded it up
    role_changes = role_changes,
    was_promoted = not string.find(texts.replication, 'second_repl_offset:-1', 1, true),
    commandstats = stats,
    was_erased = count_flushes(stats) > 0,
    in_cluster = cluster ~= nil,
    has_raised_epoch = epoch ~= nil and epoch - n_shards > 0,
    got_slots = (string.find(stats, '|addslots') or string.find(stats, '|setslot') or
                 string.find(stats, '|syncslots')) ~= nil,
  }
end

-- Returns the epoch of the latest election that a node knows of, from CLUSTER INFO.
local function parse_current_epoch(cluster)
  return string.match(cluster, 'cluster_current_epoch:(%d+)') or NO_EPOCH
end

-- Returns the other nodes of CLUSTER NODES. ping_us is 0 unless a ping is unanswered.
local function parse_peers(nodes)
  local peers = {}
  -- A line is "id address flags primary ping-sent pong-received epoch link slots". A slot that is
  -- being imported is listed in brackets.
  local line = '%x+ %S+ (%S+) %S+ (%d+) (%d+) (%d+) (%a+) ?(%d?)[^\n]*'
  for flags, ping_ms, pong_ms, epoch, link, first_slot in string.gmatch(nodes, line) do
    if not string.find(flags, 'myself') then
      table.insert(peers, {is_primary = string.find(flags, 'master') ~= nil,
                           has_slots = first_slot ~= '', epoch = epoch + 0,
                           has_address = not string.find(flags, 'noaddr'),
                           is_connected = link == 'connected',
                           has_failed = string.find(flags .. ',', ',fail,') ~= nil,
                           ping_us = ping_ms * 1000, pong_us = pong_ms * 1000})
    end
  end
  return peers
end

-- ---- Whether a cluster's primary may have been replaced ----

-- Neither age is enough alone: a restart of this node resets the age of the pongs, and after a
-- pause it sends its pings late. A node without an address is never pinged.
local function is_silent(peer, now_us)
  if peer.ping_us == 0 then return not peer.has_address end
  return now_us - peer.ping_us > MAX_PING_AGE_US or now_us - peer.pong_us > MAX_PONG_AGE_US
end

-- Whether this node has lately left a peer without a ping for longer than a running node would.
local function is_neglected(peer, now_us)
  local ping_us = peer.ping_us > 0 and peer.ping_us or now_us
  -- A peer that refuses connections, as after a crash, is pinged only after half of the timeout.
  local usual_us = peer.is_connected and PAUSE_US or CONTACT_LOSS_US
  return peer.has_address and ping_us - peer.pong_us > usual_us and now_us - ping_us < PAUSE_US
end

-- Pongs that wait in the sockets during a pause all get the time at which the node resumes. Only an
-- earlier pong shows when it last had contact. The marker remembers that pong, because a running
-- node that pings all its peers at once also has pongs of only one time.
local function record_pongs(marker, peers)
  local times_us, newest_us = {marker.pong}, 0
  for _, peer in ipairs(peers) do
    table.insert(times_us, peer.pong_us)
    newest_us = math.max(newest_us, peer.pong_us)
  end
  for _, pong_us in ipairs(times_us) do
    if newest_us - pong_us >= BUFFERED_PONG_US then
      marker.earlier_pong = math.max(marker.earlier_pong, pong_us)
    end
  end
  marker.pong = newest_us
end

-- A primary can be paused until it is replaced. When it resumes, it has no unanswered pings yet, so
-- no peer looks silent. But a running node pings another peer every second, and has recent pongs.
-- model: failover/pause
local function has_kept_running(peers, marker, now_us)
  -- Without a recent check, the node was either idle or paused. After a pause it first reads the
  -- pongs that have waited in its sockets, and stamps them with the current time. So the newest
  -- pongs do not count, and the others must outnumber the peers that it has failed to ping.
  local is_suspect = now_us - marker.contact > PAUSE_US
  local n_recent, n_neglected, has_replicas = 0, 0, false
  for _, peer in ipairs(peers) do
    has_replicas = has_replicas or not (peer.is_primary or peer.has_failed)
    local age_us = now_us - peer.pong_us
    if age_us < PAUSE_US then
      if not is_suspect or age_us > BUFFERED_PONG_US then n_recent = n_recent + 1 end
    elseif is_suspect and is_neglected(peer, now_us) then
      n_neglected = n_neglected + 1
    end
  end
  -- If it is also cut off, the pongs that have waited grow older, but all have the same time. They
  -- prove nothing, also after a check that has passed because of an earlier pong. A running node
  -- with few peers can look the same, so it stops only if a replica could have replaced it.
  local is_one_batch = now_us - marker.earlier_pong >= PAUSE_US
  if is_one_batch and has_replicas then return false end
  -- A large cluster always has many peers whose turn has not come yet.
  return n_recent > n_neglected or n_recent >= ENOUGH_PONGS
end

-- TAKEOVER can replace the only primary while it is paused. But that primary must keep working when
-- its replicas fail, so it needs pongs only after it has failed to ping one that it can reach.
local function may_have_paused(peers, now_us)
  for _, peer in ipairs(peers) do
    if peer.is_connected and is_neglected(peer, now_us) then return true end
  end
  return false
end

-- A primary that is cut off would grant locks that its successor never sees. An election needs a
-- majority that has not heard from this primary for cluster-node-timeout. The primary pings each
-- peer within half of that, so it notices first. Call record_pongs first. model: failover/contact
local function has_contact(peers, marker, now_us)
  local n_primaries, n_silent = 1, 0
  for _, peer in ipairs(peers) do
    if peer.has_slots then
      n_primaries, n_silent = n_primaries + 1, n_silent + (is_silent(peer, now_us) and 1 or 0)
    end
  end
  if n_primaries == 1 and not may_have_paused(peers, now_us) then return true end
  return 2 * n_silent < n_primaries and has_kept_running(peers, marker, now_us)
end

-- ---- Which copy of a cluster node's marker counts ----

-- Resharding brings a node the copies of other nodes, and its own outdated ones. Returns its own
-- newest copy, or else that of the primary before it, or else the newest of any. Then returns
-- whether the copy is its own. model: marker/choose
local function choose_copy(copies, replication)
  local replid = parse_primary_replid(replication)
  local ranks = {[string.match(replication, 'master_replid2:(%w+)') or ''] = 1, [replid] = 2}
  local chosen = copies[1]
  for _, copy in ipairs(copies) do
    local lead = (ranks[copy.replid] or 0) - (ranks[chosen.replid] or 0)
    if lead > 0 or (lead == 0 and copy.saved > chosen.saved) then chosen = copy end
  end
  return chosen, chosen.replid == replid
end

-- A flush keeps the replication ID, and shows only by the missing marker. A copy that was on
-- another node at that time, and has come back, would hide it. Without an import since, the copy has
-- stayed, and the flush was of another database. model: marker/flush
local function may_have_missed_flush(marker, commandstats)
  return count_flushes(commandstats) > marker.flushes and count_imports(commandstats) > marker.imports
end

-- ---- Whether a recovery is needed, and for how long ----

-- A server that was a replica has replaced its data with that of another primary.
local function has_kept_role(history)
  -- Outside a cluster, one change of role is the promotion itself, and the age from the sentinels
  -- counts only from then. A cluster reports no such age, so there any change counts as a loss.
  if not history.in_cluster then return history.role_changes <= 1 end
  if history.role_changes > 0 or history.was_promoted then return false end
  -- A restart resets the statistics, so they do not show a promotion before it. The configuration
  -- epoch does: a new cluster numbers its primaries from 1, and a promotion takes a higher number.
  -- Joining and resharding also raise the epoch. Redis 7 counts those commands, which clears the
  -- node.
  return not history.has_raised_epoch or history.got_slots
end

-- A server that has run for hours would stop for a whole period when it gets its first marker.
-- Returns for how many ms it has provably kept its data. That time counts toward the recovery.
local function intact_ms(history)
  return history and has_kept_role(history) and not history.was_erased and history.uptime_ms or 0
end

-- Redis also changes the replication ID when it creates its backlog, for the first replica or for a
-- backup with redis-cli --rdb. The same process in the same role has then lost nothing.
local function has_same_data(marker, history)
  return history ~= nil and not history.was_promoted and history.process == marker.process and
         not may_have_missed_flush(marker, history.commandstats)
end

-- The replication ID or the epoch has changed, so the server may have lost locks that are still
-- held. Starts a recovery in marker, unless nothing can have been lost.
-- model: recovery/detect, failover/detect
local function start_recovery(marker, client, history, now_us)
  local is_intact = has_same_data(marker, history) and client.epoch == marker.epoch
  marker.process = history and history.process or ''
  if is_intact then return end

  local elapsed_ms = math.min(intact_ms(history), client.age_ms)
  local longest_lease_ms = math.min(marker.period, marker.expires - now_us / 1000 + elapsed_ms)
  marker.noticed = now_us
  -- An unfinished recovery still protects older leases, so a new one never ends it earlier.
  marker.start = math.max(now_us - elapsed_ms * 1000, marker.wait > 0 and marker.start or 0)
  if client.in_cluster and elapsed_ms == 0 then marker.start = NOT_STARTED end
  marker.wait = math.max(marker.wait, math.ceil(longest_lease_ms) + client.margin_ms, 1)
  marker.cause = marker.replid and RECOVERY_DATA_LOSS or RECOVERY_NO_MARKER
end

-- After a promotion, a majority that has not heard of it can keep the old primary, or elect another
-- one. That primary then grants locks until it notices that it is cut off. So the recovery starts
-- only once a majority has replied to this node. Returns that start in us, or NOT_STARTED.
-- model: failover/announce
local function find_cluster_start(peers, noticed_us, margin_us, now_us)
  -- CLUSTER NODES shows only when this node last heard from the old primary. If this node was
  -- itself cut off for long, the old primary may have reached the others until now.
  local last_contact_us = now_us > noticed_us + CONTACT_LOSS_US and now_us or 0
  local n_primaries, n_informed, own_vote = 1, 0, 1
  for _, peer in ipairs(peers) do
    local is_informed = peer.pong_us > noticed_us
    if peer.has_slots then
      n_primaries, n_informed = n_primaries + 1, n_informed + (is_informed and 1 or 0)
    elseif peer.is_primary and not is_informed then
      -- A silent primary without slots may be this shard's old primary. It counts the shard toward
      -- its own majority, so this node must not count the shard too.
      last_contact_us = math.max(last_contact_us, peer.has_failed and peer.pong_us or now_us)
      own_vote = 0
    end
  end
  if 2 * n_informed + own_vote < n_primaries and n_primaries > 1 then return NOT_STARTED end
  return math.max(last_contact_us + CONTACT_LOSS_US, noticed_us, now_us - margin_us)
end

-- A lost marker does not say how long the lost leases were. So a recovery lasts at least the period
-- of every client that meets it. Ends it in marker once that time has passed.
local function advance_recovery(marker, client, now_us)
  if marker.wait == 0 then return end
  marker.wait = math.max(marker.wait, client.period_ms + client.margin_ms)
  if now_us >= marker.start + marker.wait * 1000 then marker.wait = 0 end
end

-- A client with a short period could end the next recovery while another client's lease still runs.
-- So the marker records the longest period in use.
local function record_period(marker, client, now_us)
  if client.period_ms > math.min(marker.period, marker.expires - now_us / 1000) then
    marker.period, marker.expires = client.period_ms, now_us / 1000 + 2 * client.period_ms
  end
end
