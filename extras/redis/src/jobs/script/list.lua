-- Arguments: a state, which may be empty with a group; a group, which may be empty; a cursor, which is empty at first; and a
-- limit. Returns the next cursor, which is empty at the end, and records.
--
-- A list goes through one or more sources. The cursor has the letter of a source, the score and member of the last entry
-- that was looked at, and a horizon: the last number when the list reached the ready jobs. A job in line is still waiting once
-- it is ready, so the horizon tells whether it is listed with the ready jobs or with the lines.
function methods.list(reply)
  local MIN_LOOK = 128
  local Source = {
    DUE = 'b', READY = 'r', INDEXED = 'q', LINES = 'l', DELAYED = 'p', RUNNING = 't', DEAD = 'd', SUCCEEDED = 's',
    CANCELLED = 'c', ENDED = 'e', GROUP = 'g',
  }
  local wanted, group, cursor, limit = arguments(4)
  local letter, horizon, after_score, after = string.match(cursor, '^(%l)(%d+) (%d+) (.*)$')
  local function refuse() error('CURSOR', 0) end
  if cursor ~= '' and (not letter or #horizon > NUMBER_WIDTH or #after_score > NUMBER_WIDTH) then refuse() end
  advance()
  horizon = (not letter or letter == Source.DUE) and queue.last or tonumber(horizon)
  after_score, limit = tonumber(after_score or 0), tonumber(limit)

  -- `<` follows the server's locale.
  local function is_before(one, other)
    for i = 1, math.min(#one, #other) do
      local a, b = string.byte(one, i), string.byte(other, i)
      if a ~= b then return a < b end
    end
    return #one < #other
  end

  -- The rank of the first entry after the cursor, whose own entry may be gone.
  local function rank_after(key)
    if tonumber(call('ZSCORE', key, after) or '') == after_score then return call('ZRANK', key, after) + 1 end
    local low = call('ZCOUNT', key, '-inf', '(' .. text(after_score))
    local high = call('ZCOUNT', key, '-inf', text(after_score))
    while low < high do
      local middle = math.floor((low + high) / 2)
      if is_before(after, call('ZRANGE', key, middle, middle)[1]) then high = middle else low = middle + 1 end
    end
    return low
  end

  -- A source returns up to `count` entries after the cursor. This one has the scores above `min` and up to `max`.
  local function by_score(key, min, max)
    return function(count)
      local rank = math.max(after and rank_after(key) or 0, min and call('ZCOUNT', key, '-inf', text(min)) or 0)
      local rows, entries = call('ZRANGE', key, rank, rank + count - 1, 'WITHSCORES'), {}
      for i = 1, #rows / 2 do
        local member, score = rows[2 * i - 1], tonumber(rows[2 * i])
        if max and score > max then break end
        local id = key == DELAYED and string.sub(member, NUMBER_WIDTH + 1) or member
        entries[i] = {member = member, score = score, id = id, key = key}
      end
      return entries
    end
  end

  -- Each member has a tag, a sized name, `skip` more bytes, a number and an id.
  local function by_name(key, prefix, tag, skip)
    return function(count)
      if after and string.sub(after, 1, #prefix) ~= prefix then refuse() end
      local entries, min = {}, after and '(' .. after or '[' .. prefix
      for i, member in ipairs(call('ZRANGEBYLEX', key, min, '(' .. prefix .. LAST_BYTE, 'LIMIT', 0, count)) do
        local id_at = #tag + SIZE_WIDTH + string.sub(member, #tag + 1, #tag + SIZE_WIDTH) + skip + NUMBER_WIDTH + 1
        entries[i] = {member = member, score = 0, id = string.sub(member, id_at)}
      end
      return entries
    end
  end

  local function was_ready(job)
    return job.place == Place.READY and tonumber(job.set == INDEX and job.ready or call('ZSCORE', READY, job.id) or 0) <= horizon
  end

  local due_by = math.max(now, queue.backlog)
  local function is_current(entry, _, expiry) return entry.score == expiry end
  local function was_in_line(_, job) return job.place == Place.IN_LINE or job.place == Place.READY and not was_ready(job) end
  local function is_listed(_, job) return state(job) ~= 'cancelled' end
  local PRIORITY_WIDTH = 1
  -- Each source may have a condition besides the state.
  local SOURCES = {
    [Source.READY] = {by_score(READY, nil, horizon)},
    [Source.INDEXED] = {by_name(INDEX, Index.READY, Index.READY, PRIORITY_WIDTH), function(_, job) return was_ready(job) end},
    [Source.LINES] = {by_name(LINES, '', '', 0), was_in_line},
    [Source.DUE] = {by_score(DELAYED, nil, due_by)},
    [Source.DELAYED] = {by_score(DELAYED, due_by)},
    [Source.RUNNING] = {by_score(RUNNING)},
    [Source.DEAD] = {by_score(DEAD)},
    [Source.SUCCEEDED] = {by_score(SUCCEEDED, now), is_current},
    [Source.CANCELLED] = {by_score(CANCELLED, now), is_current},
    [Source.ENDED] = {by_score(ENDED, now)},
    [Source.GROUP] = {by_name(INDEX, Index.LISTED .. sized(group), Index.LISTED, 0), is_listed},
  }
  local LETTERS = {
    waiting = Source.DUE .. Source.READY .. Source.INDEXED .. Source.LINES, delayed = Source.DELAYED, running = Source.RUNNING,
    dead = Source.DEAD, succeeded = Source.SUCCEEDED, cancelled = Source.CANCELLED .. Source.RUNNING, ended = Source.ENDED,
  }
  local letters = group ~= '' and Source.GROUP or LETTERS[wanted] or ''

  add(reply, '')
  local cursor_at, look = #reply, math.max(limit + 1, MIN_LOOK)
  for i = letter and (string.find(letters, letter) or refuse()) or 1, #letters do
    letter = string.sub(letters, i, i)
    local source, accepts = unpack(SOURCES[letter])
    local has_ended = letter == Source.SUCCEEDED or letter == Source.CANCELLED or letter == Source.ENDED
    local entries, ids = source(look), {}
    for j, entry in ipairs(entries) do ids[j] = entry.id end
    prepare(ids)
    for _, entry in ipairs(entries) do
      local job = jobs[entry.id]
      if not job and not has_ended then damaged('a job is missing') end
      if entry.key == DELAYED then job.due = entry.score end
      local state, time = state_of(entry.id)
      if state and (state == wanted or wanted == '') and (not accepts or accepts(entry, job, time)) then
        if limit == 0 then return end
        add_record(reply, entry.id, state, time)
        limit = limit - 1
      end
      reply[cursor_at] = letter .. text(horizon) .. ' ' .. text(entry.score) .. ' ' .. entry.member
    end
    look, after = look - #entries, nil
    if look == 0 then return end
  end
  reply[cursor_at] = ''
end

