-- Updates the recovery marker as an acquire would, but touches no lock. Idle clients send this
-- after a failover, so that the recovery period starts then and not at the next acquire.
--
-- uses_locks is false for a client that has never requested a lock, such as the dashboard. Such a
-- client creates no marker, and uses the marker's recovery period instead of its own.
--
-- Replies: {PAWL_OK, now_us} if nothing is left to do, or those of check_recovery
local key, settings, uses_locks = KEYS[1], ARGV[1], ARGV[2] == '1'

--@import server_time, read_info, read_cluster, load_marker, parse_primary_replid
--@import parse_current_epoch, check_recovery
local now_us = server_time()
local replication = read_info('replication')
local replid, err = parse_primary_replid(replication)
if err then return {PAWL_ESERVER, now_us, err} end
local epoch, location = string.match(settings, SETTINGS_EPOCH_AND_LOCATION_PATTERN)
local marker, copies = load_marker(key, location, replication)
-- marker.replid is false if there is no marker.
if not (marker.replid or uses_locks) then return {PAWL_OK, now_us} end

-- location is set only in a cluster, where the epoch comes from the node and not from the client.
if location ~= '' then epoch = parse_current_epoch(read_cluster('INFO')) end
local is_current = marker.replid == replid and marker.epoch == epoch and marker.wait == 0
for _, copy in ipairs(copies) do is_current = is_current and copy.replid == replid end
if is_current then return {PAWL_OK, now_us} end

-- Replace the first number of the settings, the client's period, with that of the marker.
if not uses_locks then settings = string.gsub(settings, '^%d+', marker.period) end
return check_recovery(key, settings, now_us) or {PAWL_OK, now_us}
