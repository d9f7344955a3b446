-- Starting, renewing and ending attempts.

-- The job of an attempt, if the attempt has not ended and no other one followed. Its lease may have expired.
local function held(id, fence)
  local job = read(id)
  return job and job.fence == tonumber(fence) and job.fence > 0 and job
end

-- Arguments: how many jobs to take, how many bytes they may have, whether the caller subscribes to wakeups, the quotas of the
-- priorities, and the outcomes. Each is an id, a fencing token, a word, a delay, an error or a result, and any history.
--
-- Returns the time; the number of overruled outcomes, and the fencing token and reason of each; the number of jobs; the jobs;
-- the counts; and how long nobody has anything to take.
function methods.take(reply)
  local most, room, subscribes, quotas = arguments(4)
  local expiry = now + lease
  most, room = tonumber(most), tonumber(room)

  -- Applies an outcome. If it is overruled, this returns why.
  local function finish(id, fence, how, delay, message, history)
    local job = read(id)
    -- A job that was removed during this attempt frees its key, whatever the outcome.
    local was_removed = job and is_removed(job) and job.marks.removed_fence == tonumber(fence)
    if not (was_removed or held(id, fence)) then return 'lost' end
    -- The same outcome may be reported again, if the reply was lost.
    job.fence = 0
    local is_success = how == 'finished' or how == 'succeeded'
    if was_removed or is_success and job.marks.is_compensating then
      retire(job, CANCELLED)
      return 'cancelled'
    elseif is_success then
      retire(job, SUCCEEDED, how == 'succeeded' and message or nil)
      return nil
    end

    local marks, is_snooze = mark(job), how == 'snoozed' or how == 'sleeping'
    if history ~= '' then job.history, marks.has_history = history, true end
    if how ~= 'failed' and how ~= 'given up' then job.attempts = math.max(job.attempts - 1, 0) end
    if not is_snooze and how ~= 'given back' then
      job.error, marks.error_kind = '!' .. message, how == 'postponed' and 'postponed' or 'failed'
    end
    if is_snooze or how == 'failed' then marks.is_displaced = nil end
    if is_snooze then marks.is_woken = nil end

    if job.is_cancelled and not marks.is_compensating then
      end_or_compensate(job)
      return 'cancelled'
    elseif how ~= 'given up' then
      requeue(job, how ~= 'given back' and now + delay, is_snooze and how or 'retry')
    elseif job.has_successor then
      hand_over(job)
    else
      leave_line(job)
      marks.died = now
      move(job, 'd', next_number())
    end
  end

  -- Like `groups.scheduler`, for format 1.
  local function in_order()
    local rows, ids, i = call('ZRANGE', READY, 0, most - 1, 'WITHSCORES'), {}, 1
    for j = 1, #rows / 2 do ids[j] = rows[2 * j - 1] end
    prepare(ids)
    return function() return ids[i], rows[2 * i] end, function() i = i + 1 end
  end

  -- `ready` is the number that the job got when it became ready, which is about that time.
  local function start(job, payload, ready)
    local was_interrupted = job.fence > 0 and '1 ' or '0 '
    job.fence, job.attempts = next_number(), job.attempts + 1
    queue[SERVED[job.priority]] = job.fence
    move(job, 't', expiry)
    -- Every string of a reply has a cost, so the numbers and the marks share one.
    add(reply, job.id, was_interrupted .. text(job.fence) .. ' ' .. text(job.attempts) .. ' ' .. text(job.priority) .. ' '
      .. job.pushed .. ' ' .. text(math.max(now - ready, 0)) .. ' ' .. (job.marks == NO_MARKS and '' or encode_marks(job.marks)))
    add(reply, job.key, job.group)
    add(reply, job.error)
    room = room - add_content(reply, job, payload)
  end

  if group_limits ~= '' then raise_format() end
  advance()
  local ids = every(6)
  prepare(ids)
  add(reply, text(now), '0')
  local overruled_at = #reply
  for _ = 1, #ids do
    local fence = ARGV[position + 2]
    local reason = finish(arguments(6))
    if reason then add(reply, fence, reason) end
  end
  reply[overruled_at] = text((#reply - overruled_at) / 2)
  save()

  add(reply, '0')
  local count_at, count = #reply, 0
  if most > 0 then
    local next_id, serve = (groups and groups.scheduler or in_order)(most, quotas)
    while count < most and (room > 0 or count == 0) do
      local id, ready = next_id()
      local payload = id and fitting_payload(id, room, count == 0)
      if not payload then break end
      serve()
      start(linked(id), payload, ready)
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

-- The first argument is 1 if the caller compensates. Each update is an id, a fencing token, whether it renews the lease, any
-- progress, the number of steps, and the name and value of each step. The reply for each is `held`, `cancelled` or `lost`.
function methods.update(reply)
  local compensates = arguments(1) == '1'
  local updates, ids = {}, {}
  while position < #ARGV do
    local id, fence, renews, progress, steps = arguments(5)
    add(updates, {fence = fence, renews = renews == '1', progress = progress, first = position + 1, steps = tonumber(steps)})
    add(ids, id)
    position = position + 2 * steps
  end
  prepare(ids)
  -- Only these jobs are lost for good when their lease expires, so other renewals don't wait for upkeep.
  for _, id in ipairs(ids) do
    if jobs[id] and (jobs[id].is_cancelled or jobs[id].has_successor) then
      advance()
      break
    end
  end

  local function store_steps(job, update)
    local prefix, fields, members = 's' .. sized(job.id), {}, {}
    for i = update.first, update.first + 2 * update.steps - 1, 2 do
      add(fields, prefix .. ARGV[i], ARGV[i + 1])
      add(members, '0', prefix .. ARGV[i])
    end
    for_all('HSET', DETAILS, fields)
    for_all('ZADD', INDEX, members)
    job.has_steps, job.attempts = true, 1
    if compensates then mark(job).compensates = true end
    if job.marks.is_woken then mark(job).is_woken = nil end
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

