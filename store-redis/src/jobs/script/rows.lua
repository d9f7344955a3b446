-- Reading and writing jobs.
--
-- The place of a job is `r` (ready), `l` (in line behind a job with the same key), `p` (pushed with a delay), `f` (delayed after
-- an attempt), `t` (taken), `d` (dead), or nil once it has ended. Those in line are only in LINES.
local SETS = {r = READY, p = DELAYED, f = DELAYED, t = RUNNING, d = DEAD}

-- The jobs that this call knows, by id; false for those that don't exist.
local jobs = {}
-- Those that `save` has to write.
local changed = {}

-- Adds to a list that is only created when it is needed, and returns it.
local function append(list, job)
  if list then list[#list + 1] = job end
  return list or {job}
end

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
    marks = NO_MARKS,
  }
end

-- Returns the job, and whether it has marks.
local function parse(id, row)
  local job = blank_job(id)
  if string.byte(row) == 43 then row = parse_extension(job, row) end
  local place, order, current, attempts, fence, pushed, marked, remember, size, rest =
    string.match(row, '^(%l) (%d+) (0?)(%d+) (%d+) (%d+) (0?)(%d+) (%d+) (.*)$')
  if not place then damaged('a job has an unknown state') end
  job.place, job.order, job.attempts, job.fence = place, order, tonumber(attempts), tonumber(fence)
  job.pushed, job.remember, job.is_current = pushed, remember, current == MARKED
  job.key, job.error = string.sub(rest, 1, tonumber(size)), string.sub(rest, size + 1)
  job.set, job.member, job.listed = location(job)
  return job, marked == MARKED
end

-- A job that uses nothing of format 2 has a row of format 1.
local function row(job)
  local marked, removed_fence = job.stored_marks and MARKED or '', job.marks.removed_fence
  -- An older worker only frees the key of a removed job if it finds its fencing token in place of the error.
  local plain = job.place .. ' ' .. job.order .. ' ' .. marked .. text(job.attempts) .. ' ' .. text(job.fence) .. ' '
    .. job.pushed .. ' ' .. marked .. job.remember .. ' ' .. text(#job.key) .. ' ' .. job.key
    .. (removed_fence and '!' .. text(removed_fence) or job.error)
  if not groups then return plain end
  local flags = (job.has_attributes and 'a' or '') .. (job.has_steps and 's' or '') .. (job.has_successor and 'n' or '')
    .. (job.is_cancelled and 'c' or '')
  if flags == '' and job.group == '' and job.priority == NORMAL and not job.progress then return plain end
  return '+' .. text(job.priority) .. ' ' .. flags .. ' ' .. (job.listed and job.number or '') .. ' '
    .. (job.set == INDEX and job.ready or '') .. ' ' .. (job.progress or '') .. ' ' .. text(#job.group) .. ' ' .. job.group
    .. plain
end

-- Reads several jobs with one command, and their marks with another.
local function prepare(ids)
  if #ids == 0 then return end
  local marked, removed
  for i, row in ipairs(call('HMGET', JOBS, unpack(ids))) do
    local id = ids[i]
    if jobs[id] == nil and row then
      local job, has_marks = parse(id, row)
      jobs[id] = job
      if has_marks then marked = append(marked, job) end
      if job.fence == 0 and job.place == 't' then removed = append(removed, job) end
    elseif jobs[id] == nil then
      jobs[id] = false
    end
  end
  if marked then read_marks(marked) end
  for i = 1, removed and #removed or 0 do
    -- An older script that removes a running job stores the fencing token as its error, or not at all.
    local job = removed[i]
    if job.marks == NO_MARKS then job.marks = {} end
    job.marks.removed_fence = job.marks.removed_fence or tonumber(string.match(job.error, '^!(%d+)$') or 0)
    job.error = ''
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

-- Returns the marks of a job for the caller to change.
local function mark(job)
  if job.marks == NO_MARKS then job.marks = {} end
  write(job)
  return job.marks
end

-- Writes the jobs and groups that have changed.
local function save()
  if groups then groups.save() elseif #changed == 0 then return end
  local rows, payloads, ended, gone, marked = {}, {}, {}, {}, nil
  for i = 1, #changed do
    local job = changed[i]
    if job.marks ~= NO_MARKS or job.stored_marks then marked = append(marked, job) end
  end
  if marked then save_marks(marked) end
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

-- Appends the history if the marks say that there is one, the payload, the attributes, the number of steps, and the name and
-- value of each. Returns their size.
local function add_content(reply, job, payload)
  local attributes = job.has_attributes and (call('HGET', DETAILS, 'a' .. job.id) or damaged('a job has no headers')) or ''
  local size = #payload + #attributes
  if job.marks.has_history then
    local history = call('HGET', DETAILS, 'h' .. job.id) or ''
    add(reply, history)
    size = size + #history
  end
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

