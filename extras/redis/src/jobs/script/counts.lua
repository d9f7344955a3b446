-- Counts, and how long workers may sleep.

-- Appends the numbers of groups and of blocked groups. Returns when the next one is unblocked.
local function add_group_counts(reply)
  local unblocked_at, blocked = first_score(BLOCKED), 0
  if unblocked_at then
    blocked = call('ZCOUNT', BLOCKED, '(' .. text(now), '+inf')
    if tonumber(call('ZSCORE', BLOCKED, '') or 0) > now then blocked = blocked - 1 end
  end
  add(reply, text(call('ZCARD', BUSIEST)), text(blocked))
  return unblocked_at
end

-- Appends the numbers of groups, blocked groups, waiting, running, delayed and dead jobs and remembered ids, how long the next
-- job has been ready, and whether the queue is paused. Returns what `rest` needs.
local function add_counts(reply)
  save()
  local total, running, delayed, dead = call('HLEN', JOBS), 0, 0, 0
  if total > 0 then
    running, delayed, dead = groups and queue.running or call('ZCARD', RUNNING), call('ZCARD', DELAYED), call('ZCARD', DEAD)
  end
  local waiting = total - running - delayed - dead
  local oldest, has_next, unblocked_at
  if groups then
    unblocked_at = add_group_counts(reply)
    oldest, has_next = groups.oldest_next()
  else
    add(reply, '0', '0')
    oldest = waiting > 0 and first_score(READY) or nil
  end
  if waiting > 0 and running + delayed == 0 and not (oldest or has_next or unblocked_at) then
    damaged('jobs wait, and none is next')
  end
  local due = queue.backlog > 0 and call('ZCOUNT', DELAYED, '-inf', text(queue.backlog)) or 0
  add(reply, text(waiting + due), text(running))
  add(reply, text(delayed - due), text(dead))
  -- Trimming here saves a second count.
  local remembered = call('ZCARD', ENDED)
  if applies_limits then remembered = trim(remembered) end
  -- The number of a job is about the time when it became ready.
  add(reply, text(remembered), oldest and text(math.max(now - oldest, 0)) or '')
  add(reply, text(queue.paused or 0))
  return oldest ~= nil, running, delayed, unblocked_at
end

-- For how long nobody has anything to take. An id that is forgotten gives nobody anything to do.
local function rest(has_ready, running, delayed, unblocked_at)
  -- Workers that a pause or a cap holds back must not spin.
  local MIN_HELD_BACK = 1000
  local is_held_back = groups and groups.is_held_back()
  if has_ready and not is_held_back then return 0 end
  local due = math.min(queue.backlog > 0 and now or now + MAX_REST, unblocked_at or math.huge)
  if delayed > 0 then due = math.min(due, first_score(DELAYED)) end
  if running > 0 then due = math.min(due, first_score(RUNNING) or damaged('the running jobs are missing')) end
  return math.max(due - now, is_held_back and MIN_HELD_BACK or 0)
end

function methods.counts(reply)
  advance()
  add_counts(reply)
end

