-- Marks: what the row of a job has no room for, such as the reason for a delay. Only jobs that need marks have any.
--
-- Older scripts don't know them, so a leading zero on a number says whether they still apply. Those scripts accept it, and
-- lose it exactly when it is no longer true:
--
--   on                     it says                         an older script drops it when it
--   `remember` of a job    the job has marks               puts another job under this id
--   `attempts` of a job    its CURRENT marks are valid     changes the job in any way
--   `due` of a successor   the `successor_` marks are its  stores another successor
--
-- They also end jobs without deleting their marks, which `sweep_marks` does later.
local MARKED = '0'
-- Shared by all jobs without marks, and never changed.
local NO_MARKS = {}

-- Returns words such as `is_woken` and `reason=sleeping`.
local function encode_marks(marks)
  local words = {}
  for name, value in pairs(marks) do
    add(words, value == true and name or name .. '=' .. (type(value) == 'number' and text(value) or value))
  end
  table.sort(words)
  return table.concat(words, ' ')
end

-- Reads the marks of jobs whose rows say that they have some.
local function read_marks(marked)
  local CURRENT = {reason = true, error_kind = true, is_displaced = true, is_woken = true, died = true, removed_fence = true}
  local fields = {}
  for i, job in ipairs(marked) do fields[i] = Detail.MARKS .. job.id end
  for i, stored in ipairs(call('HMGET', DETAILS, unpack(fields))) do
    local job, marks = marked[i], {}
    for name, value in string.gmatch(stored or '', '([%l_]+)=?(%w*)') do
      if job.is_current or not CURRENT[name] then marks[name] = value == '' or tonumber(value) or value end
    end
    job.marks, job.stored_marks = marks, stored
  end
end

-- Writes the marks and the histories of jobs that have changed.
local function save_marks(marked)
  local fields, gone = {}, {}
  for _, job in ipairs(marked) do
    local field, marks = Detail.MARKS .. job.id, job.place and next(job.marks) and encode_marks(job.marks) or nil
    if marks and marks ~= job.stored_marks then add(fields, field, marks) end
    if marks and job.history then add(fields, Detail.HISTORY .. job.id, job.history) end
    if marks and not job.stored_marks then
      enter(INDEX, '0', field)
      queue.new_marks = (queue.new_marks or 0) + 1
    elseif job.stored_marks and not marks then
      leave(INDEX, field)
      add(gone, field, Detail.HISTORY .. job.id)
    end
    job.stored_marks, job.history = marks, nil
  end
  for_all('HSET', DETAILS, fields)
  for_all('HDEL', DETAILS, gone)
end

-- Looks at the next few marks, and deletes those without a job. It runs once a minute, again while it finds many, and often
-- enough to look at marks four times as fast as jobs get them.
local function sweep_marks()
  local BATCH = 4 * MAX_MOVED
  local due = queue.marks_sweep or 0
  if queue.new_marks < MAX_MOVED and now < due and due <= now + MAX_REST then return end
  local after = call('HGET', DETAILS, Detail.SWEEP_CURSOR)
  local min = after and '(' .. after or '[' .. Detail.MARKS
  local members = call('ZRANGEBYLEX', INDEX, min, '(' .. Detail.MARKS .. LAST_BYTE, 'LIMIT', 0, BATCH)
  local ids, orphans, histories = {}, {}, {}
  for i, member in ipairs(members) do ids[i] = string.sub(member, #Detail.MARKS + 1) end
  for i, row in ipairs(#ids > 0 and call('HMGET', JOBS, unpack(ids)) or {}) do
    if not row then
      add(orphans, members[i])
      add(histories, Detail.HISTORY .. ids[i])
    end
  end
  for_all('HDEL', DETAILS, orphans)
  for_all('HDEL', DETAILS, histories)
  for_all('ZREM', INDEX, orphans)
  if #members == BATCH then
    call('HSET', DETAILS, Detail.SWEEP_CURSOR, members[BATCH])
  elseif after then
    call('HDEL', DETAILS, Detail.SWEEP_CURSOR)
  end
  queue.new_marks = math.max(queue.new_marks - MAX_MOVED, 0)
  queue.marks_sweep = #orphans >= MAX_MOVED and now or now + MAX_REST
end

