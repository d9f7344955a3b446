-- Jobs that have ended: their ids, outcomes and results.
--
-- An outcome or a result only counts if it has the same expiry as its id: a stored queue may have those of an earlier job with
-- that id.

-- Deletes the results of these jobs. With `is_evicted`, it stays known that they had one.
local function drop_results(ids, is_evicted)
  if not queue.result_bytes or #ids == 0 then return end
  local fields, dropped, markers, gone = {}, {}, {}, {}
  for i, id in ipairs(ids) do fields[i] = Detail.RESULT_INFO .. id end
  for i, row in ipairs(call('HMGET', DETAILS, unpack(fields))) do
    if is_evicted and queue.result_bytes <= tonumber(max_result_bytes) then break end
    add(dropped, ids[i])
    if row then
      local expiry, size = string.match(row, '^(%d+) (%d*)$')
      queue.result_bytes = math.max(queue.result_bytes - (tonumber(size) or 0), 0)
      add(gone, Detail.RESULT .. ids[i])
      if is_evicted then add(markers, fields[i], expiry .. ' ') else add(gone, fields[i]) end
    end
  end
  for_all('HSET', DETAILS, markers)
  for_all('HDEL', DETAILS, gone)
  for_all('ZREM', RESULTS, dropped)
end

local function forget(ids)
  if #ids == 0 then return end
  for _, key in ipairs({ENDED, SUCCEEDED, CANCELLED}) do for_all('ZREM', key, ids) end
  drop_results(ids)
end

local function store_results(finished)
  local ids, fields, expiries, bytes = {}, {}, {}, 0
  for _, job in ipairs(finished) do
    add(ids, job.id)
    add(fields, Detail.RESULT_INFO .. job.id, job.expiry .. ' ' .. text(#job.result))
    add(fields, Detail.RESULT .. job.id, job.result)
    add(expiries, job.expiry, job.id)
    bytes = bytes + #job.result
  end
  drop_results(ids)
  for_all('HSET', DETAILS, fields)
  for_all('ZADD', RESULTS, expiries)
  queue.result_bytes = (queue.result_bytes or 0) + bytes
end

-- Enforces the caller's limits on ids and results, and returns how many ids are left. Those closest to expiry go first.
local function trim(remembered)
  -- One call ends fewer jobs than this.
  local MAX_TRIMMED = 4 * MAX_MOVED
  local excess = math.max(math.min(remembered - max_remembered, MAX_TRIMMED), 0)
  if excess > 0 then forget(call('ZRANGE', ENDED, 0, excess - 1)) end
  for _ = 1, method == 'take' and queue.result_bytes and MAX_MOVED or 0 do
    if queue.result_bytes <= tonumber(max_result_bytes) then break end
    local ids = call('ZRANGE', RESULTS, 0, MAX_MOVED - 1)
    if #ids == 0 then break end
    drop_results(ids, true)
  end
  return remembered - excess
end

-- Returns the state of an ended job and the expiry of its id. For an id that has expired, it returns only the expiry.
local function outcome(id)
  local expiry = call('ZSCORE', ENDED, id)
  if not expiry or tonumber(expiry) <= now then return nil, expiry end
  if call('ZSCORE', SUCCEEDED, id) == expiry then return 'succeeded', tonumber(expiry) end
  return call('ZSCORE', CANCELLED, id) == expiry and 'cancelled' or 'ended', tonumber(expiry)
end

