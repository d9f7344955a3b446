-- Takes tokens from a token bucket (GCRA). The key holds "DEBT TIME": the number of missing tokens, and
-- the server's time in microseconds at which they were missing. adjust_tokens.lua describes a suspended bucket.
--
-- Arguments: the tokens per microsecond, the size of the bucket, how many tokens are wanted, the least
-- number of use, how many more to take if they are there now, and how many microseconds ahead tokens may
-- be taken. Returns the number of tokens taken; the microseconds until the first of them comes, or if
-- there are none, until the next one comes; and the microseconds left of a suspension.
if redis.replicate_commands then redis.replicate_commands() end
local rate, burst = tonumber(ARGV[1]), tonumber(ARGV[2])
local wanted, least, spare = tonumber(ARGV[3]), tonumber(ARGV[4]), tonumber(ARGV[5])
local time = redis.call('TIME')
local now = time[1] * 1000000 + time[2]

-- The jobs that fill a server may need tokens, and a full server accepts any write after a script's first one.
-- Subkeys, which follow a `|`, get no such exception, because remote clients can choose any number of them.
local function store(entry, expiry)
  local done = redis.pcall('SET', KEYS[1], entry, 'PX', expiry)
  local is_full = string.find(done.err or '', 'OOM ')
  if not is_full or string.find(KEYS[1], 'mtaio:rate:.*|') then return done end
  redis.pcall('PEXPIRE', KEYS[1], expiry)
  return redis.pcall('SET', KEYS[1], entry, 'PX', expiry)
end

local debt, at, suspension = 0, 0, 0
local held = redis.pcall('GET', KEYS[1])
if held then
  if type(held) == 'table' then return held end
  local missing, written = string.match(held, '^(%S+) (%d+)$')
  if not written then return redis.error_reply('WRONGTYPE the key holds no rate limit') end
  at = tonumber(written)
  local elapsed = math.max(now - at, 0)
  local decimals = string.match(missing, '^%+%d+%.(%d+)e0$')
  if decimals then
    suspension = math.max(string.sub(decimals, 16, 25) - elapsed, 0)
    missing = string.sub(decimals, 26) / 1000000
  end
  debt = math.max(missing - elapsed * rate, 0)
  if suspension > 0 then
    -- If the clock went back, the suspension counts from the present time on.
    if now < at then
      local entry = string.format('%s %.0f', string.match(held, '^%S+'), now)
      local done = store(entry, math.ceil(math.max(debt / rate, suspension) / 1000) + 1)
      if done.err then return done end
    end
    return {0, math.floor((debt + 1 - burst) / rate), suspension}
  end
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
  local entry = string.format('%.17g %.0f', debt, now)
  local done = store(entry, math.ceil(debt / rate / 1000) + 1)
  if done.err then return done end
end
return {taken, first, 0}
