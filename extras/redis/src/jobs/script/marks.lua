-- Marks: what the row of a job has no room for, such as the reason for a delay. Only jobs that need marks have any.
--
-- A leading zero on a number says whether they apply. Stored jobs may have stale marks without it, from scripts that knew none.
--
--   on                     it says
--   `remember` of a job    the job has marks
--   `attempts` of a job    its CURRENT marks are valid
--   `due` of a successor   the `successor_` marks are its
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
    if job.stored_marks and not marks then
      -- Stored marks may be listed in INDEX, which nothing reads.
      leave(INDEX, field)
      add(gone, field, Detail.HISTORY .. job.id)
    end
    job.stored_marks, job.history = marks, nil
  end
  for_all('HSET', DETAILS, fields)
  for_all('HDEL', DETAILS, gone)
end

