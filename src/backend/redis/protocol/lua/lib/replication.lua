-- Decides which replicas must acknowledge a write, and whether a cluster's primary may confirm it.

-- Redis lists an unreachable replica for 60 s, in which every default lease would expire. Outside
-- a cluster, nobody else can tell that it has failed, so give up on it after this time.
local MAX_LAG_S = 15
-- A node with an unanswered ping counts as silent if either its ping or its last pong is this old.
-- Neither is enough alone: a restart of this primary resets the age of the pongs, and after a pause
-- it sends its pings late.
local MAX_PING_AGE_MS = 1000
local MAX_PONG_AGE_MS = 3000

-- An election needs a majority that has not heard from this primary for cluster-node-timeout. The
-- primary pings each node within half of that, so it notices first. model: failover/contact
local function has_contact(nodes)
  local now_ms, n_primaries, n_silent = server_time() / 1000, 0, 0
  -- A line is "id address flags primary ping-sent pong-received epoch link slots".
  for line in string.gmatch(nodes, '[^\n]+') do
    local flags, ping_ms, pong_ms = string.match(line, '^%x+ %S+ (%S+) %S+ (%d+) (%d+) %d+ %a+ %d')
    if flags then n_primaries = n_primaries + 1 end
    if flags and ping_ms ~= '0' and not string.find(flags, 'myself') and
       (now_ms - ping_ms > MAX_PING_AGE_MS or now_ms - pong_ms > MAX_PONG_AGE_MS) then
      n_silent = n_silent + 1
    end
  end
  return 2 * n_silent < n_primaries
end

-- Counts this primary's replicas that are not marked as failed. Only a majority can mark one, so a
-- primary that is cut off keeps waiting for its replicas and confirms nothing.
local function count_working_replicas(nodes)
  local count = 0
  for flags in string.gmatch(nodes, ' (slave%S*) ' .. string.match(nodes, '(%x+) %S+ myself')) do
    if not string.find(flags .. ',', ',fail,') then count = count + 1 end
  end
  return count
end

-- Returns the reply of barrier.lua. model: failover/acknowledge
local function describe_replication(in_cluster, must_check_contact)
  local info, n_live, n_silent = redis.call('INFO', 'replication'), 0, 0
  for offset, lag_s in string.gmatch(info, 'state=online,offset=(%d+),lag=(%d+)') do
    -- A replica that loads a snapshot sends keepalives, but acknowledges nothing.
    if lag_s + 0 <= 1 then
      n_live = n_live + (offset == '0' and 0 or 1)
    elseif in_cluster or lag_s + 0 <= MAX_LAG_S then
      n_silent = n_silent + 1
    end
  end
  if must_check_contact or (in_cluster and n_silent > 0) then
    local nodes = redis.pcall('CLUSTER', 'NODES')
    if nodes.err then return nodes end
    if not has_contact(nodes) then
      return {err = 'CLUSTERDOWN This primary cannot reach the majority of the primaries.'}
    end
    n_silent = math.min(n_silent, math.max(count_working_replicas(nodes) - n_live, 0))
  end
  return {string.match(info, 'master_replid:(%w*)') or '', n_live + n_silent}
end
