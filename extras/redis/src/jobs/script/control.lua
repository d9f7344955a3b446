-- The commands of an operator. Each returns how many things it has changed.

-- Returns why a delayed job is delayed, or nil if its marks don't say.
local function delay_reason(job) return job.place == Place.SCHEDULED and 'scheduled' or job.marks.reason end

-- Calls `change` with each job whose id is among the arguments, and that meets the `condition`, if there is one.
local function for_jobs(reply, change, condition)
  advance()
  local ids, count = every(1), 0
  prepare(ids)
  for _, id in ipairs(ids) do
    local job = jobs[id]
    if job and (not condition or condition(job)) and change(job) then count = count + 1 end
  end
  add(reply, text(count))
end

local function retry(job)
  if job.place ~= Place.DEAD then return false end
  job.attempts, mark(job).is_displaced = 0, nil
  join(job)
  return true
end

function methods.retry(reply) for_jobs(reply, retry) end

function methods.restart(reply)
  for_jobs(reply, function(job)
    if job.place == Place.DEAD then drop_steps(job) end
    return retry(job)
  end)
end

function methods.remove(reply, condition)
  for_jobs(reply, function(job)
    if is_removed(job) then return drop_successor(job) end
    drop_successor(job)
    if job.place == Place.RUNNING then
      -- Its worker doesn't know yet, so the job keeps its key until the attempt ends or its lease expires.
      mark(job).removed_fence = job.fence
      job.fence, job.error = 0, ''
    else
      retire(job, CANCELLED)
    end
    return true
  end, condition)
end

function methods.remove_dead(reply)
  for_jobs(reply, function(job)
    if job.place ~= Place.DEAD then return false end
    retire(job, CANCELLED)
    return true
  end)
end

-- The first argument is 1 if the caller compensates.
function methods.cancel(reply, condition)
  local compensates = arguments(1) == '1'
  for_jobs(reply, function(job)
    if is_removed(job) then return drop_successor(job) end
    drop_successor(job)
    if compensates then mark(job).compensates = true end
    if job.is_cancelled then return false end
    if job.place == Place.RUNNING then
      raise_format()
      job.is_cancelled = true
      write(job)
    else
      end_or_compensate(job)
    end
    return true
  end, condition)
end

-- Reads two arguments: a state, and the reason that a job must be delayed for, or empty for any.
local function read_condition()
  local wanted, reason = arguments(2)
  return function(job)
    return state(job) == wanted and (reason == '' or wanted == 'delayed' and delay_reason(job) == reason)
  end
end

function methods.cancel_if(reply) methods.cancel(reply, read_condition()) end

function methods.remove_if(reply) methods.remove(reply, read_condition()) end

function methods.displace(reply)
  for_jobs(reply, function(job)
    if job.is_cancelled or delay_reason(job) ~= 'retry' or state(job) ~= 'delayed' then return false end
    mark(job).is_displaced = true
    make_ready(job)
    return true
  end)
end

-- The first argument is the reason that a job must be delayed for, or empty for any.
function methods.run_now(reply)
  local only = arguments(1)
  for_jobs(reply, function(job)
    local reason = delay_reason(job)
    if only ~= '' and only ~= reason or state(job) ~= 'delayed' then return false end
    if reason == 'sleeping' or not reason and job.has_steps then mark(job).is_woken = true end
    if job.place ~= Place.SCHEDULED then
      make_ready(job)
    elseif job.key ~= '' and queue.backlog > 0 then
      -- Like a new job, it must not overtake due jobs that may have the same key.
      job.order = text(next_number())
      move(job, Place.SCHEDULED, queue.backlog)
    else
      join(job)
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

