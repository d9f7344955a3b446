-- The jobs of one queue: all methods of the store. The files of this folder are concatenated into one script, in the order
-- that `mod.rs` in this folder lists. `docs/formats.md` describes the keys.
--
-- Arguments: the method, the settings of the queue, and what the method takes. Durations are in microseconds.
-- Returns strings.
--
-- Nothing scans, and a call moves a limited number of jobs.
--
-- Each command costs more than its work. So changes are kept until `save` writes all of them together, which happens before
-- anything reads a sorted set or counts. Each function costs a little in every call that defines it, so those that few calls
-- need are nested in their method.
--
-- WAKEUPS is a channel, and never exists as a key. A cluster therefore rejects the script while the queue's slot moves, instead
-- of failing it halfway.
if redis.replicate_commands then redis.replicate_commands() end
local call = redis.call
local QUEUE, JOBS, PAYLOADS, LINES, READY, DELAYED, RUNNING, DEAD, ENDED, SUCCEEDED, CANCELLED, RESULTS, DETAILS, INDEX,
  GROUPS, BUSIEST, BLOCKED, WAKEUPS = unpack(KEYS)
local FORMAT, MAX_MOVED, MAX_REST, NORMAL = 2, 64, 60000000, 2
local method, lease, max_jobs, max_dead, max_remembered, max_result_bytes, max_priority_wait, group_limits = unpack(ARGV, 1, 8)

local time = call('TIME')
local now = time[1] * 1000000 + time[2]

-- The numbers in QUEUE, by field.
--
-- If more jobs are due than one call moves, those in DELAYED up to the time `backlog` count as waiting, and a new job with a
-- key goes behind them, since one of them may have that key.
local queue = {format = 1, last = 0, lease = 0, next = 0, backlog = 0, asleep = 0, sweep = 0, muted = nil, served2 = nil}
-- The fields with the latest fencing token of each priority.
local SERVED = {'served1', 'served2', 'served3'}
-- The functions of `groups.lua`. Only format 2 has them.
local groups
-- Whether this call has changed a job, a group or a pause.
local has_changed = false
-- The earliest time at which a change of this call gives workers something to take.
local wake_at
local methods = {}

local position = 8
-- Returns the next `count` arguments.
local function arguments(count)
  position = position + count
  return unpack(ARGV, position - count + 1, position)
end

-- Returns the first of every `step` remaining arguments.
local function every(step)
  local some = {}
  for i = position + 1, #ARGV, step do some[#some + 1] = ARGV[i] end
  return some
end

-- Lua writes large numbers in scientific notation, and `%.0f` takes three times as long. On servers with 32 bits, `%d`
-- ends at 2^31. Most numbers are needed several times.
local texts = {}
local function text(number)
  local known = texts[number]
  if known then return known end
  if number < 1e9 then
    known = string.format('%d', number)
  else
    local billions = math.floor(number / 1e9)
    known = string.format('%d%09d', billions, number - billions * 1e9)
  end
  texts[number] = known
  return known
end

-- Pads the text of a number to 16 digits, so that it sorts numerically.
local function digits(number) return string.sub('000000000000000' .. number, -16) end

-- Prepends the length of a name, so that no name is a prefix of another.
local function sized(name) return string.format('%03d', #name) .. name end

local function add(list, one, other)
  local size = #list
  list[size + 1], list[size + 2] = one, other
end

-- Runs a command for a list of any length. `unpack` only handles a few thousand values.
local function for_all(command, key, list)
  for i = 1, #list, 1000 do call(command, key, unpack(list, i, math.min(i + 999, #list))) end
end

-- Returns members of a set whose scores are all 0. What follows the prefix is UTF-8, which has no byte 255.
local function with_prefix(key, prefix, offset, count)
  return call('ZRANGEBYLEX', key, '[' .. prefix, '(' .. prefix .. '\255', 'LIMIT', offset, count)
end

local function first_score(key) return tonumber(call('ZRANGE', key, 0, 0, 'WITHSCORES')[2] or '') end

local function damaged(what)
  error('DAMAGED ' .. what .. '. Has the server evicted or lost keys?', 0)
end

-- Numbers grow with the time, so that they also do after a failover that lost the last ones.
local function next_number()
  queue.last = math.max(queue.last + 1, now)
  return queue.last
end

local function wake(at) wake_at = math.min(wake_at or at, at) end

-- The members that `save` has to add to sorted sets and to remove from them, by key.
local entering, leaving = {}, {}

local function enter(key, score, member)
  local list = entering[key]
  if list then list[#list + 1], list[#list + 2] = score, member else entering[key] = {score, member} end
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

return (function()
-- Jobs that have ended: their ids, outcomes and results.
--
-- Instances that only know format 1 change ENDED alone. So an outcome or a result only counts if it has the same expiry as its
-- id, and `sweep` deletes those that such instances leave behind.

-- Deletes the results of these jobs. With `is_evicted`, it stays known that they had one.
local function drop_results(ids, is_evicted)
  if not queue.result_bytes or #ids == 0 then return end
  local fields, dropped, markers, gone = {}, {}, {}, {}
  for i, id in ipairs(ids) do fields[i] = 'o' .. id end
  for i, row in ipairs(call('HMGET', DETAILS, unpack(fields))) do
    if is_evicted and queue.result_bytes <= tonumber(max_result_bytes) then break end
    add(dropped, ids[i])
    if row then
      local expiry, size = string.match(row, '^(%d+) (%d*)$')
      queue.result_bytes = math.max(queue.result_bytes - (tonumber(size) or 0), 0)
      add(gone, 'r' .. ids[i])
      if is_evicted then add(markers, fields[i], expiry .. ' ') else add(gone, fields[i]) end
    end
  end
  for_all('HSET', DETAILS, markers)
  for_all('HDEL', DETAILS, gone)
  for_all('ZREM', RESULTS, dropped)
end

local function forget(ids)
  if #ids == 0 then return end
  for _, key in ipairs({ENDED, SUCCEEDED, CANCELLED}) do for_all('ZREM', key, ids) end
  drop_results(ids)
end

local function store_results(ended)
  local ids, fields, expiries, bytes = {}, {}, {}, 0
  for _, job in ipairs(ended) do
    if job.result then
      add(ids, job.id)
      add(fields, 'o' .. job.id, job.expiry .. ' ' .. text(#job.result))
      add(fields, 'r' .. job.id, job.result)
      add(expiries, job.expiry, job.id)
      bytes = bytes + #job.result
    end
  end
  drop_results(ids)
  for_all('HSET', DETAILS, fields)
  for_all('ZADD', RESULTS, expiries)
  queue.result_bytes = (queue.result_bytes or 0) + bytes
end

-- Remembers jobs that have ended, and enforces the limits on ids and results. Those closest to expiry go first.
local function remember(ended)
  local succeeded, cancelled, has_results = {}, {}, false
  for i = 1, #ended do
    local job = ended[i]
    add(job.outcome == SUCCEEDED and succeeded or cancelled, job.expiry, job.id)
    has_results = has_results or job.result
  end
  for_all('ZADD', ENDED, succeeded)
  for_all('ZADD', SUCCEEDED, succeeded)
  for_all('ZADD', ENDED, cancelled)
  for_all('ZADD', CANCELLED, cancelled)
  if has_results then store_results(ended) end
  local excess = math.min(call('ZCARD', ENDED) - max_remembered, #ended + MAX_MOVED)
  if excess > 0 then forget(call('ZRANGE', ENDED, 0, excess - 1)) end
  for _ = 1, has_results and MAX_MOVED or 0 do
    if queue.result_bytes <= tonumber(max_result_bytes) then break end
    drop_results(call('ZRANGE', RESULTS, 0, MAX_MOVED - 1), true)
  end
end

-- Returns the state of an ended job and the expiry of its id. For an id that has expired, it returns only the expiry.
local function outcome(id)
  local expiry = call('ZSCORE', ENDED, id)
  if not expiry or tonumber(expiry) <= now then return nil, expiry end
  if call('ZSCORE', SUCCEEDED, id) == expiry then return 'succeeded', tonumber(expiry) end
  return call('ZSCORE', CANCELLED, id) == expiry and 'cancelled' or 'ended', tonumber(expiry)
end

-- Deletes outcomes that expire before every remembered id. It runs once a minute, and again while there are more.
local function sweep()
  if now < queue.sweep and queue.sweep <= now + MAX_REST then return end
  queue.sweep = now + MAX_REST
  local first = first_score(ENDED)
  for _, key in ipairs({SUCCEEDED, CANCELLED}) do
    local ids = call('ZRANGEBYSCORE', key, '-inf', first and '(' .. text(first) or '+inf', 'LIMIT', 0, 4 * MAX_MOVED)
    for_all('ZREM', key, ids)
    if key == SUCCEEDED then drop_results(ids) end
    if #ids == 4 * MAX_MOVED then queue.sweep = now end
  end
end

-- Reading and writing jobs.
--
-- The place of a job is `r` (ready), `l` (in line behind a job with the same key), `p` (pushed with a delay), `f` (awaiting a
-- retry), `t` (taken), `d` (dead), or nil once it has ended. Those in line are only in LINES.
local SETS = {r = READY, p = DELAYED, f = DELAYED, t = RUNNING, d = DEAD}

-- The jobs that this call knows, by id; false for those that don't exist.
local jobs = {}
-- Those that `save` has to write.
local changed = {}

-- The prefix of a group's ready jobs in INDEX, or nil if they are in READY.
local function ready_prefix(group, priority)
  if group ~= '' or priority ~= NORMAL then return 'r' .. sized(group) .. text(priority) end
end

-- Returns the sorted set of a job's place, its member there, and its member in the list of its group. Jobs that are due at the
-- same time keep their order.
local function location(job)
  local set, id = SETS[job.place], job.id
  local listed = job.place and job.group ~= '' and 'g' .. sized(job.group) .. digits(job.number) .. id or nil
  if set == DELAYED then return set, digits(job.order) .. id, listed end
  local prefix = groups and set == READY and ready_prefix(job.group, job.priority)
  if prefix then return INDEX, prefix .. digits(job.ready) .. id, listed end
  return set, id, listed
end

-- Reads the part of a row that format 2 adds, and returns the rest.
local function parse_extension(job, row)
  local priority, flags, number, ready, progress, size, rest = string.match(row, '^%+(%d) (%l*) (%d*) (%d*) (%d*) (%d+) (.*)$')
  if not priority then return '' end
  job.priority, job.group, job.number, job.ready = tonumber(priority), string.sub(rest, 1, tonumber(size)), number, ready
  job.progress = progress ~= '' and progress or nil
  job.has_attributes, job.has_steps = string.find(flags, 'a'), string.find(flags, 's')
  job.has_successor, job.is_cancelled = string.find(flags, 'n'), string.find(flags, 'c')
  return string.sub(rest, size + 1)
end

-- Names the usual fields, because growing a table is slow.
local function blank_job(id)
  return {
    id = id, place = nil, order = nil, attempts = nil, fence = nil, pushed = nil, remember = nil, key = nil, error = nil,
    group = '', priority = NORMAL, set = nil, member = nil, listed = nil, score = nil, payload = nil, is_changed = nil,
  }
end

local function parse(id, row)
  local job = blank_job(id)
  if string.byte(row) == 43 then row = parse_extension(job, row) end
  local place, order, attempts, fence, pushed, remember, size, rest =
    string.match(row, '^(%l) (%d+) (%d+) (%d+) (%d+) (%d+) (%d+) (.*)$')
  if not place then damaged('a job has an unknown state') end
  job.place, job.order, job.attempts, job.fence = place, order, tonumber(attempts), tonumber(fence)
  job.pushed, job.remember = pushed, remember
  job.key, job.error = string.sub(rest, 1, tonumber(size)), string.sub(rest, size + 1)
  job.set, job.member, job.listed = location(job)
  return job
end

-- A job that uses nothing of format 2 has a row of format 1.
local function row(job)
  local plain = job.place .. ' ' .. job.order .. ' ' .. text(job.attempts) .. ' ' .. text(job.fence) .. ' ' .. job.pushed
    .. ' ' .. job.remember .. ' ' .. text(#job.key) .. ' ' .. job.key .. job.error
  if not groups then return plain end
  local flags = (job.has_attributes and 'a' or '') .. (job.has_steps and 's' or '') .. (job.has_successor and 'n' or '')
    .. (job.is_cancelled and 'c' or '')
  if flags == '' and job.group == '' and job.priority == NORMAL and not job.progress then return plain end
  return '+' .. text(job.priority) .. ' ' .. flags .. ' ' .. (job.listed and job.number or '') .. ' '
    .. (job.set == INDEX and job.ready or '') .. ' ' .. (job.progress or '') .. ' ' .. text(#job.group) .. ' ' .. job.group
    .. plain
end

-- Reads several jobs with one command.
local function prepare(ids)
  if #ids == 0 then return end
  for i, row in ipairs(call('HMGET', JOBS, unpack(ids))) do
    local id = ids[i]
    if jobs[id] == nil then jobs[id] = row and parse(id, row) end
  end
end

local function read(id)
  if jobs[id] == nil then prepare({id}) end
  return jobs[id]
end

-- The job that another key names.
local function linked(id) return read(id) or damaged('a job is missing') end

local function write(job)
  if not job.is_changed then changed[#changed + 1] = job end
  job.is_changed, has_changed = true, true
end

-- Writes the jobs and groups that have changed.
local function save()
  if groups then groups.save() elseif #changed == 0 then return end
  local rows, payloads, ended, gone = {}, {}, {}, {}
  for i = 1, #changed do
    local job = changed[i]
    local set, member, listed = location(job)
    if set and job.score then enter(set, set == INDEX and '0' or text(job.score), member) end
    if job.set and (set ~= job.set or member ~= job.member) then leave(job.set, job.member) end
    if listed ~= job.listed then reindex(job.listed, listed) end
    job.set, job.member, job.listed = set, member, listed
    if job.place then
      add(rows, job.id, row(job))
      if job.payload then add(payloads, job.id, job.payload) end
    else
      add(ended, job)
      add(gone, job.id)
    end
    job.score, job.payload, job.is_changed = nil, nil, nil
  end
  for_all('HSET', PAYLOADS, payloads)
  for key, members in pairs(entering) do for_all('ZADD', key, members) end
  for_all('HSET', JOBS, rows)
  if #ended > 0 then
    remember(ended)
    for_all('HDEL', JOBS, gone)
    for_all('HDEL', PAYLOADS, gone)
  end
  for key, members in pairs(leaving) do for_all('ZREM', key, members) end
  changed, entering, leaving = {}, {}, {}
end

-- Returns the fields in DETAILS that hold the steps of a job, which are also their members in INDEX, and their prefix.
local function step_fields(job)
  local prefix = 's' .. sized(job.id)
  return job.has_steps and with_prefix(INDEX, prefix, 0, -1) or {}, prefix
end

local function drop_steps(job)
  local fields = step_fields(job)
  for_all('HDEL', DETAILS, fields)
  for_all('ZREM', INDEX, fields)
  job.has_steps, job.progress = nil, nil
end

-- Appends the payload, the attributes, the number of steps, and the name and value of each. Returns their size.
local function add_content(reply, job, payload)
  local attributes = job.has_attributes and (call('HGET', DETAILS, 'a' .. job.id) or damaged('a job has no headers')) or ''
  local size = #payload + #attributes
  add(reply, payload, attributes)
  if not job.has_steps then
    add(reply, '0')
    return size
  end
  local fields, prefix = step_fields(job)
  add(reply, text(#fields))
  for start = 1, #fields, 1000 do
    for i, value in ipairs(call('HMGET', DETAILS, unpack(fields, start, math.min(start + 999, #fields)))) do
      local name = string.sub(fields[start + i - 1], #prefix + 1)
      add(reply, name, value or damaged('a step is missing'))
      size = size + #name + #value
    end
  end
  return size
end

-- Returns the payload of a job if it fits into a reply. What doesn't fit comes with the next call, and so does the error for
-- a lost payload.
local function fitting_payload(id, room, is_first)
  local payload = call('HGET', PAYLOADS, id)
  if is_first then return payload or damaged('a job has no payload') end
  return payload and #payload <= room and payload
end

-- Groups, priorities and caps. Jobs without a group form the group with the empty name.
--
-- A group is in the eligible index of a priority while it has a ready job of that priority and is not blocked. That index is
-- sorted by running jobs and then by turn, so a cap only needs a look at its first row. A blocked group is in BLOCKED instead.
local function load_groups()
  -- When a paused group is unblocked: in the year 2255.
  local NEVER = 9e15
  local FIELDS = {'jobs', 'running', 'delayed', 'dead', 'not_before', 'blocked_until', 'keep_until', 1, 2, 3, -1, -2, -3}
  local limits = {string.match(group_limits, '^(%d*) (%d*) (%d*) (%d*) (%d*) (%d*)$')}
  local function limit(i) return tonumber(limits[i] or '') or math.huge end
  local max_running, max_running_per_group, max_jobs_per_group, max_dead_per_group = limit(1), limit(2), limit(3), limit(4)
  local interval = tonumber(limits[5] or '')
  local burst_time = interval and (limits[6] - 1) * interval or 0
  local api, known, dirty = {}, {}, {}
  -- The totals of the queue, including unsaved changes.
  local running, ready = queue.running or 0, {queue.ready1 or 0, queue.ready2 or 0, queue.ready3 or 0}

  -- In a group, `[priority]` is the number of ready jobs, and `[-priority]` its turn, or 0 if it is not eligible.
  local function eligible_member(group, priority)
    if group[-priority] == 0 then return nil end
    return 'e' .. text(priority) .. digits(text(group.running)) .. digits(text(group[-priority])) .. group.name
  end

  -- Returns how a group appears in the sorted sets. An empty one is kept while its "not before" time matters.
  local function entries(group)
    local size = group.jobs + group.dead
    local is_idle = size == 0 and group.blocked_until ~= NEVER and group.keep_until > 0
    return {
      eligible_member(group, 1), eligible_member(group, 2), eligible_member(group, 3),
      is_idle and 'x' .. digits(text(group.keep_until)) .. group.name or nil,
      size = group.name ~= '' and size or 0, blocked_until = group.blocked_until, running = group.running,
    }
  end

  local function prepare_groups(names)
    local unknown = {}
    for _, name in ipairs(names) do
      if not known[name] then add(unknown, name) end
    end
    if #unknown == 0 then return end
    for i, row in ipairs(call('HMGET', GROUPS, unpack(unknown))) do
      local numbers = row and string.gmatch(row, '%d+')
      local group = {
        0, 0, 0, [-1] = 0, [-2] = 0, [-3] = 0, name = unknown[i], jobs = 0, running = 0, delayed = 0, dead = 0,
        not_before = 0, blocked_until = 0, keep_until = 0,
      }
      for j = 1, row and #FIELDS or 0 do group[FIELDS[j]] = tonumber(numbers()) end
      group.is_paused, group.stored = group.blocked_until == NEVER, entries(group)
      known[group.name] = group
    end
  end

  local function get(name)
    if not known[name] then prepare_groups({name}) end
    return known[name]
  end

  -- Returns a group that the caller is going to change.
  local function edit(name)
    local group = get(name)
    if not group.is_changed then add(dirty, group) end
    group.is_changed, has_changed = true, true
    return group
  end

  -- Derives a group's turns and timers from its counts.
  local function settle(group)
    group.blocked_until = group.is_paused and NEVER or group.not_before > now and group.not_before or 0
    for priority = 1, 3 do
      if group[priority] == 0 or group.blocked_until > 0 then
        group[-priority] = 0
        if group[priority] > 0 then wake(group.blocked_until) end
      elseif group[-priority] == 0 then
        group[-priority] = next_number()
        wake(now)
      end
    end
    if group.running < group.stored.running then wake(now) end
    if group.keep_until <= now then group.keep_until = 0 end
    if group.blocked_until > 0 then queue.next = math.min(queue.next, group.blocked_until) end
  end

  function api.save()
    if #dirty == 0 then return end
    local rows, gone = {}, {}
    for _, group in ipairs(dirty) do
      settle(group)
      local name, old, new = group.name, group.stored, entries(group)
      for i = 1, 4 do reindex(old[i], new[i]) end
      if new[4] then queue.next = math.min(queue.next, group.keep_until) end
      if new.size ~= old.size then
        if new.size > 0 then enter(BUSIEST, '-' .. text(new.size), name) else leave(BUSIEST, name) end
      end
      if new.blocked_until ~= old.blocked_until then
        if new.blocked_until > 0 then enter(BLOCKED, text(new.blocked_until), name) else leave(BLOCKED, name) end
      end
      if group.jobs + group.dead + group.blocked_until + group.keep_until > 0 then
        local numbers = {}
        for i, field in ipairs(FIELDS) do numbers[i] = text(group[field]) end
        add(rows, name, table.concat(numbers, ' '))
      else
        add(gone, name)
      end
      group.stored, group.is_changed = new, nil
    end
    dirty = {}
    queue.running, queue.ready1, queue.ready2, queue.ready3 = running, unpack(ready)
    for_all('HSET', GROUPS, rows)
    for_all('HDEL', GROUPS, gone)
  end

  -- Adds 1 or -1 to the counts of a job's place. No count changes anywhere else.
  function api.count(job, step)
    local place, group = job.place, edit(job.group)
    if place == 'd' then group.dead = group.dead + step else group.jobs = group.jobs + step end
    if place == 'r' then
      group[job.priority], ready[job.priority] = group[job.priority] + step, ready[job.priority] + step
    elseif place == 't' then
      group.running, running = group.running + step, running + step
    elseif SETS[place] == DELAYED then
      group.delayed = group.delayed + step
    end
    if math.min(group.jobs, group.dead, group.running, group.delayed, group[job.priority]) < 0 then
      damaged('a group is missing')
    end
  end

  -- Counts the jobs of format 1, none of which has a group.
  function api.adopt()
    local group = edit('')
    group.running, group.delayed, group.dead = call('ZCARD', RUNNING), call('ZCARD', DELAYED), call('ZCARD', DEAD)
    group.jobs, group[NORMAL] = call('HLEN', JOBS) - group.dead, call('ZCARD', READY)
    running, ready[NORMAL] = group.running, group[NORMAL]
  end

  -- Unblocks and deletes the groups whose time has come.
  function api.advance()
    local names = call('ZRANGEBYSCORE', BLOCKED, '-inf', text(now), 'LIMIT', 0, MAX_MOVED)
    local idle = call('ZRANGEBYLEX', INDEX, '[x', '(x' .. digits(text(now + 1)), 'LIMIT', 0, MAX_MOVED)
    for _, member in ipairs(idle) do add(names, string.sub(member, 18)) end
    prepare_groups(names)
    for _, name in ipairs(names) do edit(name) end
  end

  -- Returns when `advance` next has something to do.
  function api.next_time()
    local next_idle = with_prefix(INDEX, 'x', 0, 1)[1]
    return math.min(first_score(BLOCKED) or NEVER, next_idle and tonumber(string.sub(next_idle, 2, 17)) or NEVER)
  end

  -- Returns the error for a push to this group, if any.
  function api.rejection(name)
    local group = get(name)
    if group.jobs >= max_jobs_per_group then
      return 'FULL ' .. text(group.jobs) .. ' ' .. limits[3] .. ' jobs in the group'
    elseif group.dead >= max_dead_per_group then
      return 'FULL ' .. text(group.dead) .. ' ' .. limits[4] .. ' dead jobs in the group'
    end
  end

  function api.has_slot(name) return running < max_running and get(name).running < max_running_per_group end

  function api.is_held_back() return queue.paused == 1 or running >= max_running end

  function api.set_not_before(group, at)
    group.not_before, group.keep_until = at, math.min(at + burst_time, NEVER)
  end

  -- Returns up to `count` of a group's ready jobs, as ids and the numbers that they got when they became ready.
  local function ready_jobs(name, priority, offset, count)
    local prefix, ids, numbers = ready_prefix(name, priority), {}, {}
    if prefix then
      for i, member in ipairs(with_prefix(INDEX, prefix, offset, count)) do
        ids[i], numbers[i] = string.sub(member, #prefix + 17), tonumber(string.sub(member, #prefix + 1, #prefix + 16))
      end
    else
      local rows = call('ZRANGE', READY, offset, offset + count - 1, 'WITHSCORES')
      for i = 1, #rows / 2 do ids[i], numbers[i] = rows[2 * i - 1], tonumber(rows[2 * i]) end
    end
    if #ids == 0 then damaged('a group has lost its ready jobs') end
    return ids, numbers
  end

  -- Returns the first `count` eligible groups of a priority that are below their cap, and whether there are any at all.
  local function eligible(priority, count)
    if ready[priority] == 0 then return {}, false end
    local names, members = {}, with_prefix(INDEX, 'e' .. text(priority), 0, count)
    for _, member in ipairs(members) do
      if tonumber(string.sub(member, 3, 18)) >= max_running_per_group then break end
      add(names, string.sub(member, 35))
    end
    return names, #members > 0
  end

  -- Returns the number of the oldest job that is next at its priority, and whether any group is in the eligible index.
  function api.oldest_next()
    local oldest, has_eligible = nil, false
    for priority = 1, 3 do
      local names, has_any = eligible(priority, 1)
      if names[1] then
        local _, numbers = ready_jobs(names[1], priority, 0, 1)
        oldest = math.min(oldest or numbers[1], numbers[1])
      end
      has_eligible = has_eligible or has_any
    end
    return oldest, has_eligible
  end

  -- Returns a function that finds the next job, for up to `most` jobs, and one that records that this job is taken. Nothing
  -- may be saved in between. Taking a job only moves its group back, so the first `most` groups are enough.
  function api.scheduler(most)
    local candidates, chosen = {}, nil
    for priority = 1, 3 do
      local names = api.is_held_back() and {} or eligible(priority, most)
      prepare_groups(names)
      candidates[priority] = {}
      for i, name in ipairs(names) do
        candidates[priority][i] = {group = known[name], priority = priority, taken = 0, offset = 0, ids = {}}
      end
    end

    local function best(priority)
      local found, fewest, turn = nil, max_running_per_group, 0
      for _, candidate in ipairs(candidates[priority]) do
        local group = candidate.group
        local is_ahead = group.running < fewest or group.running == fewest and group[-priority] < turn
        -- Only a group that this call has served can be blocked by its rate.
        if is_ahead and group[priority] > 0 and not (group.is_changed and group.not_before > now) then
          found, fewest, turn = candidate, group.running, group[-priority]
        end
      end
      if found and found.taken == found.offset + #found.ids then
        found.offset = found.taken
        found.ids, found.numbers = ready_jobs(found.group.name, priority, found.taken, math.ceil(most / #candidates[priority]))
        prepare(found.ids)
      end
      return found
    end

    local function next_id()
      if api.is_held_back() then return nil end
      chosen = nil
      for priority = 1, 3 do
        local candidate = best(priority)
        local is_next = candidate and (not chosen or (queue[SERVED[priority]] or 0) < (queue[SERVED[chosen.priority]] or 0)
          and now - candidate.numbers[candidate.taken - candidate.offset + 1] >= tonumber(max_priority_wait))
        if is_next then chosen = candidate end
      end
      return chosen and chosen.ids[chosen.taken - chosen.offset + 1]
    end

    local function serve()
      local group = edit(chosen.group.name)
      chosen.taken, group[-chosen.priority] = chosen.taken + 1, next_number()
      if interval then api.set_not_before(group, math.max(group.not_before, now - burst_time) + interval) end
    end

    return next_id, serve
  end

  api.get, api.edit, api.prepare, api.limits_dead = get, edit, prepare_groups, max_dead_per_group < math.huge
  return api
end

-- Raises the format to 2, before the first change that an instance of format 1 would ignore, leak or corrupt.
local function raise_format()
  if groups then return end
  save()
  queue.format, groups = FORMAT, load_groups()
  groups.adopt()
  save()
end

-- How jobs move from one place to the next.

local function set_place(job, place)
  if groups and job.place then groups.count(job, -1) end
  job.place = place
  if groups and place then groups.count(job, 1) end
  write(job)
end

-- Moves a job to the sorted set of a place.
local function move(job, place, score)
  if groups and job.place ~= place then set_place(job, place) end
  job.place, job.score = place, score
  write(job)
  local set = SETS[place]
  if (set == DELAYED or set == RUNNING) and score < queue.next then queue.next = score end
  if set == DELAYED then wake(score) end
end

local function make_ready(job)
  move(job, 'r', next_number())
  if groups then job.ready = text(job.score) else wake_at = now end
end

local function place_in_line(job) return sized(job.key) .. digits(job.order) .. job.id end

-- The id of the first job in the line of a key.
local function first(key)
  local prefix = sized(key)
  local place = with_prefix(LINES, prefix, 0, 1)[1]
  return place and string.sub(place, #prefix + 17)
end

-- Puts a job at the end of its key's line.
local function join(job)
  job.order = text(next_number())
  if job.key == '' then return make_ready(job) end
  local is_first = not first(job.key)
  call('ZADD', LINES, 0, place_in_line(job))
  if is_first then make_ready(job) else move(job, 'l') end
end

-- If the job was the first one in its line, the next one can be taken.
local function leave_line(job)
  if job.key == '' or call('ZREM', LINES, place_in_line(job)) == 0 then return end
  local id = first(job.key)
  if not id then return end
  local follower = linked(id)
  if follower.place == 'l' then make_ready(follower) end
end

-- Returns whether the job had a successor.
local function drop_successor(job)
  if not job.has_successor then return false end
  call('HDEL', DETAILS, 'n' .. job.id, 'p' .. job.id, 'b' .. job.id)
  job.has_successor = nil
  write(job)
  return true
end

-- Deletes all that a job has besides its row and its payload.
local function drop_details(job)
  if job.has_attributes then call('HDEL', DETAILS, 'a' .. job.id) end
  job.has_attributes, job.is_cancelled = nil, nil
  drop_steps(job)
  drop_successor(job)
end

-- Gives a job the content of a push.
local function fill(job, push)
  if groups then drop_details(job) end
  job.attempts, job.fence, job.error = 0, 0, ''
  job.pushed, job.remember, job.payload = push.pushed, push.remember, push.payload
  if push.attributes ~= '' then
    call('HSET', DETAILS, 'a' .. job.id, push.attributes)
    job.has_attributes = true
  end
  write(job)
end

-- Queues a push. If `job` already has a place, the push replaces it.
local function enqueue(job, push)
  if job.place then
    leave_line(job)
    set_place(job, nil)
  end
  fill(job, push)
  job.key, job.group, job.priority = push.key, push.group, push.priority
  local due = push.due > now and push.due or job.key ~= '' and queue.backlog > 0 and queue.backlog
  if due then
    job.order = text(next_number())
    move(job, 'p', due)
  else
    join(job)
  end
  job.number = job.order
end

local function read_successor(id)
  local fields = call('HMGET', DETAILS, 'n' .. id, 'p' .. id, 'b' .. id)
  local pushed, due, remember, priority, size, rest = string.match(fields[1] or '', '^(%d+) (%d+) (%d+) (%d) (%d+) (.*)$')
  if not (pushed and fields[2] and fields[3]) then damaged('a successor is missing') end
  return {
    pushed = pushed, due = tonumber(due), remember = remember, priority = tonumber(priority), payload = fields[2],
    key = string.sub(rest, 1, tonumber(size)), group = string.sub(rest, size + 1), attributes = fields[3],
  }
end

-- Ends a job. Its id stays known for a while, in ENDED and in `outcome`, unless a successor takes over.
local function retire(job, outcome, result)
  if job.has_successor then return enqueue(job, read_successor(job.id)) end
  leave_line(job)
  if groups then drop_details(job) end
  set_place(job, nil)
  local expiry = now + job.remember
  job.outcome, job.result, job.expiry, jobs[job.id] = outcome, result, text(expiry), false
  -- The push time tells jobs with the same id apart, even if the clock stands still, as in a simulation.
  if tonumber(job.pushed) >= now then queue.pushed = math.max(queue.pushed or 0, job.pushed) end
  queue.next = math.min(queue.next, expiry)
end

-- Whether a job was removed while it ran. Its error is the fencing token of that attempt.
local function is_removed(job) return job.place == 't' and job.fence == 0 end

-- Returns the state of a job, and its due time if that is delayed.
local function state(job)
  local place = job.place
  -- With a successor, the id of a removed job has not reached a final state.
  if place == 't' then return is_removed(job) and not job.has_successor and 'cancelled' or 'running' end
  if SETS[place] ~= DELAYED then return place == 'd' and 'dead' or 'waiting' end
  local due = job.score or job.due or tonumber(call('ZSCORE', DELAYED, job.member) or 0)
  if due <= math.max(now, queue.backlog) then return 'waiting' end
  return 'delayed', due
end

-- Moves the jobs whose time has come.
local function advance()
  sweep()
  -- The last number is greater than the time if the clock went back.
  if queue.backlog == 0 and now < queue.next and queue.last < now + 1000000 then return end
  -- Then the jobs of a dead worker must not wait until it has caught up.
  local latest = now + queue.lease
  for _, id in ipairs(call('ZRANGEBYSCORE', RUNNING, '(' .. text(latest), '+inf', 'LIMIT', 0, MAX_MOVED)) do
    move(linked(id), 't', latest)
  end
  save()
  if groups then groups.advance() end
  for _, id in ipairs(call('ZRANGEBYSCORE', RUNNING, '-inf', text(now), 'LIMIT', 0, MAX_MOVED)) do
    local job = linked(id)
    -- A job that was removed or cancelled while it ran held its key until here.
    if is_removed(job) or job.is_cancelled then retire(job, CANCELLED) else make_ready(job) end
  end
  save()
  local due_by = math.max(now, queue.backlog)
  local due = call('ZRANGEBYSCORE', DELAYED, '-inf', text(due_by), 'LIMIT', 0, MAX_MOVED + 1)
  queue.backlog = #due > MAX_MOVED and due_by or 0
  for i = 1, math.min(#due, MAX_MOVED) do
    local job = linked(string.sub(due[i], 17))
    -- One that was pushed with a delay joins its line now. One that failed is still the first there.
    if job.place == 'p' then join(job) else make_ready(job) end
  end
  save()
  -- An idle queue gets few calls, and forgetting is cheap.
  forget(call('ZRANGEBYSCORE', ENDED, '-inf', text(now), 'LIMIT', 0, 16 * MAX_MOVED))
  queue.next = math.min(now + MAX_REST, groups and groups.next_time() or math.huge)
  for _, key in ipairs({DELAYED, RUNNING, ENDED}) do queue.next = math.min(queue.next, first_score(key) or queue.next) end
end

-- Counts, and how long workers may sleep.

-- Appends the numbers of groups and of blocked groups. Returns when the next one is unblocked.
local function add_group_counts(reply)
  local unblocked_at, blocked = first_score(BLOCKED), 0
  if unblocked_at then
    blocked = call('ZCOUNT', BLOCKED, '(' .. text(now), '+inf')
    if tonumber(call('ZSCORE', BLOCKED, '') or 0) > now then blocked = blocked - 1 end
  end
  add(reply, text(call('ZCARD', BUSIEST)), text(blocked))
  return unblocked_at
end

-- Appends the numbers of groups, blocked groups, waiting, running, delayed and dead jobs and remembered ids, how long the next
-- job has been ready, and whether the queue is paused. Returns what `rest` needs.
local function add_counts(reply)
  save()
  local total, running, delayed, dead = call('HLEN', JOBS), 0, 0, 0
  if total > 0 then
    running, delayed, dead = groups and queue.running or call('ZCARD', RUNNING), call('ZCARD', DELAYED), call('ZCARD', DEAD)
  end
  local waiting = total - running - delayed - dead
  local oldest, has_next, unblocked_at
  if groups then
    unblocked_at = add_group_counts(reply)
    oldest, has_next = groups.oldest_next()
  else
    add(reply, '0', '0')
    oldest = waiting > 0 and first_score(READY) or nil
  end
  if waiting > 0 and running + delayed == 0 and not (oldest or has_next or unblocked_at) then
    damaged('jobs wait, and none is next')
  end
  local due = queue.backlog > 0 and call('ZCOUNT', DELAYED, '-inf', text(queue.backlog)) or 0
  add(reply, text(waiting + due), text(running))
  add(reply, text(delayed - due), text(dead))
  -- The number of a job is about the time when it became ready.
  add(reply, text(call('ZCARD', ENDED)), oldest and text(math.max(now - oldest, 0)) or '')
  add(reply, text(queue.paused or 0))
  return oldest ~= nil, running, delayed, unblocked_at
end

-- For how long nobody has anything to take. An id that is forgotten gives nobody anything to do.
local function rest(has_ready, running, delayed, unblocked_at)
  local is_held_back = groups and groups.is_held_back()
  if has_ready and not is_held_back then return 0 end
  local due = math.min(queue.backlog > 0 and now or now + MAX_REST, unblocked_at or math.huge)
  if delayed > 0 then due = math.min(due, first_score(DELAYED)) end
  if running > 0 then due = math.min(due, first_score(RUNNING) or damaged('the running jobs are missing')) end
  return math.max(due - now, is_held_back and 1000 or 0)
end

function methods.counts(reply)
  advance()
  add_counts(reply)
end

if method == 'push' then
-- The first argument is 1 if the server's eviction policy has to be checked. Each job is an id, a key, a payload, a delay or
-- `@` and a due time, how long its id is remembered, the attributes, the group, the priority, and how it replaces a job:
-- empty for not at all, or `!` and any maximum postponement.
--
-- The reply for each is an error, or 1 if it is new and 0 if not, followed by the state. With `stops`, the reply ends with the
-- first error. The counts come last.
function methods.push(reply)
  local checks_eviction, stops = arguments(2)
  local ids, outcomes, expiries = every(9), {}, {}

  local function remembered(id)
    if outcomes[id] == nil then
      local state, expiry = outcome(id)
      outcomes[id], expiries[id] = state or false, expiry
    end
    return outcomes[id]
  end

  -- Runs before any other write, since a full server only rejects a script whose first write needs memory.
  local function check_server()
    for i, id in ipairs(ids) do
      if ARGV[position + 9 * i] ~= '' or not (jobs[id] or remembered(id)) then
        local info = checks_eviction == '1' and redis.pcall('INFO', 'memory')
        local policy = type(info) == 'string' and string.match(info, 'maxmemory_policy:(allkeys%S*)')
        if policy and not string.match(info, 'maxmemory:0%s') then error('EVICTS ' .. policy, 0) end
        return call('HSET', QUEUE, 'format', text(queue.format))
      end
    end
    -- Duplicates need no memory. This changes nothing, but a replica refuses it: it must not confirm a job that it may lose.
    call('HDEL', QUEUE, '')
  end

  local function inherit(push, pushed, replace)
    push.pushed, push.due = pushed, math.min(push.due, pushed + (tonumber(string.sub(replace, 2)) or math.huge))
  end

  local function replace_job(job, push, replace)
    if job.place == 't' or job.attempts > 0 or job.has_steps or job.has_successor then
      if job.has_successor then inherit(push, read_successor(job.id).pushed, replace) end
      local numbers = table.concat({push.pushed, text(push.due), push.remember, text(push.priority), text(#push.key)}, ' ')
      local row = numbers .. ' ' .. push.key .. push.group
      call('HSET', DETAILS, 'n' .. job.id, row, 'p' .. job.id, push.payload, 'b' .. job.id, push.attributes)
      job.has_successor = true
      return write(job)
    end
    inherit(push, job.pushed, replace)
    local is_same = job.key == push.key and job.group == push.group and job.priority == push.priority
    if is_same and push.due <= now and state(job) == 'waiting' then fill(job, push) else enqueue(job, push) end
  end

  prepare(ids)
  check_server()
  advance()
  local dead = call('ZCARD', DEAD)
  local count = call('HLEN', JOBS) - dead

  local function rejection(group)
    local dead_limit = groups and groups.limits_dead and max_dead + max_jobs - count
    if count >= tonumber(max_jobs) then return 'FULL ' .. text(count) .. ' ' .. max_jobs .. ' jobs' end
    if dead >= (dead_limit or tonumber(max_dead)) then
      return 'FULL ' .. text(dead) .. ' ' .. (dead_limit and text(dead_limit) or max_dead) .. ' dead jobs'
    end
    return groups and groups.rejection(group)
  end

  local function push_one(id, key, payload, due, remember, attributes, group, priority, replace)
    local job = jobs[id]
    if replace == '' and (job or remembered(id)) then return '0' .. (job and state(job) or outcomes[id]) end
    local taken_time = math.max(job and job.pushed or 0, queue.pushed or 0)
    local pushed = taken_time >= now and taken_time < now + 1000000 and taken_time + 1 or now
    local push = {
      key = key, payload = payload, pushed = text(pushed), remember = remember, attributes = attributes, group = group,
      priority = tonumber(priority), due = tonumber(string.match(due, '^@(%d+)$') or now + due),
    }
    if replace ~= '' or attributes ~= '' or group ~= '' or push.priority ~= NORMAL or group_limits ~= '' then raise_format() end
    if job and job.place ~= 'd' then
      replace_job(job, push, replace)
      return '1' .. state(job)
    end
    local problem = rejection(group)
    if problem then return problem end
    if job then
      dead = dead - 1
    else
      remembered(id)
      if expiries[id] then forget({id}) end
      job = blank_job(id)
      jobs[id] = job
    end
    count = count + 1
    enqueue(job, push)
    return '1' .. state(job)
  end

  for _ = 1, #ids do
    local result = push_one(arguments(9))
    add(reply, result)
    if stops == '1' and string.sub(result, 1, 4) == 'FULL' then break end
  end
  add_counts(reply)
end

elseif method == 'take' or method == 'update' then
-- Starting, renewing and ending attempts.

-- The job of an attempt, if the attempt has not ended and no other one followed. Its lease may have expired.
local function held(id, fence)
  local job = read(id)
  return job and job.fence == tonumber(fence) and job.fence > 0 and job
end

-- Arguments: how many jobs to take, how many bytes they may have, whether the caller subscribes to wakeups, and the outcomes.
-- Each is an id, a fencing token, a word, a delay, and an error or a result.
--
-- Returns the time, the number of jobs, the jobs, the counts, and how long nobody has anything to take.
function methods.take(reply)
  local most, room, subscribes = arguments(3)
  local expiry = now + lease
  most, room = tonumber(most), tonumber(room)

  local function finish(id, fence, how, delay, message)
    local job = read(id)
    -- A job that was removed during this attempt frees its key, whatever the outcome.
    if job and is_removed(job) and job.error == '!' .. fence then return retire(job, CANCELLED) end
    if not held(id, fence) then return end
    -- The same outcome may be reported again, if the reply was lost.
    job.fence = 0
    if how == 'finished' or how == 'succeeded' then return retire(job, SUCCEEDED, how == 'succeeded' and message or nil) end
    if job.is_cancelled or how == 'given up' and job.has_successor then return retire(job, CANCELLED) end
    if how ~= 'failed' and how ~= 'given up' then job.attempts = math.max(job.attempts - 1, 0) end
    if how ~= 'snoozed' and how ~= 'given back' then job.error = '!' .. message end
    if how == 'given up' then
      leave_line(job)
      move(job, 'd', next_number())
    elseif how == 'given back' then
      make_ready(job)
    else
      move(job, 'f', now + delay)
    end
  end

  local function in_order()
    local ids, i = call('ZRANGE', READY, 0, most - 1), 1
    prepare(ids)
    return function() return ids[i] end, function() i = i + 1 end
  end

  local function start(job, payload)
    local was_interrupted = job.fence > 0 and '1 ' or '0 '
    job.fence, job.attempts = next_number(), job.attempts + 1
    queue[SERVED[job.priority]] = job.fence
    move(job, 't', expiry)
    -- Every string of a reply has a cost, so the numbers share one.
    add(reply, job.id, was_interrupted .. text(job.fence) .. ' ' .. text(job.attempts) .. ' ' .. text(job.priority) .. ' '
      .. job.pushed)
    add(reply, job.key, job.group)
    add(reply, job.error)
    room = room - add_content(reply, job, payload)
  end

  if group_limits ~= '' then raise_format() end
  advance()
  local ids = every(5)
  prepare(ids)
  for _ = 1, #ids do finish(arguments(5)) end
  save()

  add(reply, text(now), '0')
  local count_at, count = #reply, 0
  if most > 0 then
    local next_id, serve = (groups and groups.scheduler or in_order)(most)
    while count < most and (room > 0 or count == 0) do
      local id = next_id()
      local payload = id and fitting_payload(id, room, count == 0)
      if not payload then break end
      serve()
      start(linked(id), payload)
      count = count + 1
    end
  end
  reply[count_at] = text(count)
  local sleep = rest(add_counts(reply))
  add(reply, text(sleep))
  -- Other workers only care about what this call has left for them.
  wake_at = has_changed and now + sleep or nil
  return sleep, subscribes == '1'
end

-- Each update is an id, a fencing token, whether it renews the lease, any progress, the number of steps, and the name and value
-- of each step. The reply for each is `held`, `cancelled` or `lost`.
function methods.update(reply)
  local updates, ids = {}, {}
  while position < #ARGV do
    local id, fence, renews, progress, steps = arguments(5)
    add(updates, {fence = fence, renews = renews == '1', progress = progress, first = position + 1, steps = tonumber(steps)})
    add(ids, id)
    position = position + 2 * steps
  end
  prepare(ids)

  local function store_steps(job, update)
    local prefix, fields, members = 's' .. sized(job.id), {}, {}
    for i = update.first, update.first + 2 * update.steps - 1, 2 do
      add(fields, prefix .. ARGV[i], ARGV[i + 1])
      add(members, '0', prefix .. ARGV[i])
    end
    for_all('HSET', DETAILS, fields)
    for_all('ZADD', INDEX, members)
    job.has_steps, job.attempts = true, 1
  end

  for i, update in ipairs(updates) do
    local job = held(ids[i], update.fence)
    if job and (update.progress ~= '' or update.steps > 0 or group_limits ~= '') then raise_format() end
    -- After its lease has expired, an attempt needs a slot again.
    if job and job.place ~= 't' and groups and not groups.has_slot(job.group) then job = nil end
    if job and update.renews then
      move(job, 't', now + lease)
      if update.progress ~= '' then job.progress = update.progress end
      if update.steps > 0 then store_steps(job, update) end
    end
    add(reply, not job and 'lost' or job.is_cancelled and 'cancelled' or 'held')
  end
end

else
-- The commands of an operator. Each returns how many things it has changed.

-- Calls `change` with each job whose id is among the arguments.
local function for_jobs(reply, change)
  advance()
  local ids, count = every(1), 0
  prepare(ids)
  for _, id in ipairs(ids) do
    if jobs[id] and change(jobs[id]) then count = count + 1 end
  end
  add(reply, text(count))
end

local function retry(job)
  if job.place ~= 'd' then return false end
  job.attempts = 0
  join(job)
  return true
end

function methods.retry(reply) for_jobs(reply, retry) end

function methods.restart(reply)
  for_jobs(reply, function(job)
    if job.place == 'd' then drop_steps(job) end
    return retry(job)
  end)
end

function methods.remove(reply)
  for_jobs(reply, function(job)
    if is_removed(job) then return drop_successor(job) end
    drop_successor(job)
    if job.place == 't' then
      -- Its worker doesn't know yet, so the job keeps its key until the attempt ends or its lease expires.
      job.fence, job.error = 0, '!' .. text(job.fence)
      write(job)
    else
      retire(job, CANCELLED)
    end
    return true
  end)
end

function methods.cancel(reply)
  for_jobs(reply, function(job)
    if is_removed(job) then return drop_successor(job) end
    drop_successor(job)
    if job.is_cancelled then return false end
    if job.place == 't' then
      raise_format()
      job.is_cancelled = true
      write(job)
    else
      retire(job, CANCELLED)
    end
    return true
  end)
end

local function set_paused(reply, paused)
  if paused == (queue.paused or 0) then return add(reply, '0') end
  raise_format()
  queue.paused, has_changed = paused, true
  wake(now)
  add(reply, '1')
end

function methods.pause(reply) set_paused(reply, 1) end

function methods.resume(reply) set_paused(reply, 0) end

function methods.pause_group(reply)
  raise_format()
  local group = groups.edit(arguments(1))
  add(reply, group.is_paused and '0' or '1')
  group.is_paused = true
end

function methods.delay_group(reply)
  local name, delay = arguments(2)
  raise_format()
  local is_later = now + delay > groups.get(name).not_before
  if is_later then groups.set_not_before(groups.edit(name), now + delay) end
  add(reply, is_later and '1' or '0')
end

function methods.resume_group(reply)
  local group = groups and groups.get(arguments(1))
  if not (group and (group.is_paused or group.not_before > now)) then return add(reply, '0') end
  groups.edit(group.name).is_paused = false
  if group.not_before > now then groups.set_not_before(group, now) end
  add(reply, '1')
end

-- Looking up jobs and groups.

-- Returns the state of an id, or nil if it is unknown. For a delayed job, it also returns the due time, and for an ended one
-- the expiry of the id.
local function state_of(id)
  if jobs[id] then return state(jobs[id]) end
  return outcome(id)
end

-- Appends a record, and returns the size of its content. After the id and the state comes a letter for what follows: `j` for
-- the fields of a job, `r` for a result, `e` for nothing because the result was evicted, or none.
local function add_record(reply, id, state, time, payload, is_full)
  local job = state ~= 'cancelled' and jobs[id]
  add(reply, id, state)
  if not job then
    local row = state == 'succeeded' and queue.result_bytes and call('HGET', DETAILS, 'o' .. id) or ''
    local expiry, size = string.match(row, '^(%d+) (%d*)$')
    local has_result = expiry and tonumber(expiry) == time
    local result = has_result and size ~= '' and is_full
      and (call('HGET', DETAILS, 'r' .. id) or damaged('a result is missing'))
    if result then add(reply, 'r', result) else add(reply, has_result and size == '' and 'e' or '') end
    return result and #result or 0
  end
  add(reply, 'j', job.key)
  add(reply, job.group, text(job.priority))
  add(reply, text(job.attempts), text(math.max(now - job.pushed, 0)))
  -- A fencing token is about the time when its attempt started.
  local fence = is_removed(job) and tonumber(string.sub(job.error, 2)) or job.fence
  add(reply, time and text(time - now) or '', state == 'running' and text(math.max(now - fence, 0)) or '')
  add(reply, job.progress or '', is_removed(job) and '' or job.error)
  add(reply, (job.is_cancelled or is_removed(job)) and '1' or '0', job.has_successor and '1' or '0')
  return is_full and add_content(reply, job, payload) or 0
end

-- Arguments: whether the records are complete, how many bytes they may have, and ids. Returns the records that fit.
function methods.find(reply)
  local detail, room = arguments(2)
  local ids, is_full = every(1), detail == '1'
  room = tonumber(room)
  advance()
  prepare(ids)
  for i, id in ipairs(ids) do
    local payload = is_full and jobs[id] and fitting_payload(id, room, i == 1)
    if room <= 0 or is_full and jobs[id] and not payload then break end
    local state, time = state_of(id)
    room = room - add_record(reply, id, state or 'unknown', time, payload, is_full)
  end
end

function methods.dead(reply)
  local after, most, room = arguments(3)
  local rows, ids = call('ZRANGEBYSCORE', DEAD, '(' .. after, '+inf', 'WITHSCORES', 'LIMIT', 0, most), {}
  for i = 1, #rows / 2 do ids[i] = rows[2 * i - 1] end
  prepare(ids)
  room = tonumber(room)
  for i, id in ipairs(ids) do
    local payload = fitting_payload(id, room, i == 1)
    if not payload then break end
    local job = linked(id)
    room = room - #payload
    add(reply, text(tonumber(rows[2 * i])), text(job.attempts))
    add(reply, id, job.key)
    add(reply, payload, text(math.max(now - job.pushed, 0)))
    add(reply, job.error)
  end
end

-- Arguments: `named` and a name, or `busiest` or `blocked` and a number.
function methods.groups(reply)
  local query, argument = arguments(2)
  advance()
  local api, names, most = groups or load_groups(), {argument}, query == 'named' and 1 or tonumber(argument)
  if query == 'busiest' then
    names = call('ZRANGE', BUSIEST, 0, most)
  elseif query == 'blocked' then
    names = call('ZRANGEBYSCORE', BLOCKED, '(' .. text(now), '+inf', 'LIMIT', 0, most + 1)
  end
  api.prepare(names)
  for _, name in ipairs(names) do
    local group = api.get(name)
    if name ~= '' and most > 0 then
      most = most - 1
      add(reply, name, text(group.jobs - group.running - group.delayed))
      add(reply, text(group.running), text(group.delayed))
      add(reply, text(group.dead), group.is_paused and '1' or '0')
      add(reply, group.not_before > now and text(group.not_before - now) or '')
    end
  end
end

-- Arguments: a state, which may be empty with a group; a group, which may be empty; a cursor, which is empty at first; and a
-- limit. Returns the next cursor, which is empty at the end, and records.
--
-- A list goes through one or more sources. The cursor has the letter of a source, the score and member of the last entry
-- that was looked at, and a horizon: the last number when the list reached the ready jobs. A job in line is still waiting once
-- it is ready, so the horizon tells whether it is listed with the ready jobs or with the lines.
function methods.list(reply)
  local MIN_LOOK = 128
  local wanted, group, cursor, limit = arguments(4)
  local letter, horizon, after_score, after = string.match(cursor, '^(%l)(%d+) (%d+) (.*)$')
  local function refuse() error('CURSOR', 0) end
  if cursor ~= '' and (not letter or #horizon > 16 or #after_score > 16) then refuse() end
  advance()
  horizon = (not letter or letter == 'b') and queue.last or tonumber(horizon)
  after_score, limit = tonumber(after_score or 0), tonumber(limit)

  -- `<` follows the server's locale.
  local function is_before(one, other)
    for i = 1, math.min(#one, #other) do
      local a, b = string.byte(one, i), string.byte(other, i)
      if a ~= b then return a < b end
    end
    return #one < #other
  end

  -- The rank of the first entry after the cursor, whose own entry may be gone.
  local function rank_after(key)
    if tonumber(call('ZSCORE', key, after) or '') == after_score then return call('ZRANK', key, after) + 1 end
    local low = call('ZCOUNT', key, '-inf', '(' .. text(after_score))
    local high = call('ZCOUNT', key, '-inf', text(after_score))
    while low < high do
      local middle = math.floor((low + high) / 2)
      if is_before(after, call('ZRANGE', key, middle, middle)[1]) then high = middle else low = middle + 1 end
    end
    return low
  end

  -- A source returns up to `count` entries after the cursor. This one has the scores above `min` and up to `max`.
  local function by_score(key, min, max)
    return function(count)
      local rank = math.max(after and rank_after(key) or 0, min and call('ZCOUNT', key, '-inf', text(min)) or 0)
      local rows, entries = call('ZRANGE', key, rank, rank + count - 1, 'WITHSCORES'), {}
      for i = 1, #rows / 2 do
        local member, score = rows[2 * i - 1], tonumber(rows[2 * i])
        if max and score > max then break end
        entries[i] = {member = member, score = score, id = key == DELAYED and string.sub(member, 17) or member, key = key}
      end
      return entries
    end
  end

  -- Each member has a tag, a sized name, `skip` more bytes, a number and an id.
  local function by_name(key, prefix, tag, skip)
    return function(count)
      if after and string.sub(after, 1, #prefix) ~= prefix then refuse() end
      local entries, min = {}, after and '(' .. after or '[' .. prefix
      for i, member in ipairs(call('ZRANGEBYLEX', key, min, '(' .. prefix .. '\255', 'LIMIT', 0, count)) do
        local id_at = #tag + 3 + string.sub(member, #tag + 1, #tag + 3) + skip + 17
        entries[i] = {member = member, score = 0, id = string.sub(member, id_at)}
      end
      return entries
    end
  end

  local function was_ready(job)
    return job.place == 'r' and tonumber(job.set == INDEX and job.ready or call('ZSCORE', READY, job.id) or 0) <= horizon
  end

  local due_by = math.max(now, queue.backlog)
  local function is_current(entry, _, expiry) return entry.score == expiry end
  -- Each source may have a condition besides the state.
  local SOURCES = {
    r = {by_score(READY, nil, horizon)},
    q = {by_name(INDEX, 'r', 'r', 1), function(_, job) return was_ready(job) end},
    l = {by_name(LINES, '', '', 0), function(_, job) return job.place == 'l' or job.place == 'r' and not was_ready(job) end},
    b = {by_score(DELAYED, nil, due_by)},
    p = {by_score(DELAYED, due_by)},
    t = {by_score(RUNNING)},
    d = {by_score(DEAD)},
    s = {by_score(SUCCEEDED, now), is_current},
    c = {by_score(CANCELLED, now), is_current},
    e = {by_score(ENDED, now)},
    g = {by_name(INDEX, 'g' .. sized(group), 'g', 0), function(_, job) return state(job) ~= 'cancelled' end},
  }
  local LETTERS = {waiting = 'brql', delayed = 'p', running = 't', dead = 'd', succeeded = 's', cancelled = 'ct', ended = 'e'}
  local letters = group ~= '' and 'g' or LETTERS[wanted] or ''

  add(reply, '')
  local cursor_at, look = #reply, math.max(limit + 1, MIN_LOOK)
  for i = letter and (string.find(letters, letter) or refuse()) or 1, #letters do
    letter = string.sub(letters, i, i)
    local source, accepts = unpack(SOURCES[letter])
    local entries, ids = source(look), {}
    for j, entry in ipairs(entries) do ids[j] = entry.id end
    prepare(ids)
    for _, entry in ipairs(entries) do
      local job = jobs[entry.id]
      if not job and not string.find('sce', letter) then damaged('a job is missing') end
      if entry.key == DELAYED then job.due = entry.score end
      local state, time = state_of(entry.id)
      if state and (state == wanted or wanted == '') and (not accepts or accepts(entry, job, time)) then
        if limit == 0 then return end
        add_record(reply, entry.id, state, time)
        limit = limit - 1
      end
      reply[cursor_at] = letter .. text(horizon) .. ' ' .. text(entry.score) .. ' ' .. entry.member
    end
    look, after = look - #entries, nil
    if look == 0 then return end
  end
  reply[cursor_at] = ''
end

end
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
local stored = {format = nil, last = nil, lease = 0, next = 0, backlog = 0, asleep = 0, sweep = 0, muted = nil, served2 = nil}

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
  queue.lease = math.max(queue.lease, lease)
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
end)()
