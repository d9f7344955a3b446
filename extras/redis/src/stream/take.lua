-- Takes up to `count` entries for a consumer: first those that have been pending for too long, then new ones.
-- Creates the group first if `create_at` is an id.
--
-- Returns the number of entries that were trimmed before they were finished; the id of the stream's last entry if
-- `wants_tail` is set and the group has read everything, or else ''; and for each entry whether it was claimed, its id,
-- its delivery count and its fields.
local stream = KEYS[1]
local group, consumer, lease, claims, reads, max_attempts, count, create_at, wants_tail = unpack(ARGV)
max_attempts, count = tonumber(max_attempts), tonumber(count)
-- A batch ends once it has this many bytes, so that it fits into one reply.
local MAX_BYTES = 1048576

local function to_map(values)
  local map = {}
  for i = 1, #values, 2 do map[values[i]] = values[i + 1] end
  return map
end

-- Returns how many entries were trimmed before the group read them, and the group's `entries-read` counter if it is
-- known. Moves that counter past the gap, so that only one consumer reports it. Needs Redis 7 and `XINFO`.
local function count_unread(is_new_group)
  local groups, info = redis.pcall('XINFO', 'GROUPS', stream), {}
  for _, values in ipairs(groups.err and {} or groups) do
    local one = to_map(values)
    if one.name == group then info = one end
  end
  -- `read` is nil before Redis 7, and false while the server doesn't know it.
  local read, last = info['entries-read'], info['last-delivered-id']
  if read == nil then return 0 end
  local length = redis.call('XLEN', stream)
  if read and info.lag and info.lag < length then return 0, read end
  local about = redis.pcall('XINFO', 'STREAM', stream)
  if about.err then return 0 end
  about = to_map(about)
  local position, unread = about['entries-added'], 0
  if last ~= about['last-generated-id'] then
    if #redis.call('XRANGE', stream, '-', last, 'COUNT', 1) > 0 then return 0, read end
    -- Every entry that is left is new to the group.
    position = position - length
    local before = read or last == '0-0' and not is_new_group and 0
    if before then unread = math.max(position - before, 0) end
  end
  if position ~= read and redis.pcall('XGROUP', 'SETID', stream, group, last, 'ENTRIESREAD', position).err then
    return 0
  end
  return unread, position
end

local function run()
  local is_new_group = false
  if create_at ~= '' then
    -- Changes nothing, but a full server accepts any write after a script's first one.
    redis.pcall('XACK', stream, group, '0-0')
    local created = redis.pcall('XGROUP', 'CREATE', stream, group, create_at, 'MKSTREAM')
    if created.err and not string.find(created.err, 'BUSYGROUP') then return created end
    is_new_group = not created.err
  end
  local unread, position = count_unread(is_new_group)
  local reply, bytes = {unread, ''}, 0
  local function has_room() return #reply - 2 < count and bytes < MAX_BYTES end
  local function add(is_claimed, id, deliveries, fields)
    reply[#reply + 1] = {is_claimed, id, deliveries, fields}
    for _, part in ipairs(fields) do bytes = bytes + #part + 16 end
  end

  if claims == '1' then
    for _, pending in ipairs(redis.call('XPENDING', stream, group, 'IDLE', lease, '-', '+', math.max(count, 16))) do
      if not has_room() then break end
      local id, owner, deliveries = pending[1], pending[2], pending[4]
      local entry = redis.call('XCLAIM', stream, group, consumer, 0, id)[1]
      if entry then
        -- An entry without attempts left may be too large to arrive in time, so its fields stay on the server.
        add(1, id, deliveries + 1, deliveries < max_attempts and entry[2] or {})
      else
        -- The entry was trimmed. Older servers keep it pending.
        redis.call('XACK', stream, group, id)
        reply[1] = reply[1] + 1
      end
      -- Remove the name that a dead consumer left behind. A live one returns with its next entry.
      if owner ~= consumer and #redis.call('XPENDING', stream, group, '-', '+', 1, owner) == 0 then
        redis.call('XGROUP', 'DELCONSUMER', stream, group, owner)
      end
    end
  end

  local claimed = #reply
  while reads == '1' and has_room() do
    local read = redis.call('XREADGROUP', 'GROUP', group, consumer, 'COUNT', 1, 'STREAMS', stream, '>')
    local entry = read and read[1][2][1]
    if not entry then
      local tail = wants_tail == '1' and redis.call('XREVRANGE', stream, '+', '-', 'COUNT', 1)
      if tail then reply[2] = tail[1] and tail[1][1] or '0-0' end
      break
    end
    add(0, entry[1], 1, entry[2])
  end
  if position and #reply > claimed then
    -- Some versions don't replicate the counter on a read, which would look like a gap after a failover.
    redis.pcall('XGROUP', 'SETID', stream, group, reply[#reply][2], 'ENTRIESREAD', position + #reply - claimed)
  end
  return reply
end

-- Older servers drop the error code when a script raises an error.
local is_done, reply = pcall(run)
if is_done or type(reply) == 'table' then return reply end
return {err = reply}
