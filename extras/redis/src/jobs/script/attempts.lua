-- Starting, renewing and ending attempts.

-- The rows of plain jobs, as `row` writes them. A leading zero on `remember` would mean marks, and a fencing token of 0 a
-- removed job. The first pattern captures the position, the tail after the fencing token, and the push time in that tail.
local PLAIN_READY = '^' .. Place.READY .. ' (%d+) 0 0( (%d+) [1-9]%d* 0 )$'
-- This one captures the fencing token, the push time and `remember`.
local PLAIN_RUNNING = '^' .. Place.RUNNING .. ' %d+ %d+ ([1-9]%d*) (%d+) ([1-9]%d*) 0 '

-- The job of an attempt, if the attempt has not ended and no other one followed. Its lease may have expired.
local function held(id, fence)
  local job = read(id)
  return job and job.fence == number_of(fence) and job.fence > 0 and job
end

-- Arguments: how many jobs to take, how many bytes they may have, whether the caller subscribes to wakeups, the quotas of the
-- priorities, `is_brief`, and the outcomes. Each is an id and a fencing token. In a brief call, all jobs have finished without a
-- result. Otherwise each also has a word, a delay, an error or a result, and any history.
--
-- Returns the time; the number of overruled outcomes, and the fencing token and reason of each; the number of jobs; the jobs;
-- the counts; and how long nobody has anything to take. The first attempt of a plain job only has an id, three numbers and a
-- payload.
function methods.take(reply)
  local most, room, subscribes, quotas, is_brief = arguments(5)
  is_brief = is_brief == '1'
  local arguments_per_outcome = is_brief and 2 or 6
  local expiry = now + lease
  local expiry_text = text(expiry)
  most, room = tonumber(most), tonumber(room)

  -- Applies an outcome. If it is overruled, this returns why.
  local function finish(id, fence, how, delay, message, history)
    if is_brief then how = 'finished' end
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
      job.error, marks.error_kind = HAS_ERROR .. message, how == 'postponed' and 'postponed' or 'failed'
    end
    if is_snooze or how == 'failed' then marks.is_displaced = nil end
    if is_snooze then marks.is_woken = nil end

    if job.is_cancelled and not marks.is_compensating then
      end_or_compensate(job)
      return 'cancelled'
    elseif how ~= 'given up' and how ~= 'over limit' then
      requeue(job, how ~= 'given back' and now + delay, is_snooze and how or 'retry')
    elseif job.has_successor then
      hand_over(job)
    else
      leave_line(job)
      marks.died = now
      move(job, Place.DEAD, next_number())
    end
  end

  -- `ready` is the number that the job got when it became ready, which is about that time.
  local function start(job, payload, ready)
    local was_interrupted = job.fence > 0 and ' 1 ' or ' 0 '
    job.fence, job.attempts = next_number(), job.attempts + 1
    queue[SERVED[job.priority]] = job.fence
    move(job, Place.RUNNING, expiry)
    -- Every string of a reply has a cost, so the numbers and the marks share one.
    add(reply, job.id, text(job.fence) .. ' ' .. job.pushed .. ' ' .. ready .. was_interrupted .. text(job.attempts) .. ' '
      .. text(job.priority) .. ' ' .. (job.marks == NO_MARKS and '' or encode_marks(job.marks)))
    add(reply, job.key, job.group)
    add(reply, job.error)
    room = room - add_content(reply, job, payload)
  end

  -- Does what `start` would do with a plain job. `tail` is what its row has after the fencing token.
  local function start_plain(id, payload, ready, order, tail, pushed)
    local fence = text(next_number())
    add(new_rows, id, Place.RUNNING .. ' ' .. order .. ' 1 ' .. fence .. tail)
    enter(RUNNING, expiry_text, id)
    leave(READY, id)
    queue[SERVED[NORMAL]], has_changed = queue.last, true
    if expiry < queue.next then queue.next = expiry end
    add(reply, id, fence .. ' ' .. pushed .. ' ' .. ready)
    add(reply, payload)
    room = room - #payload
  end

  -- Starts the jobs of format 1, and returns how many.
  local function start_in_order()
    local entries, ids, orders, tails, push_times = call('ZRANGE', READY, 0, most - 1, 'WITHSCORES'), {}, {}, {}, {}
    for i = 1, #entries / 2 do ids[i] = entries[2 * i - 1] end
    prepare(ids, function(i, row)
      orders[i], tails[i], push_times[i] = string.match(row, PLAIN_READY)
      return orders[i]
    end)
    for i = 1, #ids do
      local id, ready = ids[i], entries[2 * i]
      local payload = (room > 0 or i == 1) and fitting_payload(id, room, i == 1)
      if not payload then return i - 1 end
      if orders[i] then
        start_plain(id, payload, ready, orders[i], tails[i], push_times[i])
      else
        start(linked(id), payload, ready)
      end
    end
    return #ids
  end

  -- Starts the jobs of format 2, and returns how many.
  local function start_by_turns()
    local next_id, serve = groups.scheduler(most, quotas)
    for i = 1, most do
      if room <= 0 and i > 1 then return i - 1 end
      local id, ready = next_id()
      local payload = id and fitting_payload(id, room, i == 1)
      if not payload then return i - 1 end
      serve()
      start(linked(id), payload, ready)
    end
    return most
  end

  if group_limits ~= '' then raise_format() end
  advance()
  local ids, is_finished = every(arguments_per_outcome), {}

  -- Does what `finish` would do with a plain job that has finished without a result. Returns whether this is one.
  local function finish_plain(i, row)
    local id_at = position + arguments_per_outcome * (i - 1) + 1
    local id, fence, how = ARGV[id_at], ARGV[id_at + 1], ARGV[id_at + 2]
    if not is_brief and how ~= 'finished' then return false end
    local current, pushed, remember = string.match(row, PLAIN_RUNNING)
    if current ~= fence then return false end
    add(gone, id)
    add(succeeded, remember_id(pushed, remember), id)
    leave(RUNNING, id)
    jobs[id], is_finished[i], has_changed = false, true, true
    return true
  end

  prepare(ids, not groups and finish_plain)
  add(reply, text(now), '0')
  local overruled_at = #reply
  for i = 1, #ids do
    if is_finished[i] then
      position = position + arguments_per_outcome
    else
      local fence = ARGV[position + 2]
      local reason = finish(arguments(arguments_per_outcome))
      if reason then add(reply, fence, reason) end
    end
  end
  reply[overruled_at] = text((#reply - overruled_at) / 2)
  save()

  add(reply, '0')
  local count_at = #reply
  if most > 0 then reply[count_at] = text((groups and start_by_turns or start_in_order)()) end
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
    local prefix, fields, members = Detail.STEP .. sized(job.id), {}, {}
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
    if job and job.place ~= Place.RUNNING and groups and not groups.has_slot(job.group) then job = nil end
    if job and update.renews then
      move(job, Place.RUNNING, now + lease)
      if update.progress ~= '' then job.progress = update.progress end
      if update.steps > 0 then store_steps(job, update) end
    end
    add(reply, not job and 'lost' or job.is_cancelled and 'cancelled' or 'held')
  end
end

