-- Tells sleeping workers about a change. `asleep` is the latest time until which a subscriber may sleep, so a queue whose
-- workers are all busy publishes nothing.
--
-- `muted` is 0 if publishing works, and otherwise the time until which workers should poll because a call was not allowed to
-- publish. A subscriber's take finds out while that is unknown.
local function announce(sleep, subscribes)
  local MUTED_FOR = 3600000000
  local is_needed = wake_at and wake_at < queue.asleep
  if is_needed or subscribes and queue.muted ~= 0 and now >= (queue.muted or 0) then
    if type(redis.pcall('PUBLISH', WAKEUPS, text(queue.last))) ~= 'number' then
      queue.muted = now + MUTED_FOR
    elseif now >= (queue.muted or 0) then
      queue.muted = 0
    end
    if is_needed then queue.asleep = 0 end
  end
  if subscribes and sleep > 0 then queue.asleep = math.max(queue.asleep, now + sleep) end
end

-- The fields of QUEUE before this call.
local stored = {format = nil, last = nil, lease = 0, next = 0, backlog = 0, asleep = 0, muted = nil, served2 = nil}

local function save_queue()
  local fields = {}
  for field, number in pairs(queue) do
    if number ~= stored[field] then add(fields, field, text(number)) end
  end
  for_all('HSET', QUEUE, fields)
end

-- Every reply begins with the last number, whether workers should take again, and whether they have to poll.
local function run()
  local fields = call('HGETALL', QUEUE)
  for i = 1, #fields, 2 do
    local field, number = fields[i], tonumber(fields[i + 1])
    stored[field], queue[field] = number, number
  end
  if queue.format > FORMAT then error('NEWER ' .. text(queue.format), 0) end
  if applies_limits then queue.lease = math.max(queue.lease, lease) end
  if queue.format == FORMAT then groups = load_groups() end
  -- A server whose memory is full refuses a script at its first change, if that needs memory. This one needs none and
  -- changes nothing, so that jobs can be finished then. It also makes a replica refuse calls that would find no jobs.
  if method ~= 'push' then call('HDEL', QUEUE, '') end

  local reply = {'', '', ''}
  local sleep, subscribes = methods[method](reply)
  save()
  -- Workers that poll watch this number. It also shows later that the clock went back.
  if has_changed and queue.last == (stored.last or 0) then next_number() end
  if queue.paused == 1 then wake_at = nil end
  announce(sleep, subscribes)
  reply[1] = text(queue.last)
  reply[2] = wake_at and wake_at < now + MAX_REST and (sleep or 0) == 0 and '1' or '0'
  reply[3] = (queue.muted or 0) > now and '1' or '0'
  save_queue()
  return reply
end

-- Older servers remove the code of an error that ends a script.
local is_done, reply = pcall(run)
if is_done or type(reply) == 'table' then return reply end
-- The totals must match what was saved, so that the queue works again once the damaged job is removed.
if string.find(reply, '^DAMAGED') then pcall(save_queue) end
return {err = reply}
