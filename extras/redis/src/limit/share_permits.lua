-- Divides permits between instances. The key holds a hash with a field for each instance:
-- "HELD WANTED END": its permits, how many it wants, and when its lease ends, in milliseconds.
--
-- Arguments: the name of the instance, how many permits it uses, how many it wants, how many serve its
-- first waiter (zero if nobody waits), the limit, and the time to live of a lease in milliseconds.
-- Returns how many permits the instance may use.
if redis.replicate_commands then redis.replicate_commands() end
local id, used, wanted, least = ARGV[1], tonumber(ARGV[2]), tonumber(ARGV[3]), tonumber(ARGV[4])
local limit, ttl = tonumber(ARGV[5]), tonumber(ARGV[6])
local time = redis.call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)

local fields = redis.pcall('HGETALL', KEYS[1])
if fields.err then return fields end
local others, wants = 0, {{id, wanted}}
-- When the last entry ends.
local latest = now + ttl
for i = 1, #fields, 2 do
  local held, wish, ends = string.match(fields[i + 1], '^(%d+) (%d+) (%d+)$')
  if not ends then return redis.error_reply('WRONGTYPE the key holds no concurrency limit') end
  held, wish, ends = tonumber(held), tonumber(wish), tonumber(ends)
  if ends > now + 10 * ttl then
    -- The clock went back, as no other instance has a `ttl` that is so much longer. A crashed instance must
    -- not keep its permits until the clock has caught up.
    ends = now + ttl
    redis.call('HSET', KEYS[1], fields[i], string.format('%.0f %.0f %.0f', held, wish, ends))
  end
  if ends <= now then
    redis.call('HDEL', KEYS[1], fields[i])
  elseif fields[i] ~= id then
    others = others + held
    latest = math.max(latest, ends)
    -- An instance that waits asks at least every 200 ms. One that has stopped asking reserves nothing.
    if ends - ttl + 2000 < now then wish = math.min(wish, held) end
    table.insert(wants, {fields[i], wish})
  end
end

-- The share of the instance: small wishes are granted, and the others get equal parts of the rest. What
-- can't be divided goes to some of them, and each second to the next ones.
table.sort(wants, function(a, b) return a[2] < b[2] or a[2] == b[2] and a[1] < b[1] end)
local left, count = limit, #wants
while count > 0 and wants[#wants - count + 1][2] <= math.floor(left / count) do
  left = left - wants[#wants - count + 1][2]
  count = count - 1
end
local share = wanted
if count > 0 and wanted > math.floor(left / count) then
  local before, more = 0, left % count
  for i = #wants - count + 1, #wants do
    if wants[i][1] < id then before = before + 1 end
  end
  share = math.floor(left / count)
  if (before - math.floor(now / 1000) * more) % count < more then share = share + 1 end
  -- An instance that uses nothing may serve its first waiter, however heavy that is.
  if used == 0 and share > 0 then share = math.max(share, least) end
end

local allowed = math.max(math.min(wanted, share, limit - others), 0)
if allowed < least then allowed = math.min(allowed, used) end
if wanted == 0 then
  redis.call('HDEL', KEYS[1], id)
else
  local entry = string.format('%.0f %.0f %.0f', math.max(allowed, used), wanted, now + ttl)
  local done = redis.pcall('HSET', KEYS[1], id, entry)
  if type(done) == 'table' and string.find(done.err, 'OOM ') then
    -- The jobs that fill a server may need permits. A full server accepts any write after a script's first one.
    redis.call('PEXPIRE', KEYS[1], latest - now)
    done = redis.pcall('HSET', KEYS[1], id, entry)
  end
  if type(done) == 'table' then return done end
  redis.call('PEXPIRE', KEYS[1], latest - now)
end
return {allowed}
