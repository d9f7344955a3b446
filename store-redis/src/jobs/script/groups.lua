-- Groups, priorities and caps. Jobs without a group form the group with the empty name.
--
-- A group is in the eligible index of a priority while it has a ready job of that priority and is not blocked. That index is
-- sorted by running jobs and then by turn, so a cap only needs a look at its first row. A blocked group is in BLOCKED instead.
local function load_groups()
  -- When a paused group is unblocked: in the year 2255.
  local NEVER = 9e15
  local FIELDS = {'jobs', 'running', 'delayed', 'dead', 'not_before', 'blocked_until', 'keep_until', 1, 2, 3, -1, -2, -3}
  local limits = {string.match(group_limits, '^(%d*) (%d*) (%d*) (%d*) (%d*) (%d*)$')}
  local function limit(i) return tonumber(limits[i] or '') or math.huge end
  local max_running, max_running_per_group, max_jobs_per_group, max_dead_per_group = limit(1), limit(2), limit(3), limit(4)
  local interval = tonumber(limits[5] or '')
  local burst_time = interval and (limits[6] - 1) * interval or 0
  -- A command doesn't know the rate, so it keeps a group for the longest burst of any other call.
  if not applies_limits then
    burst_time = queue.burst or 0
  elseif burst_time > (queue.burst or 0) then
    queue.burst = math.min(burst_time, NEVER)
  end
  local api, known, dirty = {}, {}, {}
  -- The totals of the queue, including unsaved changes.
  local running, ready = queue.running or 0, {queue.ready1 or 0, queue.ready2 or 0, queue.ready3 or 0}

  -- In a group, `[priority]` is the number of ready jobs, and `[-priority]` its turn, or 0 if it is not eligible.
  local function eligible_member(group, priority)
    if group[-priority] == 0 then return nil end
    return 'e' .. text(priority) .. digits(text(group.running)) .. digits(text(group[-priority])) .. group.name
  end

  -- Returns how a group appears in the sorted sets. An empty one is kept while its "not before" time matters.
  local function entries(group)
    local size = group.jobs + group.dead
    local is_idle = size == 0 and group.blocked_until ~= NEVER and group.keep_until > 0
    return {
      eligible_member(group, 1), eligible_member(group, 2), eligible_member(group, 3),
      is_idle and 'x' .. digits(text(group.keep_until)) .. group.name or nil,
      size = group.name ~= '' and size or 0, blocked_until = group.blocked_until, running = group.running,
    }
  end

  local function prepare_groups(names)
    local unknown = {}
    for _, name in ipairs(names) do
      if not known[name] then add(unknown, name) end
    end
    if #unknown == 0 then return end
    for i, row in ipairs(call('HMGET', GROUPS, unpack(unknown))) do
      local numbers = row and string.gmatch(row, '%d+')
      local group = {
        0, 0, 0, [-1] = 0, [-2] = 0, [-3] = 0, name = unknown[i], jobs = 0, running = 0, delayed = 0, dead = 0,
        not_before = 0, blocked_until = 0, keep_until = 0,
      }
      for j = 1, row and #FIELDS or 0 do group[FIELDS[j]] = tonumber(numbers()) end
      group.is_paused, group.stored = group.blocked_until == NEVER, entries(group)
      known[group.name] = group
    end
  end

  local function get(name)
    if not known[name] then prepare_groups({name}) end
    return known[name]
  end

  -- Returns a group that the caller is going to change.
  local function edit(name)
    local group = get(name)
    if not group.is_changed then add(dirty, group) end
    group.is_changed, has_changed = true, true
    return group
  end

  -- Derives a group's turns and timers from its counts.
  local function settle(group)
    group.blocked_until = group.is_paused and NEVER or group.not_before > now and group.not_before or 0
    for priority = 1, 3 do
      if group[priority] == 0 or group.blocked_until > 0 then
        group[-priority] = 0
        if group[priority] > 0 then wake(group.blocked_until) end
      elseif group[-priority] == 0 then
        group[-priority] = next_number()
        wake(now)
      end
    end
    if group.running < group.stored.running then wake(now) end
    if applies_limits and group.not_before > 0 then
      group.keep_until = math.max(group.keep_until, math.min(group.not_before + burst_time, NEVER))
    end
    if group.keep_until <= now then group.keep_until = 0 end
    if group.blocked_until > 0 then queue.next = math.min(queue.next, group.blocked_until) end
  end

  function api.save()
    if #dirty == 0 then return end
    local rows, gone = {}, {}
    for _, group in ipairs(dirty) do
      settle(group)
      local name, old, new = group.name, group.stored, entries(group)
      for i = 1, 4 do reindex(old[i], new[i]) end
      if new[4] then queue.next = math.min(queue.next, group.keep_until) end
      if new.size ~= old.size then
        if new.size > 0 then enter(BUSIEST, '-' .. text(new.size), name) else leave(BUSIEST, name) end
      end
      if new.blocked_until ~= old.blocked_until then
        if new.blocked_until > 0 then enter(BLOCKED, text(new.blocked_until), name) else leave(BLOCKED, name) end
      end
      if group.jobs + group.dead + group.blocked_until + group.keep_until > 0 then
        local numbers = {}
        for i, field in ipairs(FIELDS) do numbers[i] = text(group[field]) end
        add(rows, name, table.concat(numbers, ' '))
      else
        add(gone, name)
      end
      group.stored, group.is_changed = new, nil
    end
    dirty = {}
    queue.running, queue.ready1, queue.ready2, queue.ready3 = running, unpack(ready)
    for_all('HSET', GROUPS, rows)
    for_all('HDEL', GROUPS, gone)
  end

  -- Adds 1 or -1 to the counts of a job's place. No count changes anywhere else.
  function api.count(job, step)
    local place, group = job.place, edit(job.group)
    if place == 'd' then group.dead = group.dead + step else group.jobs = group.jobs + step end
    if place == 'r' then
      group[job.priority], ready[job.priority] = group[job.priority] + step, ready[job.priority] + step
    elseif place == 't' then
      group.running, running = group.running + step, running + step
    elseif SETS[place] == DELAYED then
      group.delayed = group.delayed + step
    end
    if math.min(group.jobs, group.dead, group.running, group.delayed, group[job.priority]) < 0 then
      damaged('a group is missing')
    end
  end

  -- Counts the jobs of format 1, none of which has a group.
  function api.adopt()
    local group = edit('')
    group.running, group.delayed, group.dead = call('ZCARD', RUNNING), call('ZCARD', DELAYED), call('ZCARD', DEAD)
    group.jobs, group[NORMAL] = call('HLEN', JOBS) - group.dead, call('ZCARD', READY)
    running, ready[NORMAL] = group.running, group[NORMAL]
  end

  -- Unblocks and deletes the groups whose time has come.
  function api.advance()
    local names = call('ZRANGEBYSCORE', BLOCKED, '-inf', text(now), 'LIMIT', 0, MAX_MOVED)
    local idle = call('ZRANGEBYLEX', INDEX, '[x', '(x' .. digits(text(now + 1)), 'LIMIT', 0, MAX_MOVED)
    for _, member in ipairs(idle) do add(names, string.sub(member, 18)) end
    prepare_groups(names)
    for _, name in ipairs(names) do edit(name) end
  end

  -- Returns when `advance` next has something to do.
  function api.next_time()
    local next_idle = with_prefix(INDEX, 'x', 0, 1)[1]
    return math.min(first_score(BLOCKED) or NEVER, next_idle and tonumber(string.sub(next_idle, 2, 17)) or NEVER)
  end

  -- Returns the error for a push to this group, if any.
  function api.rejection(name)
    local group = get(name)
    if group.jobs >= max_jobs_per_group then
      return 'FULL ' .. text(group.jobs) .. ' ' .. limits[3] .. ' jobs in the group'
    elseif group.dead >= max_dead_per_group then
      return 'FULL ' .. text(group.dead) .. ' ' .. limits[4] .. ' dead jobs in the group'
    end
  end

  function api.has_slot(name) return running < max_running and get(name).running < max_running_per_group end

  function api.is_held_back() return queue.paused == 1 or running >= max_running end

  function api.set_not_before(group, at)
    group.not_before, group.keep_until = at, math.min(at + burst_time, NEVER)
  end

  -- Returns up to `count` of a group's ready jobs, as ids and the numbers that they got when they became ready.
  local function ready_jobs(name, priority, offset, count)
    local prefix, ids, numbers = ready_prefix(name, priority), {}, {}
    if prefix then
      for i, member in ipairs(with_prefix(INDEX, prefix, offset, count)) do
        ids[i], numbers[i] = string.sub(member, #prefix + 17), tonumber(string.sub(member, #prefix + 1, #prefix + 16))
      end
    else
      local rows = call('ZRANGE', READY, offset, offset + count - 1, 'WITHSCORES')
      for i = 1, #rows / 2 do ids[i], numbers[i] = rows[2 * i - 1], tonumber(rows[2 * i]) end
    end
    if #ids == 0 then damaged('a group has lost its ready jobs') end
    return ids, numbers
  end

  -- Returns the first `count` eligible groups of a priority that are below their cap, and whether there are any at all.
  local function eligible(priority, count)
    if ready[priority] == 0 then return {}, false end
    local names, members = {}, with_prefix(INDEX, 'e' .. text(priority), 0, count)
    for _, member in ipairs(members) do
      if tonumber(string.sub(member, 3, 18)) >= max_running_per_group then break end
      add(names, string.sub(member, 35))
    end
    return names, #members > 0
  end

  -- Returns the number of the oldest job that is next at its priority, and whether any group is in the eligible index.
  function api.oldest_next()
    local oldest, has_eligible = nil, false
    for priority = 1, 3 do
      local names, has_any = eligible(priority, 1)
      if names[1] then
        local _, numbers = ready_jobs(names[1], priority, 0, 1)
        oldest = math.min(oldest or numbers[1], numbers[1])
      end
      has_eligible = has_eligible or has_any
    end
    return oldest, has_eligible
  end

  -- Returns a function that finds the id and number of the next job, for up to `most` jobs, and one that records that this job
  -- is taken. Nothing may be saved in between. Taking a job only moves its group back, so the first `most` groups are enough.
  --
  -- `quotas` says how many jobs of each priority may overtake a higher one. It is empty for a priority without a limit.
  function api.scheduler(most, quotas)
    local candidates, chosen, overtakes = {}, nil, false
    quotas = {string.match(quotas, '^(%d*) (%d*) (%d*)$')}
    for priority = 1, 3 do
      quotas[priority] = tonumber(quotas[priority]) or math.huge
      local names = api.is_held_back() and {} or eligible(priority, most)
      prepare_groups(names)
      candidates[priority] = {}
      for i, name in ipairs(names) do
        candidates[priority][i] = {group = known[name], priority = priority, taken = 0, offset = 0, ids = {}}
      end
    end

    local function best(priority)
      local found, fewest, turn = nil, max_running_per_group, 0
      for _, candidate in ipairs(candidates[priority]) do
        local group = candidate.group
        local is_ahead = group.running < fewest or group.running == fewest and group[-priority] < turn
        -- Only a group that this call has served can be blocked by its rate.
        if is_ahead and group[priority] > 0 and not (group.is_changed and group.not_before > now) then
          found, fewest, turn = candidate, group.running, group[-priority]
        end
      end
      if found and found.taken == found.offset + #found.ids then
        found.offset = found.taken
        found.ids, found.numbers = ready_jobs(found.group.name, priority, found.taken, math.ceil(most / #candidates[priority]))
        prepare(found.ids)
      end
      return found
    end

    local function next_id()
      if api.is_held_back() then return nil end
      chosen = nil
      for priority = 1, 3 do
        local candidate = best(priority)
        local is_next = candidate and (not chosen or quotas[priority] > 0
          and (queue[SERVED[priority]] or 0) < (queue[SERVED[chosen.priority]] or 0)
          and now - candidate.numbers[candidate.taken - candidate.offset + 1] >= tonumber(max_priority_wait))
        if is_next then chosen, overtakes = candidate, chosen ~= nil end
      end
      if not chosen then return nil end
      local i = chosen.taken - chosen.offset + 1
      return chosen.ids[i], chosen.numbers[i]
    end

    local function serve()
      local group = edit(chosen.group.name)
      chosen.taken, group[-chosen.priority] = chosen.taken + 1, next_number()
      if overtakes then quotas[chosen.priority] = quotas[chosen.priority] - 1 end
      if interval then api.set_not_before(group, math.max(group.not_before, now - burst_time) + interval) end
    end

    return next_id, serve
  end

  api.get, api.edit, api.prepare, api.limits_dead = get, edit, prepare_groups, max_dead_per_group < math.huge
  return api
end

-- Raises the format to 2, before the first change that an instance of format 1 would ignore, leak or corrupt.
local function raise_format()
  if groups then return end
  save()
  queue.format, groups = FORMAT, load_groups()
  groups.adopt()
  save()
end

