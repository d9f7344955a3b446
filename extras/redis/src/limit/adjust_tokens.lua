-- Charges, refunds, pauses or suspends the token bucket of take_tokens.lua. A pause is stored as missing tokens, so that
-- every version of that script honors it. A "+" before the number marks it, because a refund must not shorten it.
--
-- A suspension is a pause that keeps the tokens. Earlier releases accept no further field, so its state follows the
-- 15th decimal of the number, where they read a plain pause: 10 digits for its length in microseconds, then the real
-- debt in millionths of a token, then the marker "e0".
--
-- Arguments: the tokens per microsecond, the size of the bucket, the tokens to charge (negative for a refund), the
-- length of the pause in microseconds, and optionally that of the suspension. Returns the microseconds until the next
-- token.
if redis.replicate_commands then redis.replicate_commands() end
local rate, burst = tonumber(ARGV[1]), tonumber(ARGV[2])
local change, pause, suspension = tonumber(ARGV[3]), tonumber(ARGV[4]), tonumber(ARGV[5] or 0)
local time = redis.call('TIME')
local now = time[1] * 1000000 + time[2]

local debt, is_paused = 0, false
local held = redis.pcall('GET', KEYS[1])
if held then
  if type(held) == 'table' then return held end
  local sign, missing, written = string.match(held, '^(%+?)(%S+) (%d+)$')
  if not written then return redis.error_reply('WRONGTYPE the key holds no rate limit') end
  local elapsed = math.max(now - written, 0)
  local decimals = string.match(missing, '^%d+%.(%d+)e0$')
  if decimals then
    suspension = math.max(string.sub(decimals, 16, 25) - elapsed, suspension)
    missing = string.sub(decimals, 26) / 1000000
  end
  debt = math.max(missing - elapsed * rate, 0)
  is_paused = sign == '+' and not decimals and debt > burst - 1
end

if change > 0 or not is_paused then debt = math.max(debt + change, 0) end
-- A paused bucket has no tokens to keep, so a suspension only extends its pause.
if pause > 0 or is_paused then pause, suspension = math.max(pause, suspension), 0 end
if pause > 0 then debt, is_paused = math.max(debt, burst - 1 + pause * rate), true end
-- The debt is capped at 100 years, so that the expiry and the reply stay in range.
debt = math.min(debt, burst + 3.15e15 * rate)
local shown, entry = debt, string.format('%s%.17g %.0f', is_paused and '+' or '', debt, now)
if suspension > 0 then
  shown = math.max(debt, burst - 1 + suspension * rate)
  entry = string.format('+%.15f%010.0f%.0fe0 %.0f', shown, suspension, math.floor(debt * 1000000), now)
end
local expiry = math.ceil(shown / rate / 1000) + 1
local done = redis.pcall('SET', KEYS[1], entry, 'PX', expiry)
-- A bucket that gives tokens on a full server must also take charges and pauses there. See take_tokens.lua.
if string.find(done.err or '', 'OOM ') and not string.find(KEYS[1], 'mtaio:rate:.*|') then
  redis.pcall('PEXPIRE', KEYS[1], expiry)
  done = redis.pcall('SET', KEYS[1], entry, 'PX', expiry)
end
if done.err then return done end
return {math.floor((debt + 1 - burst) / rate)}
