-- Compares the settings of all instances that use a limit. The key holds one line "RATE BURST TIME" per distinct
-- setting, where TIME is when an instance last used it, in milliseconds.
--
-- Arguments: the rate and the burst of the instance, and how long settings count after their last use, in
-- milliseconds. Returns the lowest rate as a whole number and an exponent of two, and the lowest burst.
if redis.replicate_commands then redis.replicate_commands() end
local rate, burst, ttl = ARGV[1], ARGV[2], tonumber(ARGV[3])
local time = redis.call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)

local held = redis.pcall('GET', KEYS[1])
if type(held) == 'table' then return held end
local lines, lowest, least = {string.format('%s %s %.0f', rate, burst, now)}, tonumber(rate), tonumber(burst)
for r, b, at in string.gmatch(held or '', '(%S+) (%d+) (%d+)\n') do
  -- After a jump of the clock, settings count from the present time on.
  if tonumber(at) > now then at = now end
  if (r ~= rate or b ~= burst) and tonumber(at) + ttl > now and #lines < 32 then
    table.insert(lines, string.format('%s %s %.0f', r, b, at))
    lowest, least = math.min(lowest, tonumber(r)), math.min(least, tonumber(b))
  end
end
local function write() return redis.pcall('SET', KEYS[1], table.concat(lines, '\n') .. '\n', 'PX', ttl) end
local done = write()
if string.find(done.err or '', 'OOM ') then
  -- Renewals depend on this script. A full server accepts any write after a script's first one.
  redis.pcall('PEXPIRE', KEYS[1], ttl)
  done = write()
end
if done.err then return done end
local whole, exponent = math.frexp(lowest)
return {whole * 2 ^ 53, exponent - 53, least}
