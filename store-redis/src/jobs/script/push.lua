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

  -- Returns a push time that no earlier job with this id has had. `earlier` is that of the job that holds the id, or 0.
  local function push_time(earlier)
    local reserved = queue.pushed or 0
    local pushed = math.max(now, earlier + 1, reserved < now + MAX_AHEAD and reserved + 1 or 0)
    -- A successor can be dropped without ending.
    if earlier > 0 then reserve_push_time(pushed) end
    return text(pushed)
  end

  local function replace_job(job, push, replace)
    local has_started = job.place == 't' or job.attempts > 0 or job.has_steps or job.has_successor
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
    if job.place ~= 't' and not job.has_steps then return enqueue(job, push) end

    local numbers = {push.pushed, MARKED .. text(push.due), push.remember, text(push.priority), text(#push.key)}
    local row = table.concat(numbers, ' ') .. ' ' .. push.key .. push.group
    call('HSET', DETAILS, 'n' .. job.id, row, 'p' .. job.id, push.payload, 'b' .. job.id, push.attributes)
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
    local pushed = push_time(job and tonumber(job.pushed) or 0)
    local push = {
      key = key, payload = payload, pushed = pushed, remember = remember, attributes = attributes, group = group,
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

