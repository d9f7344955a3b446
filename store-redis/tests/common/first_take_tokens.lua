-- Takes tokens from a token bucket (GCRA). The key holds "DEBT TIME": the number of missing tokens, and
-- the server's time in microseconds at which they were missing.
--
-- Arguments: the tokens per microsecond, the size of the bucket, how many tokens are wanted, the least
-- number of use, how many more to take if they are there now, and how many microseconds ahead tokens may
-- be taken. Returns the number of tokens taken, and the microseconds until the first of them comes; if
-- there are none, until the next one comes.
if redis.replicate_commands then redis.replicate_commands() end
local rate, burst = tonumber(ARGV[1]), tonumber(ARGV[2])
local wanted, least, spare = tonumber(ARGV[3]), tonumber(ARGV[4]), tonumber(ARGV[5])
local time = redis.call('TIME')
local now = time[1] * 1000000 + time[2]

local debt, at = 0, 0
local held = redis.pcall('GET', KEYS[1])
if held then
  if type(held) == 'table' then return held end
  local missing, written = string.match(held, '^(%S+) (%d+)$')
  if not written then return redis.error_reply('WRONGTYPE the key holds no rate limit') end
  at = tonumber(written)
  debt = math.max(missing - math.max(now - at, 0) * rate, 0)
end

-- Rounding must not cost a token.
local free = burst - debt + 0.000001
local taken = math.min(wanted, math.floor(free + ARGV[6] * rate))
if taken == wanted then taken = math.max(taken, math.min(wanted + spare, math.floor(free))) end
if taken < least then taken = 0 end
local first = math.floor((debt + 1 - burst) / rate)
-- If the clock went back, or another server's is behind, tokens come from its present time on.
if taken > 0 or now < at then
  debt = debt + taken
  local entry = string.format('%.17g %d', debt, now)
  local done = redis.pcall('SET', KEYS[1], entry, 'PX', math.ceil(debt / rate / 1000) + 1)
  if done.err then return done end
end
return {taken, first}
