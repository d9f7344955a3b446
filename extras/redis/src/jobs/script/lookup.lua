-- Looking up jobs and groups.

-- Returns the state of an id, or nil if it is unknown. For a delayed job, it also returns the due time, and for an ended one
-- the expiry of the id.
local function state_of(id)
  if jobs[id] then return state(jobs[id]) end
  return outcome(id)
end

-- Appends a record, and returns the size of its content. After the id and the state comes a word for what follows: `job` for
-- the fields of a job, `result` for a result, `evicted` for nothing because the result was evicted, or none.
local function add_record(reply, id, state, time, payload, is_full)
  local job = state ~= 'cancelled' and jobs[id]
  add(reply, id, state)
  if not job then
    local row = state == 'succeeded' and queue.result_bytes and call('HGET', DETAILS, Detail.RESULT_INFO .. id) or ''
    local expiry, size = string.match(row, '^(%d+) (%d*)$')
    local has_result = expiry and tonumber(expiry) == time
    local result = has_result and size ~= '' and is_full
      and (call('HGET', DETAILS, Detail.RESULT .. id) or damaged('a result is missing'))
    if result then add(reply, 'result', result) else add(reply, has_result and size == '' and 'evicted' or '') end
    return result and #result or 0
  end
  add(reply, 'job', job.key)
  add(reply, job.group, text(job.priority))
  add(reply, text(job.attempts), text(math.max(now - job.pushed, 0)))
  -- A fencing token is about the time when its attempt started.
  local fence = job.marks.removed_fence or job.fence
  add(reply, time and text(time - now) or '', state == 'running' and text(math.max(now - fence, 0)) or '')
  add(reply, job.progress or '', job.error)
  add(reply, (job.is_cancelled or is_removed(job)) and '1' or '0', job.has_successor and '1' or '0')
  -- The number of a dead job is about the time when it died.
  local died = state == 'dead' and (job.marks.died or call('ZSCORE', DEAD, id))
  add(reply, state == 'delayed' and delay_reason(job) or '', died and text(math.max(now - died, 0)) or '')
  add(reply, encode_marks(job.marks))
  return is_full and add_content(reply, job, payload) or 0
end

-- Arguments: whether the records are complete, how many bytes they may have, and ids. Returns the records that fit.
function methods.find(reply)
  local detail, room = arguments(2)
  local ids, is_full = every(1), detail == '1'
  room = tonumber(room)
  advance()
  prepare(ids)
  for i, id in ipairs(ids) do
    local payload = is_full and jobs[id] and fitting_payload(id, room, i == 1)
    if room <= 0 or is_full and jobs[id] and not payload then break end
    local state, time = state_of(id)
    room = room - add_record(reply, id, state or 'unknown', time, payload, is_full)
  end
end

function methods.dead(reply)
  local after, most, room = arguments(3)
  local rows, ids = call('ZRANGEBYSCORE', DEAD, '(' .. after, '+inf', 'WITHSCORES', 'LIMIT', 0, most), {}
  for i = 1, #rows / 2 do ids[i] = rows[2 * i - 1] end
  prepare(ids)
  room = tonumber(room)
  for i, id in ipairs(ids) do
    local payload = fitting_payload(id, room, i == 1)
    if not payload then break end
    local job = linked(id)
    room = room - #payload
    add(reply, text(tonumber(rows[2 * i])), text(job.attempts))
    add(reply, id, job.key)
    add(reply, payload, text(math.max(now - job.pushed, 0)))
    add(reply, job.error)
  end
end

-- Arguments: `named` and a name, or `busiest` or `blocked` and a number.
function methods.groups(reply)
  local query, argument = arguments(2)
  advance()
  local api, names, most = groups or load_groups(), {argument}, query == 'named' and 1 or tonumber(argument)
  if query == 'busiest' then
    names = call('ZRANGE', BUSIEST, 0, most)
  elseif query == 'blocked' then
    names = call('ZRANGEBYSCORE', BLOCKED, '(' .. text(now), '+inf', 'LIMIT', 0, most + 1)
  end
  api.prepare(names)
  for _, name in ipairs(names) do
    local group = api.get(name)
    if name ~= '' and most > 0 then
      most = most - 1
      add(reply, name, text(group.jobs - group.running - group.delayed))
      add(reply, text(group.running), text(group.delayed))
      add(reply, text(group.dead), group.is_paused and '1' or '0')
      add(reply, group.not_before > now and text(group.not_before - now) or '')
    end
  end
end

