-- The rules of the switchover proof, as pure functions in the manner of recovery_rules.lua.
--
-- Redis accepts a partial resynchronization only from a server that has no write which the new
-- primary lacks. So if the old primary has become a replica in that way, the failover lost no lock,
-- and the old primary grants no more. The recovery is then needless. The old primary is the witness.

-- Expiry times now count on the new primary's clock. If that is ahead, leases end early.
local MAX_CLOCK_LEAD_US = 1000000

local function parse_field(info, name)
  return string.match(info, '\n' .. name .. ':(%w+)')
end

-- CONFIG RESETSTAT erases the evidence of the commands that these rules look for.
local function has_all_statistics(commandstats)
  return string.find(commandstats, 'cmdstat_') ~= nil and
         count_calls(commandstats, 'config|resetstat') == 0
end

-- CLUSTER FAILOVER FORCE and TAKEOVER do not ask the old primary, and TAKEOVER asks no majority
-- either. Another replica may have been the primary meanwhile. Only the plain command sends an
-- mfstart message, so each call must have sent one. Redis 6 does not count the calls.
local function used_only_plain_failovers(commandstats, cluster)
  local n_calls, n_failed =
    string.match(commandstats, 'cmdstat_cluster|failover:calls=(%d+)[^\n]-failed_calls=(%d+)')
  return n_calls ~= nil and has_all_statistics(commandstats) and
         n_calls - n_failed == tonumber(string.match(cluster, 'mfstart_sent:(%d+)'))
end

-- A node that once ran the plain command can later be elected in place of a third primary that it
-- has never reached. But such an election needs a node that is marked as failed, and the third
-- primary has used up an epoch that no other shard has.
local function follows_no_other_election(marker, texts)
  if not string.find(texts.cluster, 'messages_fail_') then return true end
  local own_epoch, is_of_other_shard = parse_field(texts.cluster, 'cluster_my_epoch') + 0, {}
  for _, peer in ipairs(parse_peers(texts.nodes)) do
    if peer.has_slots then is_of_other_shard[peer.epoch] = true end
  end
  local epoch = own_epoch - 1
  while is_of_other_shard[epoch] and epoch > marker.epoch + 0 do epoch = epoch - 1 end
  return epoch == marker.epoch + 0
end

-- A third primary in between may have granted locks of which neither server knows.
-- model: switchover/successor
local function follows_witness_directly(marker, client, texts)
  if texts.cluster then
    return used_only_plain_failovers(texts.commandstats, texts.cluster) and
           follows_no_other_election(marker, texts)
  end
  return marker.epoch ~= NO_EPOCH and client.epoch - marker.epoch == 1
end

-- Returns the witness for the recovery that is about to start, or '' if there can be none. The
-- marker is still that of the old primary. texts is from read_history.
local function find_witness(marker, client, texts)
  local run_id = string.match(marker.process, '^%w+')
  -- The old primary's own recovery protects leases that it never knew. model: switchover/unfinished
  if marker.wait > 0 then return '' end
  -- A primary that restarts from a file of its time as a replica looks as if it had just been
  -- promoted, but has lost its own grants. That process has never been a replica.
  if parse_field(texts.stats, 'total_net_repl_input_bytes') == '0' then return '' end
  -- Resharding can bring back a copy of the old primary's marker after a flush. The witness would
  -- then end a recovery that protects the flushed locks. model: marker/witness
  if may_have_missed_flush({flushes = 0, imports = 0}, texts.commandstats) then return '' end
  -- A marker from an earlier replication history does not name the last primary.
  if not run_id or marker.replid ~= parse_field(texts.replication, 'master_replid2') then return '' end
  return follows_witness_directly(marker, client, texts) and run_id .. ' ' .. marker.replid or ''
end

-- Replicas do not learn that a slot is migrating. The new primary would take a lock that has moved
-- to another node for a free one. The witness forgets its migrations when it becomes a replica. So
-- if it has moved keys, the preStop hook must have recorded its slots after the last move.
-- cluster.migrations is that record, "<run id> <calls of MIGRATE> <slots as in CLUSTER NODES>", and
-- cluster.nodes is from the new primary. model: migration/proof
local function has_finished_migrations(info, cluster)
  local n_calls = count_calls(info, 'migrate')
  if n_calls == 0 then return true end
  -- A migrating slot is listed in brackets, so a record with one never matches.
  local slots = string.match(cluster.nodes, ' myself,[^\n]- connected ([%d %-]+)\n')
  return slots ~= nil and
         cluster.migrations == parse_field(info, 'run_id') .. ' ' .. n_calls .. ' ' .. slots
end

-- Tests whether info, a server's reply to INFO ALL, is that of the marker's witness, and shows that
-- all its writes were replicated. cluster is false on Sentinel. model: switchover/proof
local function proves_switchover(info, marker, cluster, now_us)
  local run_id, old_replid = string.match(marker.witness, '(%w+) (%w+)')
  -- A process that has restarted from a file may lack its last writes, and then resynchronizes
  -- partially although they are lost.
  if parse_field(info, 'run_id') ~= run_id then return false end
  -- Until it has the new primary's replication ID, it may still grant locks.
  if parse_field(info, 'master_replid') ~= marker.replid then return false end
  -- A full resynchronization discards its last writes, and clears the previous replication ID.
  if parse_field(info, 'master_replid2') ~= old_replid then return false end
  if cluster and not (has_all_statistics(info) and has_finished_migrations(info, cluster)) then
    return false
  end
  return now_us - (parse_field(info, 'server_time_usec') or 0) <= MAX_CLOCK_LEAD_US
end

-- A reclaim replaces the stale holders, and relies on the recovery to protect their live holds.
-- Tests whether it would discard nothing: no other holder, no hold, and none of the lease.
-- model: switchover/reclaim
local function is_lossless_reclaim(stale, own, holds, expires_ms)
  for _, holder in ipairs(stale) do
    if holder ~= own or holder.expires_ms > expires_ms then return false end
    for id in string.gmatch(holder.holds, '(%x+):%d:') do
      if not string.find(holds, id, 1, true) then return false end
    end
  end
  return true
end
