-- Returns the last number of each queue, which grows with every change. It is empty for a queue that doesn't exist.
local numbers = {}
for i, key in ipairs(KEYS) do numbers[i] = redis.call('HGET', key, 'last') or '' end
return numbers
