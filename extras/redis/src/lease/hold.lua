-- Acquires, renews or releases a lease. The key holds "FENCE END HOLDER;WAITERS TTL": the last fencing token, when that
-- lease ends, its holder, and its TTL. WAITERS is a FIFO queue of "NAME=EXPIRY," items. Times are in milliseconds.
-- Earlier releases write no ";" and compare the whole field with their name, so nobody queues behind such a holder.
--
-- Arguments: the caller's name; its fencing token, or 0 to acquire; the TTL, or 0 to release or leave the queue; how
-- long the key outlives the lease; how long to keep the caller's place in the queue, or 0 to ignore the queue.
-- Returns the fencing token, or 0 if the caller doesn't hold the lease, and the time that the lease has left.
if redis.replicate_commands then redis.replicate_commands() end
local id, fence, ttl = ARGV[1], tonumber(ARGV[2]), tonumber(ARGV[3])
local retention, queue_for = tonumber(ARGV[4]), tonumber(ARGV[5] or 0)
local time = redis.call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)

local last, ends, field, last_ttl = 0, 0, ';', 0
local stored = redis.pcall('GET', KEYS[1])
if stored then
  if type(stored) == 'table' then return stored end
  last, ends, field, last_ttl = string.match(stored, '^(%d+) (%d+) (%S+) (%d+)$')
  if not last then return redis.error_reply('WRONGTYPE the key holds no lease') end
  last, ends, last_ttl = tonumber(last), tonumber(ends), tonumber(last_ttl)
end
local holder, separator, queue = string.match(field, '^([^;]*)(;?)(.*)$')

-- The other waiters, and the caller's place among them. An expiry far ahead means that the clock went back.
local waiters, place = {}, nil
for name, expiry in string.gmatch(queue, '([^=,]+)=(%d+),') do
  if name == id then
    place = #waiters + 1
  elseif tonumber(expiry) > now and tonumber(expiry) <= now + 10000 then
    waiters[#waiters + 1] = name .. '=' .. expiry .. ','
  end
end
place = place or #waiters + 1

local is_own = holder == id
if fence > 0 then
  if not is_own or last ~= fence then return {0, 0} end
elseif ttl == 0 then
  if not stored then return {0, 0} end
  if is_own then ends = math.min(ends, now) end
elseif is_own and ends > now then
  -- The reply to the first call was lost.
  fence = last
elseif ends > now or queue_for > 0 and place > 1 then
  -- If the clock went back, a crashed holder must not keep the lease until it has caught up.
  local is_ahead = ends > now + last_ttl
  if is_ahead then ends = now + last_ttl end
  if queue_for > 0 and separator == ';' and #waiters < 32 then
    table.insert(waiters, place, string.format('%s=%.0f,', id, now + queue_for))
  elseif not is_ahead then
    return {0, math.max(ends - now, 0)}
  end
else
  -- The time keeps tokens growing even if the last one was lost, as in a failover.
  fence = math.max(last + 1, time[1] * 1000000 + time[2])
end
if fence > 0 then last, ends, holder, separator, last_ttl = fence, now + ttl, id, ';', ttl end

local left = math.max(ends - now, 0)
local entry = string.format('%.0f %.0f %s %.0f', last, ends, holder .. separator .. table.concat(waiters), last_ttl)
local expiry = math.max(left + retention, 1)
local done = redis.pcall('SET', KEYS[1], entry, 'PX', expiry)
if stored and string.find(done.err or '', 'OOM ') then
  -- An existing lease keeps working. A full server accepts any write after a script's first one.
  redis.pcall('PEXPIRE', KEYS[1], expiry)
  done = redis.pcall('SET', KEYS[1], entry, 'PX', expiry)
end
if done.err then return done end
return {fence, left}
