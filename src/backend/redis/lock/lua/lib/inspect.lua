-- Constants of the inspect script.

-- PAWL_MODE_SHARED in enum pawl_mode.
local SHARED_MODE = '1'
-- Holders, and waiters, in a reply. Equals PAWL_INFO_LIST_MAX.
local MAX_LISTED = 100
-- Bytes returned of an owner or holder info, and of a string lock's value.
local MAX_TEXT = 256
local MAX_VALUE = 128
