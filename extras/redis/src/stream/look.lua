-- The state of a group: the number of pending entries, of new ones (-1 if it is not known), of dead letters, and the
-- age of the oldest entry that is not finished, in milliseconds.
local stream, dead, group = KEYS[1], KEYS[2], ARGV[1]
local function run()
  local pending, lag, last = 0, -1, nil
  -- A table of names and values for each group. Not all users and servers have the command.
  local groups = redis.pcall('XINFO', 'GROUPS', stream)
  for _, values in ipairs(groups.err and {} or groups) do
    local info = {}
    for place = 1, #values, 2 do info[values[place]] = values[place + 1] end
    if info.name == group then
      last = info['last-delivered-id']
      -- Before Redis 7 there is no `lag`, and it is false after entries were deleted.
      lag = info.lag or -1
    end
  end
  local oldest
  local function look_at(id)
    local millis = id and tonumber(string.match(id, '^%d+'))
    if millis and (not oldest or millis < oldest) then oldest = millis end
  end
  local summary = redis.call('XPENDING', stream, group)
  pending = summary[1]
  look_at(summary[2])
  if last then
    local entry = redis.call('XRANGE', stream, '(' .. last, '+', 'COUNT', 1)[1]
    look_at(entry and entry[1])
    if not entry then lag = 0 end
  end
  -- Instances that ended without a pending entry leave their names behind.
  local consumers = redis.pcall('XINFO', 'CONSUMERS', stream, group)
  for _, values in ipairs(consumers.err and {} or consumers) do
    local info = {}
    for place = 1, #values, 2 do info[values[place]] = values[place + 1] end
    if info.pending == 0 and info.idle > 3600000 and string.match(info.name, '^mtaio%-') then
      redis.pcall('XGROUP', 'DELCONSUMER', stream, group, info.name)
    end
  end
  -- Not all users may ask for the time.
  local now = redis.pcall('TIME')
  local age = oldest and not now.err and now[1] * 1000 + math.floor(now[2] / 1000) - oldest or 0
  return {pending, lag, redis.call('XLEN', dead), math.max(age, 0)}
end

-- Older servers remove the code of an error that ends a script.
local is_done, reply = pcall(run)
if is_done or type(reply) == 'table' then return reply end
return {err = reply}
