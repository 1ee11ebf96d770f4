-- mint: the next token of the slot, max(last + 1, now, floor), and the counter F set to it. Part of
-- what grants: takes now, its digits in text, and floor; leaves token, its digits in text, and in
-- refused what the server had against it. One command unless the counter is ahead of the clock.
-- The digits are the server's own: to print a number costs as much as half a command.
token = now
if floor > token and floor <= now + 86400000000 then
  token = floor
  text = string.format('%.0f', token)
end
local old = redis.pcall('GETSET', F, text)
if old and (old.err or #old ~= #text or old >= text) then
  refused = old.err
  old = tonumber(old) or 0
  if not (old >= 0 and old < 9007199254740991) then old = 0 end
  if old >= token then token = old + 1 end
  if floor > token and floor <= old + 86400000000 then token = floor end
  text = string.format('%.0f', token)
  if not refused then redis.pcall('GETSET', F, text) end
end
