-- The wait queue: a sorted set of holds (see hold.lua). A waiter's score is its ticket, normally
-- the time when it joined. A second sorted set has the time of each waiting client's last
-- heartbeat, under its subscriber name. It also has the time at which a waiter was named as the
-- successor (see handoff.lua), under "@<hold id>". All scores are in microseconds.

local MAX_WAITERS = 10000
-- The TTL of the queue's keys. The waiters of a client that has sent no heartbeat for this long are
-- removed from the queue.
local QUEUE_TTL_MS = 10000
local SWEEP_INTERVAL_MS = 5000
-- A waiter's ticket is normally the time when it joined. A ticket this far in the future shows that
-- the server's clock has stepped back.
local CLOCK_STEP_US = 1000000

-- Returns the subscriber name of the client that a queue entry belongs to, or nil if the entry is
-- not in this version's format.
local function subscriber_of(entry)
  local ok, version, _, subscriber = pcall(struct.unpack, HOLD_UP_TO_SUBSCRIBER, entry)
  return ok and version == FORMAT_VERSION and subscriber or nil
end

-- Returns an error reply if the queue cannot be read, or was written in another format version.
local function check_queue(queue, now_us)
  local reply = redis.pcall('ZRANGE', queue, '0', '0')
  if reply.err then return {PAWL_ESERVER, now_us, reply.err} end
  if reply[1] and not subscriber_of(reply[1]) then return {PAWL_EVERSION, now_us} end
  return nil
end

-- Returns whether the queue has a first waiter, in this version's format.
local function has_waiter(queue)
  local first = redis.pcall('ZRANGE', queue, '0', '0')[1]
  return first and subscriber_of(first)
end

-- Records that the calling client is alive. Returns the server's error, if any.
--
-- A client sends its next heartbeat only after it has received this reply. On a slow network, it
-- would be taken for dead in between. So the stored time is now plus the client's latency.
local function record_heartbeat(context, latency_us)
  local heartbeats, oldest_us = context.heartbeats, context.now_us - QUEUE_TTL_MS * 1000
  -- Remove old heartbeats first: at maxmemory, Redis accepts the ZADD below only after another
  -- write. Without that ZADD, live waiters would be taken for dead.
  local reply = redis.pcall('ZREMRANGEBYSCORE', heartbeats, '0', oldest_us)
  if type(reply) == 'table' then return reply.err end
  redis.call('ZADD', heartbeats, context.now_us + latency_us, context.subscriber)
  redis.call('PEXPIRE', heartbeats, tostring(QUEUE_TTL_MS))
  return nil
end

-- Returns whether a waiter has joined, or its client has sent a heartbeat, in the last window_us.
-- After a backward clock step, these times can be far in the future. Such a time counts as recent
-- only if accept_future is set, which keeps live waiters but also dead ones.
local function seen_within(context, entry, subscriber, window_us, accept_future)
  local age_us = context.now_us - redis.call('ZSCORE', context.queue, entry)
  if age_us <= window_us and (accept_future or age_us >= -window_us) then return true end
  -- The ticket is not recent, so test the age of the heartbeat. record_heartbeat adds the client's
  -- latency to that time, so it can be up to MAX_LATENCY_US in the future without a clock step.
  age_us = context.now_us - (redis.call('ZSCORE', context.heartbeats, subscriber) or 0)
  return age_us <= window_us and (accept_future or age_us >= -MAX_LATENCY_US)
end

-- Removes the waiters of clients that have been silent for QUEUE_TTL_MS, so that they do not fill
-- the queue of a long-held lock.
local function sweep_dead_waiters(context)
  local oldest_us, alive = context.now_us - QUEUE_TTL_MS * 1000, {}
  for _, name in ipairs(redis.call('ZREVRANGEBYSCORE', context.heartbeats, '+inf', oldest_us)) do
    alive[name] = true
  end
  for _, entry in ipairs(redis.call('ZREVRANGEBYSCORE', context.queue, oldest_us, '0')) do
    local subscriber = subscriber_of(entry)
    if subscriber and not alive[subscriber] then redis.call('ZREM', context.queue, entry) end
  end
end

-- At most once per SWEEP_INTERVAL_MS, renews the queue's TTL and removes the waiters of dead
-- clients. The remaining TTL shows when this was last done. enqueue_behind_others repeats the
-- lower limit of that test, and must change together with it.
local function maintain_queue(context)
  local ttl_ms = redis.call('PTTL', context.queue)
  if ttl_ms > QUEUE_TTL_MS - SWEEP_INTERVAL_MS and ttl_ms <= QUEUE_TTL_MS then return end
  redis.call('PEXPIRE', context.queue, tostring(QUEUE_TTL_MS))
  -- A queue without a TTL has normally just been created, and needs no sweep.
  if ttl_ms >= 0 then
    --@import sweep_dead_waiters
    sweep_dead_waiters(context)
  end
end

-- Adds a waiter to the queue, or keeps its position if it is already there. A waiter that returns
-- passes its former score as old_ticket to get its place back; others pass 0. Returns the waiter's
-- ticket (its score) and whether the queue was empty, or nil, nil and an error reply.
--
-- enqueue_behind_others repeats the conditions of this function for speed. Both must change
-- together.
local function enqueue(context, entry, old_ticket, latency_us)
  -- model: handoff/join
  local queue, now_us = context.queue, context.now_us
  local n_waiters = redis.pcall('ZCARD', queue)
  if type(n_waiters) == 'table' then return nil, nil, {PAWL_ESERVER, now_us, n_waiters.err} end
  if n_waiters >= MAX_WAITERS and not redis.call('ZSCORE', queue, entry) then
    return nil, nil, {PAWL_EQUEUEFULL, now_us}
  end

  local ticket = old_ticket > 0 and old_ticket or now_us
  -- The queue is sorted by the time of joining. After a backward clock step, a new waiter would
  -- sort before older ones, so give it the last waiter's score plus one instead.
  if n_waiters > 0 and redis.call('ZCOUNT', queue, context.now_text, '+inf') > 0 then
    local last_ticket = redis.call('ZRANGE', queue, '-1', '-1', 'WITHSCORES')[2]
    -- A waiter that returns keeps its old ticket, unless the clock has stepped back and that ticket
    -- is not in the future. It may then date from after the step, and would overtake older waiters.
    if old_ticket == 0 or old_ticket <= now_us and last_ticket - now_us > CLOCK_STEP_US then
      ticket = last_ticket + 1
    end
  end
  local score = ticket == now_us and context.now_text or ticket
  local n_added = redis.pcall('ZADD', queue, 'NX', score, entry)
  if type(n_added) == 'table' then return nil, nil, {PAWL_ESERVER, now_us, n_added.err} end
  if n_added == 0 then ticket = redis.call('ZSCORE', queue, entry) + 0 end
  -- A waiter counts as alive if its ticket (normally its time of joining) or its client's heartbeat
  -- is recent. Record a heartbeat if the ticket is not enough: when it is not the current time, or
  -- when the client's replies are so slow that its first heartbeat would come too late.
  if old_ticket > 0 or latency_us > 0 or math.abs(ticket - now_us) > CLOCK_STEP_US then
    --@import record_heartbeat
    record_heartbeat(context, latency_us)
  end
  maintain_queue(context)
  return ticket, n_waiters == 0
end

-- Returns {the number of waiters ahead of ticket, for how many ms the current holder has had the
-- lock (0: unknown)}. A client without Pub/Sub uses these to decide when to poll next.
local function describe_position(queue, ticket, record)
  local held_ms = record.plain and record.now_ms - record.plain.granted_ms or 0
  return {redis.call('ZCOUNT', queue, '0', ticket - 1), math.max(held_ms, 0)}
end

-- A cheap test for the fast path of acquire. Returns true only if the lock has a plain record (one
-- exclusive hold) whose owner differs from the one in count_field, so this is no re-entry.
local function is_held_by_another(lock, count_field)
  local fields = redis.pcall('HLEN', lock) == N_PLAIN_FIELDS and redis.call('HKEYS', lock)
  -- Cut off the hold id, which leaves "<owner>:".
  local owner_prefix = string.sub(count_field, 1, -PLAIN_FIELD_LENGTH)
  return fields and (#fields[1] == PLAIN_FIELD_LENGTH or #fields[2] == PLAIN_FIELD_LENGTH) and
         not string.find(fields[1] .. fields[2], owner_prefix, 1, true)
end

-- The fast path for joining a queue that already has waiters. The arguments from first_ticket on
-- are n_new pairs of a score, as a string, and a queue entry. Returns whether all were added. If
-- not, for example because the queue is full or its TTL must be renewed, the caller uses enqueue.
--
-- This repeats the conditions of enqueue and maintain_queue with fewer commands: the queue has
-- room, has no later ticket, and has a recently renewed TTL. They must change together.
local function enqueue_behind_others(queue, n_new, first_ticket, ...)
  local n_waiters = redis.pcall('ZCARD', queue)
  if n_waiters == 0 or type(n_waiters) == 'table' then return false end
  return n_waiters + n_new <= MAX_WAITERS and
         redis.call('ZCOUNT', queue, first_ticket, '+inf') == 0 and
         redis.call('PTTL', queue) > QUEUE_TTL_MS - SWEEP_INTERVAL_MS and
         redis.pcall('ZADD', queue, 'NX', first_ticket, ...) == n_new
end

-- The fast path for a batch of acquires (entries) of a semaphore that has no free permit: queues
-- them with one ZADD and consecutive tickets. Stops before the first request that does not want to
-- wait, has another limit, or whose owner has a permit. Returns the number of queued requests.
local function enqueue_for_permits(lock, queue, entries, first_ticket, now_us)
  local record = read_record(lock, now_us)
  if not record or has_room(record) or is_sweep_due(record) then return 0 end
  local waiters = {}
  for i = 1, #entries do
    local _, _, subscriber, _, count_field, grant_field, _, _, limit =
      struct.unpack(HOLD_UP_TO_LIMIT, entries[i])
    if subscriber == '' or limit ~= record.limit then break end
    waiters[i] = {owner = (split_fields(count_field, grant_field))}
  end

  local holders, n_new, scores_and_entries = find_holders(record, waiters), 0, {}
  for i = 1, #waiters do
    if holders[waiters[i].owner] then break end
    scores_and_entries[2 * i - 1], scores_and_entries[2 * i] =
      format_integer(first_ticket + i - 1), entries[i]
    n_new = i
  end
  return n_new > 0 and enqueue_behind_others(queue, n_new, unpack(scores_and_entries)) and
         n_new or 0
end

-- Removes a waiter from the queue. If it was the last one, also deletes the heartbeats key.
local function dequeue(queue, heartbeats, entry)
  -- model: handoff/leave
  -- Use pcall: removing the last waiter deletes the key, and a cluster node refuses any access to a
  -- missing key whose slot is migrating.
  if redis.pcall('ZREM', queue, entry) == 1 and redis.pcall('EXISTS', queue) == 0 then
    redis.pcall('DEL', heartbeats)
  end
end
