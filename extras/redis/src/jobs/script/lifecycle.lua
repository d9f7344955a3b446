-- How jobs move from one place to the next.

-- A time that is this far ahead shows that the clock went back.
local MAX_AHEAD = 1000000

-- The push time tells jobs with the same id apart, even if the clock stands still, as in a simulation. So later pushes avoid
-- a time that no row shows any more.
local function reserve_push_time(pushed)
  local reserved = queue.pushed or 0
  if pushed < now + MAX_AHEAD and (pushed > reserved or reserved >= now + MAX_AHEAD) then queue.pushed = pushed end
end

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

local function make_ready(job, number)
  move(job, Place.READY, number or next_number())
  if groups then job.ready = text(job.score) else wake_at = now end
end

local function place_in_line(job) return sized(job.key) .. digits(job.order) .. job.id end

-- The id of the first job in the line of a key.
local function first(key)
  local prefix = sized(key)
  local place = with_prefix(LINES, prefix, 0, 1)[1]
  return place and string.sub(place, #prefix + NUMBER_WIDTH + 1)
end

-- Puts a job at the end of its key's line. `due` is given if the job joins because that time has come.
local function join(job, due)
  local head = job.key ~= '' and first(job.key)
  -- A delayed successor gets its position only when that matters: just before a job that is due later.
  local ahead = head and queue.delays_successors and read(head)
  local joins_at = ahead and ahead.marks.successor_joins_at
  if joins_at then
    local is_earlier = joins_at <= (due or math.max(now, queue.backlog))
    if is_earlier and (joins_at ~= due or ahead.marks.successor_order < tonumber(job.order)) then
      local marks = mark(ahead)
      marks.successor_order, marks.successor_joins_at = next_number(), nil
    end
  end
  local number = next_number()
  job.order = text(number)
  if job.key ~= '' then call('ZADD', LINES, 0, place_in_line(job)) end
  if head then move(job, Place.IN_LINE) else make_ready(job, number) end
end

-- If the job was the first one in its line, the next one can be taken.
local function leave_line(job)
  if job.key == '' or call('ZREM', LINES, place_in_line(job)) == 0 then return end
  local id = first(job.key)
  if not id then return end
  local follower = linked(id)
  if follower.place == Place.IN_LINE then make_ready(follower) end
end

-- Returns the fields in DETAILS with the row, the payload and the attributes of a job's successor.
local function successor_fields(job)
  return Detail.SUCCESSOR .. job.id, Detail.SUCCESSOR_PAYLOAD .. job.id, Detail.SUCCESSOR_ATTRIBUTES .. job.id
end

-- Returns whether the job had a successor.
local function drop_successor(job)
  if not job.has_successor then return false end
  call('HDEL', DETAILS, successor_fields(job))
  local marks = mark(job)
  job.has_successor, marks.successor_anchor, marks.successor_order, marks.successor_joins_at = nil, nil, nil, nil
  return true
end

-- Deletes all that a job has besides its row and its payload.
local function drop_details(job)
  if job.has_attributes then call('HDEL', DETAILS, Detail.ATTRIBUTES .. job.id) end
  job.has_attributes, job.is_cancelled = nil, nil
  drop_steps(job)
  drop_successor(job)
end

-- Gives a job the content of a push. Only a job that had one before has a push time.
local function fill(job, push)
  if groups and job.pushed then drop_details(job) end
  if job.marks.has_history then call('HDEL', DETAILS, Detail.HISTORY .. job.id) end
  job.attempts, job.fence, job.error = 0, 0, ''
  job.marks, job.history = push.anchor and {anchor = push.anchor} or NO_MARKS, nil
  job.pushed, job.remember, job.payload = push.pushed, push.remember, push.payload
  if push.attributes ~= '' then
    call('HSET', DETAILS, Detail.ATTRIBUTES .. job.id, push.attributes)
    job.has_attributes = true
  end
  write(job)
end

-- Returns the time under which a push goes into DELAYED, unless it can join its line now.
local function delayed_until(push)
  return push.due > now and push.due or push.key ~= '' and queue.backlog > 0 and (push.joins_at or queue.backlog)
end

-- Queues a push. If `job` already has a place, the push replaces it.
local function enqueue(job, push)
  if job.place then
    leave_line(job)
    set_place(job, nil)
  end
  fill(job, push)
  job.key, job.group, job.priority = push.key, push.group, push.priority
  local due = delayed_until(push)
  if due then
    job.order = text(next_number())
    move(job, Place.SCHEDULED, due)
  else
    join(job)
  end
  job.number = job.order
end

-- Returns a job's successor as a push. It has an `order` if it has a position in the job's line, or `joins_at` if it is going
-- to get one. That position is not in LINES, which is safe because the job is ahead of it.
local function read_successor(job)
  local fields = call('HMGET', DETAILS, successor_fields(job))
  local pushed, marked, due, remember, priority, size, rest =
    string.match(fields[1] or '', '^(%d+) (0?)(%d+) (%d+) (%d) (%d+) (.*)$')
  if not (pushed and fields[2] and fields[3]) then damaged('a successor is missing') end
  local marks = marked == MARKED and job.marks or NO_MARKS
  return {
    pushed = pushed, due = tonumber(due), remember = remember, priority = tonumber(priority), payload = fields[2],
    key = string.sub(rest, 1, tonumber(size)), group = string.sub(rest, size + 1), attributes = fields[3],
    anchor = marks.successor_anchor, joins_at = marks.successor_joins_at,
    order = not marks.successor_joins_at and marks.successor_order,
  }
end

-- Replaces a job with its successor.
local function hand_over(job)
  local push = read_successor(job)
  if not push.order then return enqueue(job, push) end
  -- The position comes first, so that the key doesn't pass to a job behind it.
  local order = text(push.order)
  call('ZADD', LINES, 0, place_in_line({key = job.key, order = order, id = job.id}))
  leave_line(job)
  set_place(job, nil)
  fill(job, push)
  job.group, job.priority, job.order, job.number = push.group, push.priority, order, text(next_number())
  if first(job.key) == job.id then make_ready(job) else move(job, Place.IN_LINE) end
end

-- Prepares for the id of an ended job to be remembered, and returns until when.
local function remember_id(pushed, remember)
  local expiry = now + number_of(remember)
  if number_of(pushed) >= now then reserve_push_time(number_of(pushed)) end
  if expiry < queue.next then queue.next = expiry end
  return text(expiry)
end

-- Ends a job. Its id stays known for a while, in ENDED and in `outcome`, unless a successor takes over.
local function retire(job, outcome, result)
  if job.has_successor then return hand_over(job) end
  leave_line(job)
  if groups then drop_details(job) end
  set_place(job, nil)
  job.outcome, job.result, job.expiry, jobs[job.id] = outcome, result, remember_id(job.pushed, job.remember), false
end

-- Lets a job run again after its attempt, unless its successor takes over. With `due`, it is delayed for `reason`.
local function requeue(job, due, reason)
  if job.has_successor and not job.has_steps then return hand_over(job) end
  if not due then return make_ready(job) end
  mark(job).reason = reason
  move(job, Place.DEFERRED, due)
end

-- Cancels a job that is not running, or whose attempt is over. It either ends or starts to compensate.
local function end_or_compensate(job)
  if not (job.marks.compensates and job.has_steps) then return retire(job, CANCELLED) end
  local marks = mark(job)
  marks.is_compensating, marks.is_displaced, marks.is_woken = true, nil, nil
  job.is_cancelled, job.attempts, job.fence = true, 0, 0
  if job.place == Place.DEAD then
    join(job)
  elseif job.place == Place.RUNNING or job.place == Place.DEFERRED then
    make_ready(job)
  end
end

-- Whether a job was removed while it ran.
local function is_removed(job) return job.marks.removed_fence ~= nil end

-- Returns the state of a job, and its due time if that is delayed.
local function state(job)
  local place = job.place
  -- With a successor, the id of a removed job has not reached a final state.
  if place == Place.RUNNING then return is_removed(job) and not job.has_successor and 'cancelled' or 'running' end
  if SETS[place] ~= DELAYED then return place == Place.DEAD and 'dead' or 'waiting' end
  local due = job.score or job.due or tonumber(call('ZSCORE', DELAYED, job.member) or 0)
  if due <= math.max(now, queue.backlog) then return 'waiting' end
  return 'delayed', due
end

-- Moves the jobs whose time has come.
local function advance()
  -- The last number is greater than the time if the clock went back.
  if queue.backlog == 0 and now < queue.next and queue.last < now + MAX_AHEAD then return end
  -- Then the jobs of a dead worker must not wait until it has caught up.
  local latest = now + queue.lease
  for _, id in ipairs(call('ZRANGEBYSCORE', RUNNING, '(' .. text(latest), '+inf', 'LIMIT', 0, MAX_MOVED)) do
    move(linked(id), Place.RUNNING, latest)
  end
  save()
  if groups then groups.advance() end
  for _, id in ipairs(call('ZRANGEBYSCORE', RUNNING, '-inf', text(now), 'LIMIT', 0, MAX_MOVED)) do
    local job = linked(id)
    -- A successor must not overtake the jobs that are due, which only join their lines below.
    if job.has_successor and (first_score(DELAYED) or math.huge) <= now then queue.backlog = math.max(now, queue.backlog) end
    -- A job that was removed or cancelled while it ran held its key until here.
    if is_removed(job) then
      retire(job, CANCELLED)
    elseif job.is_cancelled and not job.marks.is_compensating then
      end_or_compensate(job)
    else
      requeue(job)
    end
  end
  save()
  local due_by = math.max(now, queue.backlog)
  local due = call('ZRANGEBYSCORE', DELAYED, '-inf', text(due_by), 'LIMIT', 0, MAX_MOVED + 1)
  queue.backlog = #due > MAX_MOVED and due_by or 0
  for i = 1, math.min(#due, MAX_MOVED) do
    local job = linked(string.sub(due[i], NUMBER_WIDTH + 1))
    -- One that was pushed with a delay joins its line now. One that failed is still the first there.
    if job.place == Place.SCHEDULED then
      join(job, queue.delays_successors and tonumber(call('ZSCORE', DELAYED, due[i])))
    else
      make_ready(job)
    end
  end
  save()
  -- An idle queue gets few calls, and forgetting is cheap.
  local MAX_FORGOTTEN = 16 * MAX_MOVED
  forget(call('ZRANGEBYSCORE', ENDED, '-inf', text(now), 'LIMIT', 0, MAX_FORGOTTEN))
  queue.next = math.min(now + MAX_REST, groups and groups.next_time() or math.huge)
  for _, key in ipairs({DELAYED, RUNNING, ENDED}) do queue.next = math.min(queue.next, first_score(key) or queue.next) end
end

