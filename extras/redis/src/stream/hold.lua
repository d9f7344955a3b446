-- Sets for how long entries have been idle, and their numbers of deliveries, if this consumer still has them.
-- Returns for each: 1 if it has it, 0 if another one has it, 2 if the group doesn't know the entry.
local stream, group, consumer = KEYS[1], ARGV[1], ARGV[2]
local function run()
  local results = {}
  for first = 3, #ARGV, 4 do
    local id, deliveries, idle, after = ARGV[first], ARGV[first + 1], ARGV[first + 2], ARGV[first + 3]
    local pending = redis.call('XPENDING', stream, group, id, id, 1)[1]
    local result = 2
    if pending then
      if pending[2] ~= consumer or pending[4] ~= tonumber(deliveries) then
        result = 0
      elseif idle ~= '0' and #redis.call('XRANGE', stream, id, id) == 0 then
        -- It was trimmed, so nobody can repeat it. Older servers keep it pending.
        redis.call('XACK', stream, group, id)
      elseif redis.call('XCLAIM', stream, group, consumer, 0, id, 'IDLE', idle, 'RETRYCOUNT', after, 'JUSTID')[1] then
        result = 1
      end
    end
    results[#results + 1] = result
  end
  return results
end

-- Older servers remove the code of an error that ends a script.
local is_done, reply = pcall(run)
if is_done or type(reply) == 'table' then return reply end
return {err = reply}
