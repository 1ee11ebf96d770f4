-- Makes a replicated write that leaves nothing behind. WAIT covers only the writes up to its own
-- connection's last one, so without this it could succeed at once.
--
-- Replies with an error, or with:
--   {replication ID, the primary's replication offset,
--    the offset that n_acks replicas have acknowledged, or -1 if fewer are online}
-- The key is not declared: its hash slot may be migrating, and any slot of this server will do.
local prefix, slot_tag = ARGV[1], ARGV[2]
local other_slots_to_try, n_acks = tonumber(ARGV[3]), tonumber(ARGV[4])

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

local reply
for attempt = 0, other_slots_to_try do
  local key = prefix .. 'pawl:w:{' .. (attempt == 0 and slot_tag or attempt) .. '}'
  -- DEL comes first because a script that has started to write may continue at maxmemory.
  reply = redis.pcall('DEL', key)
  if type(reply) == 'number' then
    redis.call('SET', key, '')
    redis.call('DEL', key)
    return describe_replication(redis.call('INFO', 'replication'))
  end
end
return reply
