-- After a failover, the new primary grants no locks for a recovery period, in case it has lost
-- some. This script runs on the new primary, and ends that wait if the old primary's INFO output
-- proves that all its writes were replicated. The script never starts a recovery period.
--
-- key is the recovery marker. In a cluster there is no key, and location says where to find the
-- marker (see lib/marker.lua). witness_info is the old primary's reply to INFO ALL, or '' if the
-- client has not found that server yet.
--
-- Replies:
--   SWITCHOVER_PROVEN       the recovery has ended, with this proof or an earlier one
--   SWITCHOVER_IMPOSSIBLE   the recovery has ended in another way, or nothing can end it early
--   a string                the run id of the old primary, while the proof is missing
local key, location, witness_info = KEYS[1], ARGV[1], ARGV[2]

--@import server_time, parse_primary_replid, load_marker, save_marker, proves_switchover
local now_us = server_time()
local replication = redis.call('INFO', 'replication')
local replid = parse_primary_replid(replication)
if not replid then return SWITCHOVER_IMPOSSIBLE end
local marker, copies = load_marker(key, location, replication)
if not marker or marker.replid ~= replid or marker.witness == '' then
  return SWITCHOVER_IMPOSSIBLE
end
-- A wait of 0 means that the recovery is over. A start of 0 shows that this script has ended it.
if marker.wait == 0 then return marker.start == 0 and SWITCHOVER_PROVEN or SWITCHOVER_IMPOSSIBLE end
if now_us >= marker.start + marker.wait * 1000 then return SWITCHOVER_IMPOSSIBLE end

-- cluster is false outside a cluster. has_finished_migrations explains its fields.
local cluster = location ~= '' and {nodes = redis.call('CLUSTER', 'NODES')}
for _, copy in ipairs(cluster and copies or {}) do
  cluster.migrations = cluster.migrations or redis.call('HGET', copy.key, 'migrations')
end
if not proves_switchover(witness_info, marker, cluster, now_us) then
  return string.match(marker.witness, '^%w+')
end
-- model: switchover/end
local err = save_marker(marker, copies, {start = 0, wait = 0}, now_us)
return err and redis.error_reply(err) or SWITCHOVER_PROVEN
