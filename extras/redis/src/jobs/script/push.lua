-- Arguments: whether the server's eviction policy has to be checked, `stops`, `is_brief`, and the jobs. Each job is an id, a
-- payload and how long its id is remembered. Unless the call is brief, options follow: a key, a delay or `@` and a due time, the
-- attributes, the group, the priority, and how it replaces a job: empty for not at all, or `!` and any maximum postponement.
--
-- The reply for each is an error, or 1 if it is new and 0 if not, followed by the state. With `stops`, the reply ends with the
-- first error. The counts come last.
function methods.push(reply)
  local NEW, DUPLICATE = '1', '0'
  local checks_eviction, stops, is_brief = arguments(3)
  is_brief = is_brief == '1'
  local arguments_per_job = is_brief and 3 or 9
  local ids, outcomes, expiries = every(arguments_per_job), {}, {}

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
      local replace = is_brief and '' or ARGV[position + arguments_per_job * i]
      if replace ~= '' or not (jobs[id] or remembered(id)) then
        local info = checks_eviction == '1' and redis.pcall('INFO', 'memory')
        local policy = type(info) == 'string' and string.match(info, 'maxmemory_policy:(%S+)')
        local spares_jobs = not policy or policy == 'noeviction' or string.match(policy, '^volatile')
        if not spares_jobs and not string.match(info, 'maxmemory:0%s') then error('EVICTS ' .. policy, 0) end
        return call('HSET', QUEUE, 'format', text(queue.format))
      end
    end
    -- Duplicates need no memory. This changes nothing, but a replica refuses it: it must not confirm a job that it may lose.
    call('HDEL', QUEUE, '')
  end

  -- Returns a push time that no earlier job with this id has had. `earlier` is that of the job that holds the id, or 0.
  local function push_time(earlier)
    local reserved = queue.pushed or 0
    local pushed = math.max(now, earlier + 1, reserved < now + MAX_AHEAD and reserved + 1 or 0)
    -- A successor can be dropped without ending.
    if earlier > 0 then reserve_push_time(pushed) end
    return text(pushed)
  end

  local function replace_job(job, push, replace)
    local has_started = job.place == Place.RUNNING or job.attempts > 0 or job.has_steps or job.has_successor
    local earlier = job.has_successor and read_successor(job)
    if earlier then
      push.anchor = earlier.anchor or tonumber(earlier.pushed)
      if tonumber(earlier.pushed) >= tonumber(push.pushed) then push.pushed = push_time(tonumber(earlier.pushed)) end
    elseif not has_started then
      push.anchor = job.marks.anchor or tonumber(job.pushed)
    end
    if push.anchor then push.due = math.min(push.due, push.anchor + (tonumber(string.sub(replace, 2)) or math.huge)) end
    local replaced = earlier or job
    local keeps_place = replaced.key == push.key and replaced.group == push.group and replaced.priority == push.priority
      and push.due <= now

    if not has_started and keeps_place and state(job) == 'waiting' then return fill(job, push) end
    if job.place ~= Place.RUNNING and not job.has_steps then return enqueue(job, push) end

    local numbers = {push.pushed, MARKED .. text(push.due), push.remember, text(push.priority), text(#push.key)}
    local row = table.concat(numbers, ' ') .. ' ' .. push.key .. push.group
    local row_field, payload_field, attributes_field = successor_fields(job)
    call('HSET', DETAILS, row_field, row, payload_field, push.payload, attributes_field, push.attributes)
    local marks = mark(job)
    job.has_successor, marks.successor_anchor, marks.successor_order, marks.successor_joins_at = true, push.anchor, nil, nil
    if push.key == '' or push.key ~= job.key then return end
    local order = earlier and keeps_place and earlier.order
    marks.successor_order, marks.successor_joins_at = order or next_number(), not order and delayed_until(push) or nil
    if marks.successor_joins_at then queue.delays_successors = 1 end
  end

  prepare(ids)
  check_server()
  advance()
  max_jobs, max_dead = tonumber(max_jobs), tonumber(max_dead)
  local dead = call('ZCARD', DEAD)
  local count = call('HLEN', JOBS) - dead

  local function rejection(group)
    local dead_limit = groups and groups.limits_dead and max_dead + max_jobs - count
    if count >= max_jobs then return 'FULL ' .. text(count) .. ' ' .. text(max_jobs) .. ' jobs' end
    if dead >= (dead_limit or max_dead) then
      return 'FULL ' .. text(dead) .. ' ' .. text(dead_limit or max_dead) .. ' dead jobs'
    end
    return groups and groups.rejection(group)
  end

  local function push_one(id, payload, remember, key, due, attributes, group, priority, replace)
    if is_brief then key, due, attributes, group, priority, replace = '', '0', '', '', NORMAL, '' end
    local job = jobs[id]
    if replace == '' and (job or remembered(id)) then return DUPLICATE .. (job and state(job) or outcomes[id]) end
    local pushed = push_time(job and tonumber(job.pushed) or 0)
    local push = {
      key = key, payload = payload, pushed = pushed, remember = remember, attributes = attributes, group = group,
      priority = number_of(priority), due = due == '0' and now or tonumber(string.match(due, '^@(%d+)$') or now + due),
    }
    if replace ~= '' or attributes ~= '' or group ~= '' or push.priority ~= NORMAL or group_limits ~= '' then raise_format() end
    if job and job.place ~= Place.DEAD then
      replace_job(job, push, replace)
      return NEW .. state(job)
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
    return NEW .. state(job)
  end

  local plain_pushed, NEW_WAITING = push_time(0), NEW .. 'waiting'

  -- Does what `push_one` would do with a plain job, if its id is unknown and the queue has room.
  local function push_plain(id, payload, remember)
    if jobs[id] or remembered(id) or expiries[id] or rejection() then return push_one(id, payload, remember) end
    local number = text(next_number())
    add(new_rows, id, Place.READY .. ' ' .. number .. ' 0 0 ' .. plain_pushed .. ' ' .. remember .. ' 0 ')
    add(new_payloads, id, payload)
    enter(READY, number, id)
    -- The call may have the same id again.
    outcomes[id] = 'waiting'
    count, has_changed, wake_at = count + 1, true, now
    return NEW_WAITING
  end

  local push = is_brief and not groups and group_limits == '' and push_plain or push_one
  local before = #reply
  for i = 1, #ids do
    local result = push(arguments(arguments_per_job))
    reply[before + i] = result
    if stops == '1' and string.find(result, '^FULL') then break end
  end
  add_counts(reply)
end

