-- The jobs of one queue: all methods of the store. The files of this folder are concatenated into one script, in the order
-- that `mod.rs` in this folder lists. `docs/formats.md` describes the keys.
--
-- Arguments: the method, the settings of the queue, and what the method takes. Durations are in microseconds.
-- Returns strings.
--
-- Nothing scans, and a call moves a limited number of jobs.
--
-- Each command costs more than its work. So changes are kept until `save` writes all of them together, which happens before
-- anything reads a sorted set or counts. Each function costs a little in every call that defines it, so those that few calls
-- need are nested in their method.
--
-- WAKEUPS is a channel, and never exists as a key. A cluster therefore rejects the script while the queue's slot moves, instead
-- of failing it halfway.
if redis.replicate_commands then redis.replicate_commands() end
local call = redis.call
local QUEUE, JOBS, PAYLOADS, LINES, READY, DELAYED, RUNNING, DEAD, ENDED, SUCCEEDED, CANCELLED, RESULTS, DETAILS, INDEX,
  GROUPS, BUSIEST, BLOCKED, WAKEUPS = unpack(KEYS)
local FORMAT, MAX_MOVED, MAX_REST, NORMAL = 2, 64, 60000000, 2
local method, lease, max_jobs, max_dead, max_remembered, max_result_bytes, max_priority_wait, group_limits = unpack(ARGV, 1, 8)
-- The caller of a read or a command may be an admin service with default settings.
local applies_limits = method == 'take' or method == 'push' or method == 'update'

local time = call('TIME')
local now = time[1] * 1000000 + time[2]

-- The numbers in QUEUE, by field.
--
-- If more jobs are due than one call moves, those in DELAYED up to the time `backlog` count as waiting, and a new job with a
-- key goes behind them, since one of them may have that key.
local queue = {format = 1, last = 0, lease = 0, next = 0, backlog = 0, asleep = 0, sweep = 0, muted = nil, served2 = nil}
-- The fields with the latest fencing token of each priority.
local SERVED = {'served1', 'served2', 'served3'}
-- The functions of `groups.lua`. Only format 2 has them.
local groups
-- Whether this call has changed a job, a group or a pause.
local has_changed = false
-- The earliest time at which a change of this call gives workers something to take.
local wake_at
local methods = {}

local position = 8
-- Returns the next `count` arguments.
local function arguments(count)
  position = position + count
  return unpack(ARGV, position - count + 1, position)
end

-- Returns the first of every `step` remaining arguments.
local function every(step)
  local some = {}
  for i = position + 1, #ARGV, step do some[#some + 1] = ARGV[i] end
  return some
end

-- Lua writes large numbers in scientific notation, and `%.0f` takes three times as long. On servers with 32 bits, `%d`
-- ends at 2^31. Most numbers are needed several times.
local texts = {}
local function text(number)
  local known = texts[number]
  if known then return known end
  if number < 1e9 then
    known = string.format('%d', number)
  else
    local billions = math.floor(number / 1e9)
    known = string.format('%d%09d', billions, number - billions * 1e9)
  end
  texts[number] = known
  return known
end

-- Pads the text of a number to 16 digits, so that it sorts numerically.
local function digits(number) return string.sub('000000000000000' .. number, -16) end

-- Prepends the length of a name, so that no name is a prefix of another.
local function sized(name) return string.format('%03d', #name) .. name end

local function add(list, one, other)
  local size = #list
  list[size + 1], list[size + 2] = one, other
end

-- Runs a command for a list of any length. `unpack` only handles a few thousand values.
local function for_all(command, key, list)
  for i = 1, #list, 1000 do call(command, key, unpack(list, i, math.min(i + 999, #list))) end
end

-- Returns members of a set whose scores are all 0. What follows the prefix is UTF-8, which has no byte 255.
local function with_prefix(key, prefix, offset, count)
  return call('ZRANGEBYLEX', key, '[' .. prefix, '(' .. prefix .. '\255', 'LIMIT', offset, count)
end

local function first_score(key) return tonumber(call('ZRANGE', key, 0, 0, 'WITHSCORES')[2] or '') end

local function damaged(what)
  error('DAMAGED ' .. what .. '. Has the server evicted or lost keys?', 0)
end

-- Numbers grow with the time, so that they also do after a failover that lost the last ones.
local function next_number()
  queue.last = math.max(queue.last + 1, now)
  return queue.last
end

local function wake(at) wake_at = math.min(wake_at or at, at) end

-- The members that `save` has to add to sorted sets and to remove from them, by key.
local entering, leaving = {}, {}

local function enter(key, score, member)
  local list = entering[key]
  if list then list[#list + 1], list[#list + 2] = score, member else entering[key] = {score, member} end
end

local function leave(key, member)
  local list = leaving[key]
  if list then list[#list + 1] = member else leaving[key] = {member} end
end

-- Replaces a member of INDEX. Either one may be nil.
local function reindex(old, new)
  if old == new then return end
  if new then enter(INDEX, '0', new) end
  if old then leave(INDEX, old) end
end

