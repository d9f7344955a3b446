-- The jobs of one queue: all methods of the store. The files of this folder are concatenated into one script, in the order
-- that `mod.rs` in this folder lists. `docs/internals/formats.md` describes the keys.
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
-- A plain job has no key, no delay and no marks, and is in a queue of format 1. Functions with `plain` in their names push, start
-- and finish such jobs without building a table for each. They store exactly what the general functions would.
--
-- WAKEUPS is a channel, and never exists as a key. A cluster therefore rejects the script while the queue's slot moves, instead
-- of failing it halfway.
if redis.replicate_commands then redis.replicate_commands() end
-- Locals are faster than globals.
local call, ARGV = redis.call, ARGV
local QUEUE, JOBS, PAYLOADS, LINES, READY, DELAYED, RUNNING, DEAD, ENDED, SUCCEEDED, CANCELLED, RESULTS, DETAILS, INDEX,
  GROUPS, BUSIEST, BLOCKED, WAKEUPS = unpack(KEYS)
local FORMAT = 2
-- The most jobs that one step of upkeep moves, and the longest time between two such steps.
local MAX_MOVED, MAX_REST = 64, 60000000
-- The most values that one command gets. `unpack` only handles a few thousand.
local MAX_UNPACKED = 1000
-- The width of a number and of the length of a name in a member of a sorted set.
local NUMBER_WIDTH, SIZE_WIDTH = 16, 3
-- Sorts after any UTF-8 text.
local LAST_BYTE = '\255'
local method, lease, max_jobs, max_dead, max_remembered, max_result_bytes, max_priority_wait, group_limits = unpack(ARGV, 1, 8)
-- The caller of a read or a command may be an admin service with default settings.
local applies_limits = method == 'take' or method == 'push' or method == 'update'

local time = call('TIME')
local now = time[1] * 1000000 + time[2]

-- The numbers in QUEUE, by field.
--
-- If more jobs are due than one call moves, those in DELAYED up to the time `backlog` count as waiting, and a new job with a
-- key goes behind them, since one of them may have that key.
local queue = {format = 1, last = 0, lease = 0, next = 0, backlog = 0, asleep = 0, muted = nil, served2 = nil}
-- The functions of `groups.lua`. Only format 2 has them.
local groups
-- Whether this call has changed a job, a group or a pause.
local has_changed = false
-- The earliest time at which a change of this call gives workers something to take.
local wake_at
local methods = {}

-- The last argument that has been read. The settings come first.
local position = 8
-- Returns the next `count` arguments.
local function arguments(count)
  position = position + count
  return unpack(ARGV, position - count + 1, position)
end

-- Returns the first of every `step` remaining arguments.
local function every(step)
  local some = {}
  for i = 1, (#ARGV - position) / step do some[i] = ARGV[position + 1 + step * (i - 1)] end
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

-- The reverse of `text`. It is faster than `tonumber` for the texts that most jobs of a call share.
local numbers_by_text = {}
local function number_of(numeral)
  local known = numbers_by_text[numeral]
  if known then return known end
  known = tonumber(numeral)
  numbers_by_text[numeral] = known
  return known
end

-- Pads the text of a number to NUMBER_WIDTH digits, so that it sorts numerically.
local function digits(number)
  return #number == NUMBER_WIDTH and number or string.sub('000000000000000' .. number, -NUMBER_WIDTH)
end

-- Prepends the length of a name, so that no name is a prefix of another.
local sizes = {}
local function sized(name)
  if not sizes[#name] then sizes[#name] = string.format('%03d', #name) end
  return sizes[#name] .. name
end

local function add(list, one, other)
  local size = #list
  list[size + 1] = one
  if other then list[size + 2] = other end
end

-- Runs a command for a list of any length.
local function for_all(command, key, list)
  for i = 1, #list, MAX_UNPACKED do call(command, key, unpack(list, i, math.min(i + MAX_UNPACKED - 1, #list))) end
end

-- Returns members of a set whose scores are all 0.
local function with_prefix(key, prefix, offset, count)
  return call('ZRANGEBYLEX', key, '[' .. prefix, '(' .. prefix .. LAST_BYTE, 'LIMIT', offset, count)
end

local function first_score(key) return tonumber(call('ZRANGE', key, 0, 0, 'WITHSCORES')[2] or '') end

local function damaged(what)
  error('DAMAGED ' .. what .. '. Has the server evicted or lost keys?', 0)
end

-- Numbers grow with the time, so that they also do after a failover that lost the last ones.
local function next_number()
  local number = queue.last < now and now or queue.last + 1
  queue.last = number
  return number
end

local function wake(at) wake_at = math.min(wake_at or at, at) end

