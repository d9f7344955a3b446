-- Adds an entry unless the stream is full. It makes room only by trimming entries that every group has acknowledged.
--
-- Returns the entry's id. If the stream is full, it returns an array with the name of a group that hasn't finished the
-- oldest entry, or an empty array if there is no group.
local stream, capacity = KEYS[1], tonumber(ARGV[1])
-- A stream that is far over its capacity shrinks over several calls, so that none blocks the server.
local MAX_TRIMMED = 100

-- Pads both parts of an id, so that ids compare as strings. Lua's numbers have too few digits.
local function sortable(id)
  local millis, sequence = string.match(id, '^(%d+)%-(%d+)$')
  return string.rep('0', 20 - #millis) .. millis .. string.rep('0', 20 - #sequence) .. sequence
end

local function has_finished(group, id)
  if sortable(id) > sortable(group['last-delivered-id']) then return false end
  return group.pending == 0 or #redis.call('XPENDING', stream, group.name, '-', id, 1) == 0
end

-- Returns how many of the `limit` oldest entries every group has finished, and a group that hasn't finished the next.
local function count_finished(limit)
  local groups = {}
  for number, values in ipairs(redis.call('XINFO', 'GROUPS', stream)) do
    groups[number] = {}
    for place = 1, #values, 2 do groups[number][values[place]] = values[place + 1] end
  end
  if #groups == 0 then return 0 end

  -- `XRANGE` copies the fields too, so read no entry beyond the first one that must stay.
  local start = '-'
  for count = 0, limit - 1 do
    local id = redis.call('XRANGE', stream, start, '+', 'COUNT', 1)[1][1]
    for _, group in ipairs(groups) do
      if not has_finished(group, id) then return count, group.name end
    end
    start = '(' .. id
  end
  return limit
end

local function run()
  local length = redis.call('XLEN', stream)
  if length >= capacity then
    -- Other finished entries stay, because retrying a dead letter needs its entry.
    local finished, group = count_finished(math.min(length - capacity + 1, MAX_TRIMMED))
    if finished == 0 then return {group} end
    redis.call('XTRIM', stream, 'MAXLEN', length - finished)
  end
  return redis.call('XADD', stream, '*', unpack(ARGV, 2))
end

-- Older servers drop the error code when a script raises an error.
local is_done, reply = pcall(run)
if is_done or type(reply) == 'table' then return reply end
return {err = reply}
