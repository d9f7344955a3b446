-- Reports whether the server can lose keys. The key is only there so that a cluster can route the call.
-- The reply is the policy, whether it evicts soon, its evicted keys, an id of its process, and whether a crash loses data.
local NEVER, ANY_KEY, DENIED, ONLY_EXPIRING, HIDDEN = 0, 1, 2, 3, 4
local NEARLY_FULL = 0.9

local info = redis.pcall('INFO')
if type(info) ~= 'string' then return {DENIED} end

local function field(name) return string.match(info, '\n' .. name .. ':(%S+)') end
local function number(name) return tonumber(field(name) or '') end

local name, limit = field('maxmemory_policy'), number('maxmemory')
local policy = ANY_KEY
if not name then
  policy = HIDDEN
elseif name == 'noeviction' then
  policy = NEVER
elseif string.match(name, '^volatile') or limit == 0 then
  policy = ONLY_EXPIRING
end

local used = (number('used_memory') or 0) - (number('mem_not_counted_for_evict') or 0)
local may_evict = policy == ANY_KEY or policy == ONLY_EXPIRING
local evicts_soon = may_evict and (limit or 0) > 0 and used >= NEARLY_FULL * limit
local process = tonumber(string.sub(field('run_id') or '0', 1, 7), 16) or 0
local is_fragile = number('aof_enabled') == 0 and number('connected_slaves') == 0
return {policy, evicts_soon and 1 or 0, number('evicted_keys') or 0, process, is_fragile and 1 or 0}
