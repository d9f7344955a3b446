-- Unsaved changes to sorted sets.

-- The members that `save` has to add to sorted sets and to remove from them, by key.
local entering, leaving = {}, {}

local function enter(key, score, member)
  local list = entering[key]
  if list then add(list, score, member) else entering[key] = {score, member} end
end

local function leave(key, member)
  local list = leaving[key]
  if list then list[#list + 1] = member else leaving[key] = {member} end
end

-- Replaces a member of INDEX. Either one may be nil.
local function reindex(old, new)
  if old == new then return end
  if new then enter(INDEX, '0', new) end
  if old then leave(INDEX, old) end
end

