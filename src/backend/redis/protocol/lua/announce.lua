-- A holder whose connection is silent sends this right behind AUTH on each new connection to the
-- same address (node/replacement.h). If that reaches a server in a short wait, the wait goes on
-- until the holder has logged in there and can claim its locks.
--
-- Replies: the time at which the server suspected a data loss, as a string, or '' without a wait
local marker = KEYS[1]

--@import server_time, await_claims
local now_us = server_time()
local end_us, cause, noticed = unpack(redis.call('HMGET', marker, 'short_end', 'short_cause', 'noticed'))
if now_us >= (tonumber(end_us) or 0) or tonumber(cause) ~= RECOVERY_MAYBE_LOST then return '' end
-- The next announcement follows within CALL_IN_MS. Allow as much again for a slower login.
await_claims({key = marker}, false, CALL_IN_MS * 1000, now_us)
return noticed or ''
