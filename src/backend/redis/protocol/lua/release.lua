-- Releases one hold, or cancels a wait that may already have been granted, and serves the wait
-- queue. Idempotent. The common release needs no script: see docs/protocol.md.
--
-- Replies:
--   now_us         released
--   notification   released, and handed to a waiter of the caller
--   {PAWL_OK, PAWL_STILL_HELD or PAWL_ENOTHELD, now_us, owner's number of holds, notification}
--   {PAWL_ESERVER, now_us, message}
--
-- While a cluster slot migrates, the lock is the only key. Heartbeats serve the queue later.
local lock, queue, heartbeats, tombstones, marker = KEYS[1], KEYS[2], KEYS[3], KEYS[4], KEYS[6]
-- subscriber is that of the calling client. tombstone_until_us is 0 if no tombstone is needed.
local settings, subscriber, min_token, min_hold_ms, tombstone_until_us =
  struct.unpack('sssss', ARGV[1])
local entry = ARGV[2]
local _, mode, waiting_subscriber, _, count_field, grant_field = struct.unpack('ssssss', entry)

--@import server_time
local now_us, now_text = server_time()

-- model: lease/release, exactly_once/by-id, handoff/release, release/script
local code, n_holds, record = PAWL_OK, 0, nil
local was_plain = mode == EXCLUSIVE_MODE and min_hold_ms == '0' and
                  redis.pcall('HDEL', lock, count_field, grant_field) == 2
if not was_plain then
  --@import split_fields, open_record, release_hold
  local owner, id = split_fields(count_field, grant_field)
  local err
  record, err = open_record(lock, now_us)
  if record then code, n_holds, err = release_hold(record, owner, id, min_hold_ms + 0) end
  if err then return {PAWL_ESERVER, now_us, err} end
end
-- A hold can be granted and queued at once: if its grant was revoked, a retry of the acquire joins
-- the queue again. So a cancel removes the entry even if it has just released a grant.
if waiting_subscriber ~= '' then
  --@import dequeue
  dequeue(queue, heartbeats, entry)
end

-- model: recovery/release
local recovering, end_us
if marker then
  --@import check_recovery
  recovering, _, end_us = check_recovery(marker, settings, now_us)
end
local notification
if queue and not recovering and (was_plain or redis.pcall('EXISTS', queue, heartbeats) ~= 0) then
  --@import new_context, hand_off
  local context = new_context(KEYS, subscriber, min_token, now_us, now_text)
  local outcome
  if was_plain then
    outcome, notification = hand_off(context)
  else
    --@import serve_queue
    outcome, notification = serve_queue(context, record)
  end
  if outcome == NO_WAITER then redis.pcall('DEL', heartbeats) end
end

-- An acquire or a reclaim with this hold id may still be in flight. It must not be granted.
if tombstone_until_us ~= '0' or end_us then
  --@import split_fields, write_tombstone
  local _, id = split_fields(count_field, grant_field)
  local err = write_tombstone(tombstones, id, math.max(tombstone_until_us, end_us or 0), now_us)
  if err and code == PAWL_ENOTHELD then return {PAWL_ESERVER, now_us, err} end
end
-- During a recovery, the server may not know this hold because it has lost its data. Nobody else
-- was granted the lock meanwhile, so the release does not report a loss.
if end_us then code = n_holds > 0 and PAWL_STILL_HELD or PAWL_OK end

if code == PAWL_OK then return notification or now_us end
return {code, now_us, n_holds, notification or ''}
