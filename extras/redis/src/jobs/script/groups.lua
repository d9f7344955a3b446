-- Groups, priorities and caps. Jobs without a group form the group with the empty name.
--
-- A group is in the eligible index of a priority while it has a ready job of that priority and is not blocked. That index is
-- sorted by running jobs and then by turn, so a cap only needs a look at its first row. A blocked group is in BLOCKED instead.
local function load_groups()
  -- When a paused group is unblocked: in the year 2255.
  local NEVER = 9e15
  local ROW = '^(%d+) (%d+) (%d+) (%d+) (%d+) (%d+) (%d+) (%d+) (%d+) (%d+) (%d+) (%d+) (%d+)'
  local EMPTY_ROW = '0 0 0 0 0 0 0 0 0 0 0 0 0'
  local max_running, max_running_per_group, max_jobs_per_group, max_dead_per_group, interval, burst =
    string.match(group_limits, '^(%d*) (%d*) (%d*) (%d*) (%d*) (%d*)$')
  local function limit(setting) return tonumber(setting or '') or math.huge end
  max_running, max_running_per_group = limit(max_running), limit(max_running_per_group)
  max_jobs_per_group, max_dead_per_group = limit(max_jobs_per_group), limit(max_dead_per_group)
  interval = tonumber(interval or '')
  local burst_time = interval and (burst - 1) * interval or 0
  -- A command doesn't know the rate, so it keeps a group for the longest burst of any other call.
  if not applies_limits then
    burst_time = queue.burst or 0
  elseif burst_time > (queue.burst or 0) then
    queue.burst = math.min(burst_time, NEVER)
  end
  local api, known, dirty = {}, {}, {}
  -- The totals of the queue, including unsaved changes.
  local running, ready = queue.running or 0, {queue.ready1 or 0, queue.ready2 or 0, queue.ready3 or 0}

  -- Returns the digits of the number that follows the first `skip` bytes of a member of INDEX, and the rest.
  local function split_member(member, skip)
    return string.sub(member, skip + 1, skip + NUMBER_WIDTH), string.sub(member, skip + NUMBER_WIDTH + 1)
  end

  -- In a group, `[priority]` is the number of ready jobs, and `[-priority]` its turn, or 0 if it is not eligible.
  local function eligible_member(group, priority)
    if group[-priority] == 0 then return nil end
    return Index.ELIGIBLE .. text(priority) .. digits(text(group.running)) .. digits(text(group[-priority])) .. group.name
  end

  -- Returns how a group appears in the sorted sets. An empty one is kept while its "not before" time matters.
  local function entries(group)
    local size = group.jobs + group.dead
    local is_idle = size == 0 and group.blocked_until ~= NEVER and group.keep_until > 0
    return {
      eligible_member(group, HIGH), eligible_member(group, NORMAL), eligible_member(group, LOW),
      idle = is_idle and Index.IDLE .. digits(text(group.keep_until)) .. group.name or nil,
      size = group.name ~= '' and size or 0, blocked_until = group.blocked_until, running = group.running,
    }
  end

  local function parse_group(name, row)
    local total, started, delayed, dead, not_before, blocked_until, keep_until, high, normal, low,
      high_turn, normal_turn, low_turn = string.match(row, ROW)
    if not total then damaged('a group has an unknown state') end
    local group = {
      number_of(high), number_of(normal), number_of(low),
      [-HIGH] = number_of(high_turn), [-NORMAL] = number_of(normal_turn), [-LOW] = number_of(low_turn),
      name = name, jobs = number_of(total), running = number_of(started), delayed = number_of(delayed), dead = number_of(dead),
      not_before = number_of(not_before), blocked_until = number_of(blocked_until), keep_until = number_of(keep_until),
    }
    group.is_paused, group.stored = group.blocked_until == NEVER, entries(group)
    return group
  end

  local function group_row(group)
    return text(group.jobs) .. ' ' .. text(group.running) .. ' ' .. text(group.delayed) .. ' ' .. text(group.dead) .. ' '
      .. text(group.not_before) .. ' ' .. text(group.blocked_until) .. ' ' .. text(group.keep_until) .. ' '
      .. text(group[HIGH]) .. ' ' .. text(group[NORMAL]) .. ' ' .. text(group[LOW]) .. ' '
      .. text(group[-HIGH]) .. ' ' .. text(group[-NORMAL]) .. ' ' .. text(group[-LOW])
  end

  local function prepare_groups(names)
    local unknown = {}
    for _, name in ipairs(names) do
      if not known[name] then add(unknown, name) end
    end
    if #unknown == 0 then return end
    for i, row in ipairs(call('HMGET', GROUPS, unpack(unknown))) do
      known[unknown[i]] = parse_group(unknown[i], row or EMPTY_ROW)
    end
  end

  local function get(name)
    if not known[name] then prepare_groups({name}) end
    return known[name]
  end

  -- Returns a group that the caller is going to change.
  local function edit(name)
    local group = known[name] or get(name)
    if not group.is_changed then add(dirty, group) end
    group.is_changed, has_changed = true, true
    return group
  end

  -- Derives a group's turns and timers from its counts.
  local function settle(group)
    group.blocked_until = group.is_paused and NEVER or group.not_before > now and group.not_before or 0
    for priority = HIGH, LOW do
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
      for priority = HIGH, LOW do reindex(old[priority], new[priority]) end
      reindex(old.idle, new.idle)
      if new.idle then queue.next = math.min(queue.next, group.keep_until) end
      if new.size ~= old.size then
        if new.size > 0 then enter(BUSIEST, '-' .. text(new.size), name) else leave(BUSIEST, name) end
      end
      if new.blocked_until ~= old.blocked_until then
        if new.blocked_until > 0 then enter(BLOCKED, text(new.blocked_until), name) else leave(BLOCKED, name) end
      end
      if group.jobs + group.dead + group.blocked_until + group.keep_until > 0 then
        add(rows, name, group_row(group))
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
    if place == Place.DEAD then group.dead = group.dead + step else group.jobs = group.jobs + step end
    if place == Place.READY then
      group[job.priority], ready[job.priority] = group[job.priority] + step, ready[job.priority] + step
    elseif place == Place.RUNNING then
      group.running, running = group.running + step, running + step
    elseif SETS[place] == DELAYED then
      group.delayed = group.delayed + step
    end
    if step < 0 and math.min(group.jobs, group.dead, group.running, group.delayed, group[job.priority]) < 0 then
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
    local idle = call('ZRANGEBYLEX', INDEX, '[' .. Index.IDLE, '(' .. Index.IDLE .. digits(text(now + 1)), 'LIMIT', 0, MAX_MOVED)
    for _, member in ipairs(idle) do
      local _, name = split_member(member, #Index.IDLE)
      add(names, name)
    end
    prepare_groups(names)
    for _, name in ipairs(names) do edit(name) end
  end

  -- Returns when `advance` next has something to do.
  function api.next_time()
    local next_idle = with_prefix(INDEX, Index.IDLE, 0, 1)[1]
    return math.min(first_score(BLOCKED) or NEVER, next_idle and tonumber((split_member(next_idle, #Index.IDLE))) or NEVER)
  end

  -- Returns the error for a push to this group, if any.
  function api.rejection(name)
    local group = get(name)
    if group.jobs >= max_jobs_per_group then
      return 'FULL ' .. text(group.jobs) .. ' ' .. text(max_jobs_per_group) .. ' jobs in the group'
    elseif group.dead >= max_dead_per_group then
      return 'FULL ' .. text(group.dead) .. ' ' .. text(max_dead_per_group) .. ' dead jobs in the group'
    end
  end

  function api.has_slot(name) return running < max_running and get(name).running < max_running_per_group end

  function api.is_held_back() return queue.paused == 1 or running >= max_running end

  function api.set_not_before(group, at)
    group.not_before, group.keep_until = at, math.min(at + burst_time, NEVER)
  end

  -- Returns up to `count` of a group's ready jobs, as ids and the texts of the numbers that they got when they became ready.
  local function ready_jobs(name, priority, offset, count)
    local prefix, ids, numbers = ready_prefix(name, priority), {}, {}
    if prefix then
      for i, member in ipairs(with_prefix(INDEX, prefix, offset, count)) do
        numbers[i], ids[i] = split_member(member, #prefix)
      end
    else
      local rows = call('ZRANGE', READY, offset, offset + count - 1, 'WITHSCORES')
      for i = 1, #rows / 2 do ids[i], numbers[i] = rows[2 * i - 1], rows[2 * i] end
    end
    if #ids == 0 then damaged('a group has lost its ready jobs') end
    return ids, numbers
  end

  -- Returns the first `count` eligible groups of a priority that are below their cap, and whether there are any at all.
  local function eligible(priority, count)
    if ready[priority] == 0 then return {}, false end
    local prefix = Index.ELIGIBLE .. text(priority)
    local names, members = {}, with_prefix(INDEX, prefix, 0, count)
    for _, member in ipairs(members) do
      local group_running, turn_and_name = split_member(member, #prefix)
      if number_of(group_running) >= max_running_per_group then break end
      add(names, string.sub(turn_and_name, NUMBER_WIDTH + 1))
    end
    return names, #members > 0
  end

  -- Returns the number of the oldest job that is next at its priority, and whether any group is in the eligible index.
  function api.oldest_next()
    local oldest, has_eligible = nil, false
    for priority = HIGH, LOW do
      local names, has_any = eligible(priority, 1)
      if names[1] then
        local _, numbers = ready_jobs(names[1], priority, 0, 1)
        oldest = math.min(oldest or math.huge, tonumber(numbers[1]))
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
    -- The candidates of each priority are sorted by their `running` and `turn`, and start at the index `first`.
    -- Each reads its `share` of the jobs at a time.
    local candidates, chosen, overtakes = {}, nil, false
    quotas = {string.match(quotas, '^(%d*) (%d*) (%d*)$')}
    for priority = HIGH, LOW do
      quotas[priority] = tonumber(quotas[priority]) or math.huge
      local names = api.is_held_back() and {} or eligible(priority, most)
      prepare_groups(names)
      local ranking = {first = 1}
      for i, name in ipairs(names) do
        local group = known[name]
        ranking[i] = {
          group = group, priority = priority, running = group.running, turn = group[-priority],
          share = math.ceil(most / #names), taken = 0, ids = {}, numbers = {},
        }
      end
      candidates[priority] = ranking
    end

    -- Reads the next ready jobs of a candidate.
    local function read_ahead(candidate)
      local ids, numbers = ready_jobs(candidate.group.name, candidate.priority, candidate.taken, candidate.share)
      for i = 1, #ids do candidate.ids[candidate.taken + i], candidate.numbers[candidate.taken + i] = ids[i], numbers[i] end
      prepare(ids)
    end

    -- Moves the first candidate to its new position, which is usually the last one.
    local function move_back(ranking)
      local candidate, i = ranking[ranking.first], #ranking
      local load, turn = candidate.group.running, candidate.group[-candidate.priority]
      while i > ranking.first and (ranking[i].running > load or ranking[i].running == load and ranking[i].turn > turn) do
        i = i - 1
      end
      table.insert(ranking, i + 1, candidate)
      candidate.running, candidate.turn, ranking.first = load, turn, ranking.first + 1
    end

    -- Returns the first candidate that may start a job. A group that was served, at any priority, can only have fallen behind,
    -- so it keeps its position until it is first.
    local function best(priority)
      local ranking = candidates[priority]
      while ranking[ranking.first] do
        local candidate = ranking[ranking.first]
        local group = candidate.group
        -- Only a group that this call has served can be blocked by its rate.
        if group[priority] == 0 or group.running >= max_running_per_group or group.is_changed and group.not_before > now then
          ranking.first = ranking.first + 1
        elseif candidate.running ~= group.running then
          move_back(ranking)
        else
          if candidate.taken == #candidate.ids then read_ahead(candidate) end
          return candidate
        end
      end
    end

    local function next_id()
      if api.is_held_back() then return nil end
      chosen = nil
      for priority = HIGH, LOW do
        local candidate = best(priority)
        local is_next = candidate and (not chosen or quotas[priority] > 0
          and (queue[SERVED[priority]] or 0) < (queue[SERVED[chosen.priority]] or 0)
          and now - candidate.numbers[candidate.taken + 1] >= tonumber(max_priority_wait))
        if is_next then chosen, overtakes = candidate, chosen ~= nil end
      end
      if not chosen then return nil end
      return chosen.ids[chosen.taken + 1], chosen.numbers[chosen.taken + 1]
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

