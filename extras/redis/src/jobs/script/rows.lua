-- Reading and writing jobs.

-- The sorted set of each place. Jobs in line are only in LINES.
local SETS = {
  [Place.READY] = READY, [Place.SCHEDULED] = DELAYED, [Place.DEFERRED] = DELAYED, [Place.RUNNING] = RUNNING, [Place.DEAD] = DEAD,
}

-- The jobs that this call knows, by id; false for those that don't exist.
local jobs = {}
-- Those that `save` has to write.
local changed = {}
-- What `save` has to write for them: ids with rows, ids with payloads, the ids of ended jobs, and expiries with those ids.
local new_rows, new_payloads, gone, succeeded, cancelled = {}, {}, {}, {}, {}

-- Adds to a list that is only created when it is needed, and returns it.
local function append(list, job)
  if list then list[#list + 1] = job end
  return list or {job}
end

-- The prefix of a group's ready jobs in INDEX, or nil if they are in READY.
local function ready_prefix(group, priority)
  if group ~= '' or priority ~= NORMAL then return Index.READY .. sized(group) .. text(priority) end
end

-- Returns the sorted set of a job's place, and its member there. Jobs that are due at the same time keep their order.
local function location(job)
  local set, id = SETS[job.place], job.id
  if set == DELAYED then return set, digits(job.order) .. id end
  local prefix = groups and set == READY and ready_prefix(job.group, job.priority)
  if prefix then return INDEX, prefix .. digits(job.ready) .. id end
  return set, id
end

-- Returns the member of INDEX that lists a job in its group, or nil without a group.
local function listing(id, group, number)
  if group and group ~= '' then return Index.LISTED .. sized(group) .. digits(number) .. id end
end

-- Reads the part of a row that format 2 adds, and returns where the rest starts.
local function parse_extension(job, row)
  local priority, flags, number, ready, progress, size, at = string.match(row, '^%+(%d) (%l*) (%d*) (%d*) (%d*) (%d+) ()')
  if not priority then return 1 end
  local rest_at = at + number_of(size)
  job.priority, job.group, job.number, job.ready = number_of(priority), string.sub(row, at, rest_at - 1), number, ready
  if progress ~= '' then job.progress = progress end
  if flags ~= '' then
    job.has_attributes, job.has_steps = string.find(flags, Flag.ATTRIBUTES), string.find(flags, Flag.STEPS)
    job.has_successor, job.is_cancelled = string.find(flags, Flag.SUCCESSOR), string.find(flags, Flag.CANCELLED)
  end
  return rest_at
end

-- Names the usual fields, because growing a table is slow. `set`, `member` and the `listed_` fields say what is stored.
local function blank_job(id)
  return {
    id = id, place = nil, order = nil, attempts = nil, fence = nil, pushed = nil, remember = nil, key = nil, error = nil,
    group = '', priority = NORMAL, set = nil, member = nil, score = nil, payload = nil, is_changed = nil, marks = NO_MARKS,
    listed_group = nil, listed_number = nil,
  }
end

-- Returns the job, and whether it has marks.
local function parse(id, row)
  local job = blank_job(id)
  local at = string.sub(row, 1, 1) == EXTENDED and parse_extension(job, row) or 1
  local place, order, current, attempts, fence, pushed, marked, remember, size, rest =
    string.match(row, '^(%l) (%d+) (0?)(%d+) (%d+) (%d+) (0?)(%d+) (%d+) (.*)$', at)
  if not place then damaged('a job has an unknown state') end
  job.place, job.order, job.attempts, job.fence = place, order, number_of(attempts), number_of(fence)
  job.pushed, job.remember, job.is_current = pushed, remember, current == MARKED
  if size == '0' then
    job.key, job.error = '', rest
  else
    job.key, job.error = string.sub(rest, 1, number_of(size)), string.sub(rest, number_of(size) + 1)
  end
  job.listed_group, job.listed_number, job.set, job.member = job.group, job.number, location(job)
  return job, marked == MARKED
end

-- A job that uses nothing of format 2 has a row of format 1.
local function row(job)
  local marked = job.stored_marks and MARKED or ''
  local plain = job.place .. ' ' .. job.order .. ' ' .. marked .. text(job.attempts) .. ' ' .. text(job.fence) .. ' '
    .. job.pushed .. ' ' .. marked .. job.remember .. ' ' .. text(#job.key) .. ' ' .. job.key .. job.error
  if not groups then return plain end
  local flags = (job.has_attributes and Flag.ATTRIBUTES or '') .. (job.has_steps and Flag.STEPS or '')
    .. (job.has_successor and Flag.SUCCESSOR or '') .. (job.is_cancelled and Flag.CANCELLED or '')
  if flags == '' and job.group == '' and job.priority == NORMAL and not job.progress then return plain end
  return EXTENDED .. text(job.priority) .. ' ' .. flags .. ' ' .. (job.group ~= '' and job.number or '') .. ' '
    .. (job.set == INDEX and job.ready or '') .. ' ' .. (job.progress or '') .. ' ' .. text(#job.group) .. ' ' .. job.group
    .. plain
end

-- Reads several jobs with one command, and their marks with another.
--
-- `shortcut` gets the index and the row of each job that this call doesn't know yet. If it returns true, the row is not parsed.
local function prepare(ids, shortcut)
  if #ids == 0 then return end
  local marked, removed
  local rows = call('HMGET', JOBS, unpack(ids))
  for i = 1, #ids do
    local id, row = ids[i], rows[i]
    if jobs[id] == nil and not row then
      jobs[id] = false
    elseif jobs[id] == nil and not (shortcut and shortcut(i, row)) then
      local job, has_marks = parse(id, row)
      jobs[id] = job
      if has_marks then marked = append(marked, job) end
      if job.fence == 0 and job.place == Place.RUNNING then removed = append(removed, job) end
    end
  end
  if marked then read_marks(marked) end
  for i = 1, removed and #removed or 0 do
    -- Without marks, a removed job has the fencing token as its error, or not at all.
    local job = removed[i]
    if job.marks == NO_MARKS then job.marks = {} end
    job.marks.removed_fence = job.marks.removed_fence or tonumber(string.match(job.error, '^' .. HAS_ERROR .. '(%d+)$') or 0)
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
  if groups then groups.save() elseif #changed + #new_rows + #gone == 0 then return end
  local marked, with_results
  for i = 1, #changed do
    local job = changed[i]
    if job.marks ~= NO_MARKS or job.stored_marks then marked = append(marked, job) end
  end
  if marked then save_marks(marked) end
  for i = 1, #changed do
    local job = changed[i]
    local set, member = location(job)
    if set and job.score then enter(set, set == INDEX and '0' or text(job.score), member) end
    if job.set and (set ~= job.set or member ~= job.member) then leave(job.set, job.member) end
    local group = job.place and job.group
    if group ~= job.listed_group or job.number ~= job.listed_number then
      reindex(listing(job.id, job.listed_group, job.listed_number), listing(job.id, group, job.number))
    end
    job.set, job.member, job.listed_group, job.listed_number = set, member, group, job.number
    if job.place then
      add(new_rows, job.id, row(job))
      if job.payload then add(new_payloads, job.id, job.payload) end
    else
      add(gone, job.id)
      add(job.outcome == SUCCEEDED and succeeded or cancelled, job.expiry, job.id)
      if job.result then with_results = append(with_results, job) end
    end
    job.score, job.payload, job.is_changed = nil, nil, nil
  end
  for_all('HSET', PAYLOADS, new_payloads)
  for key, members in pairs(entering) do for_all('ZADD', key, members) end
  for_all('HSET', JOBS, new_rows)
  if #gone > 0 then
    for_all('ZADD', ENDED, succeeded)
    for_all('ZADD', SUCCEEDED, succeeded)
    for_all('ZADD', ENDED, cancelled)
    for_all('ZADD', CANCELLED, cancelled)
    if with_results then store_results(with_results) end
    for_all('HDEL', JOBS, gone)
    for_all('HDEL', PAYLOADS, gone)
    gone, succeeded, cancelled = {}, {}, {}
  end
  for key, members in pairs(leaving) do for_all('ZREM', key, members) end
  changed, new_rows, new_payloads, entering, leaving = {}, {}, {}, {}, {}
end

-- Returns the fields in DETAILS that hold the steps of a job, which are also their members in INDEX, and their prefix.
local function step_fields(job)
  local prefix = Detail.STEP .. sized(job.id)
  return with_prefix(INDEX, prefix, 0, -1), prefix
end

local function drop_steps(job)
  if job.has_steps then
    local fields = step_fields(job)
    for_all('HDEL', DETAILS, fields)
    for_all('ZREM', INDEX, fields)
  end
  job.has_steps, job.progress = nil, nil
end

-- Appends the history if the marks say that there is one, the payload, the attributes, the number of steps, and the name and
-- value of each. Returns their size.
local function add_content(reply, job, payload)
  local attributes = job.has_attributes
    and (call('HGET', DETAILS, Detail.ATTRIBUTES .. job.id) or damaged('a job has no headers')) or ''
  local size = #payload + #attributes
  if job.marks.has_history then
    local history = call('HGET', DETAILS, Detail.HISTORY .. job.id) or ''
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
  for start = 1, #fields, MAX_UNPACKED do
    for i, value in ipairs(call('HMGET', DETAILS, unpack(fields, start, math.min(start + MAX_UNPACKED - 1, #fields)))) do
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

