-- For replica_acks: makes a replicated write that leaves no key behind. The client then sends WAIT
-- on the same connection. WAIT covers only the writes up to its connection's last one, so without
-- this write it could succeed before the replicas have the locks from other connections.
--
-- Replies with an error, or with:
--   {replication ID, the primary's replication offset,
--    the offset that n_acks replicas have acknowledged, or -1 if fewer are online}
-- The temporary key is not passed in KEYS, so that the script can try other hash slots if the first
-- one is migrating. Any slot of this server will do.
local prefix, slot_tag = ARGV[1], ARGV[2]
local other_slots_to_try, n_acks = tonumber(ARGV[3]), tonumber(ARGV[4])

-- Builds the reply from INFO replication. In descending order, the replica offset at index n_acks
-- is the highest that n_acks replicas have reached.
local function describe_replication(info)
  local offsets = {}
  for offset in string.gmatch(info, 'state=online,offset=(%d+)') do
    table.insert(offsets, offset + 0)
  end
  table.sort(offsets, function(a, b) return a > b end)
  local own_offset = tonumber(string.match(info, 'master_repl_offset:(%d+)'))
  return {string.match(info, 'master_replid:(%w*)') or '', own_offset or 0,
          own_offset and offsets[n_acks] or -1}
end

-- The reply of DEL: a number if this node accepts the key, or else a table with the error.
local reply
for attempt = 0, other_slots_to_try do
  local key = prefix .. 'pawl:w:{' .. (attempt == 0 and slot_tag or attempt) .. '}'
  -- At maxmemory, Redis accepts SET only after the script has made another write, so start with
  -- DEL. If this node refuses the key's slot, the loop tries another one.
  reply = redis.pcall('DEL', key)
  if type(reply) == 'number' then
    redis.call('SET', key, '')
    redis.call('DEL', key)
    return describe_replication(redis.call('INFO', 'replication'))
  end
end
return reply
