-- Decides whether a failover was a switchover: a planned one that lost no write. The new primary
-- can then skip the rest of its recovery period. These functions run no Redis commands.
-- marker.lua describes the table marker, and recovery.lua the table client.
--
-- Redis accepts a partial resynchronization only from a server that has no write which the new
-- primary lacks. So if the old primary has become a replica in that way, no lock was lost, and the
-- old primary grants no more. It is called the witness, because its INFO output is the proof.

-- After a failover, locks expire by the new primary's clock, so leases end early if that clock is
-- ahead of the old primary's. If it is ahead by more than this, the recovery period is not skipped.
local MAX_CLOCK_LEAD_US = MAX_CLOCK_SKEW_MS * 1000

-- Returns whether INFO commandstats covers the whole life of the process. After CONFIG RESETSTAT,
-- it can no longer prove that there was no forced failover or key migration.
local function has_all_statistics(commandstats)
  return string.find(commandstats, 'cmdstat_') ~= nil and
         count_calls(commandstats, 'config|resetstat') == 0
end

-- Returns whether every CLUSTER FAILOVER on this node ran without FORCE or TAKEOVER. Those options
-- bypass the old primary, so another replica may have been the primary in between. Only the plain
-- command sends an mfstart message, so the numbers of calls and messages must be equal. Returns
-- false on Redis 6, which does not count the calls.
local function used_only_plain_failovers(commandstats, cluster_info)
  local n_calls, n_failed =
    string.match(commandstats, 'cmdstat_cluster|failover:calls=(%d+)[^\n]-failed_calls=(%d+)')
  return n_calls ~= nil and has_all_statistics(commandstats) and
         n_calls - n_failed == tonumber(string.match(cluster_info, 'mfstart_sent:(%d+)'))
end

-- Returns whether no third node can have been elected for this shard between the old primary, which
-- wrote marker, and this node. This node would lack such a primary's locks if it never connected to
-- it. The elections would leave two traces: a node was marked as failed, and some epoch since
-- marker.epoch belongs to no current shard.
local function follows_no_other_election(marker, texts)
  -- CLUSTER INFO lists the counts of FAIL messages only once this node has sent or received one.
  if not string.find(texts.cluster, 'messages_fail_') then return true end
  local own_epoch, is_of_other_shard = parse_field(texts.cluster, 'cluster_my_epoch') + 0, {}
  for _, peer in ipairs(parse_peers(texts.nodes)) do
    if peer.has_slots then is_of_other_shard[peer.epoch] = true end
  end
  -- Count down from this node's epoch. Each epoch above marker.epoch must belong to another shard.
  local epoch = own_epoch - 1
  while is_of_other_shard[epoch] and epoch > marker.epoch + 0 do epoch = epoch - 1 end
  return epoch == marker.epoch + 0
end

-- Returns whether this server took over directly from the primary that wrote marker. A third
-- primary in between could have granted locks that neither of the two knows. texts is from
-- read_history, and has the field cluster only in a cluster.
-- model: switchover/successor
local function follows_witness_directly(marker, client, texts)
  if texts.cluster then
    return used_only_plain_failovers(texts.commandstats, texts.cluster) and
           follows_no_other_election(marker, texts)
  end
  -- On Sentinel, each failover raises the epoch, so a step of 1 leaves no room for a third primary.
  -- A standalone server has no epoch, and therefore no proof.
  return marker.epoch ~= NO_EPOCH and client.epoch - marker.epoch == 1
end

-- Returns "<run id> <replication ID>" of the old primary (the witness), if that server may be able
-- to prove that the failover lost no lock. Returns '' if the whole recovery period is needed. Call
-- it while marker still has the old primary's values. texts is from read_history.
local function find_witness(marker, client, texts)
  local run_id = string.match(marker.process, '^%w+')
  -- If the old primary was itself still recovering, clients may hold leases that it did not know.
  -- Having all its data then proves nothing.
  -- model: switchover/unfinished
  if marker.wait > 0 then return '' end
  -- A primary that restarts from a file saved while it was a replica looks newly promoted, but has
  -- lost the locks that it granted since. Unlike a promoted process, it has never received any
  -- replication data.
  if parse_field(texts.stats, 'total_net_repl_input_bytes') == '0' then return '' end
  -- If this node was flushed, resharding may since have brought back a copy of the old primary's
  -- marker. A proof that the failover lost nothing would then end the recovery, although the flush
  -- has lost locks. With counts of 0, the call tests for any flush and any import since this
  -- process started.
  -- model: marker/witness
  if may_have_missed_flush({flushes = 0, imports = 0, slot_flushes = 0}, texts.commandstats) then
    return ''
  end
  -- The marker identifies the last primary only if it has this server's previous replication ID.
  if not run_id or marker.replid ~= parse_field(texts.replication, 'master_replid2') then return '' end
  return follows_witness_directly(marker, client, texts) and run_id .. ' ' .. marker.replid or ''
end

-- Returns whether the old primary, whose INFO output is info, provably had no slot half migrated at
-- the failover. Replicas do not learn that a slot is migrating, so the new primary would treat a
-- lock that has already moved to another node as free.
--
-- The old primary forgets its migrations when it becomes a replica. So if it has ever run MIGRATE,
-- the Kubernetes preStop hook must have recorded its slots after the last call. cluster.migrations
-- is that record: "<run id> <calls of MIGRATE> <slots as in CLUSTER NODES>". cluster.nodes is the
-- new primary's CLUSTER NODES.
-- model: migration/proof
local function has_finished_migrations(info, cluster)
  local n_calls = count_calls(info, 'migrate')
  if n_calls == 0 then return true end
  -- Extract this node's slots. CLUSTER NODES shows a migrating slot in brackets, which this pattern
  -- excludes, so a slot list that was recorded during a migration never equals the result.
  local slots = string.match(cluster.nodes, ' myself,[^\n]- connected ([%d %-]+)\n')
  return slots ~= nil and
         cluster.migrations == parse_field(info, 'run_id') .. ' ' .. n_calls .. ' ' .. slots
end

-- Returns whether info, a reply to INFO ALL, comes from the old primary (marker.witness) and proves
-- that all its writes have reached this server. cluster is false on Sentinel.
-- model: switchover/proof
local function proves_switchover(info, marker, cluster, now_us)
  local run_id, old_replid = string.match(marker.witness, '(%w+) (%w+)')
  -- The old primary must still be the same process. After a restart from a file it may lack its
  -- last writes, so a partial resynchronization would succeed although those writes are lost.
  if parse_field(info, 'run_id') ~= run_id then return false end
  -- Until the old primary has taken over the new primary's replication ID, it may still grant
  -- locks.
  if parse_field(info, 'master_replid') ~= marker.replid then return false end
  -- The old primary keeps its former ID as master_replid2 only after a partial resynchronization. A
  -- full one may have discarded writes that the new primary never received.
  if parse_field(info, 'master_replid2') ~= old_replid then return false end
  if cluster and not (has_all_statistics(info) and has_finished_migrations(info, cluster)) then
    return false
  end
  return now_us - (parse_field(info, 'server_time_usec') or 0) <= MAX_CLOCK_LEAD_US
end

-- Returns whether a reclaim, which replaces stale_holders, discards nothing: no other holder, no
-- hold id, and no part of a lease. Whatever it discards may still be in use, and is then protected
-- only by the recovery period, which must therefore not end early. own_holder is the caller's
-- stored holder, or nil. holds and expires_ms are what the reclaim restores.
--
-- In a reclaim (reclaim.lua), a client restores its lock during a recovery. stale_holders are the
-- stored holders that it removes as outdated. holds has the format of holder.holds (holder.lua).
-- model: switchover/reclaim
local function is_lossless_reclaim(stale_holders, own_holder, holds, expires_ms)
  for _, holder in ipairs(stale_holders) do
    if holder ~= own_holder or holder.expires_ms > expires_ms then return false end
    for id in string.gmatch(holder.holds, '(%x+):%S+ ') do
      if not string.find(holds, id, 1, true) then return false end
    end
  end
  return true
end
