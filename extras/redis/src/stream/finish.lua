-- Acknowledges an entry, and stores a dead letter if an error is given. Returns 0 if another consumer has it.
local stream, dead = KEYS[1], KEYS[2]
local group, consumer, id, deliveries, is_gone, removes, most = unpack(ARGV, 1, 7)
local function run()
  -- An error means that there is no such group any more.
  local found = redis.pcall('XPENDING', stream, group, id, id, 1)
  local pending = found[1]
  if pending and (pending[2] ~= consumer or pending[4] ~= tonumber(deliveries)) then return {0} end
  -- If it is not pending, an earlier call has stored this outcome, and its reply was lost.
  if #ARGV > 7 and (pending or found.err or is_gone == '1') then
    local letter = {unpack(ARGV, 8)}
    -- The first six are the id, the error and the number of deliveries.
    if #letter == 6 then
      local entry = redis.call('XRANGE', stream, id, id)[1]
      local fields = entry and entry[2] or {}
      for place = 1, math.min(#fields, 2000) do letter[place + 6] = fields[place] end
    end
    -- Changes nothing, but a full server accepts any write after a script's first one. `MAXLEN` bounds the growth.
    redis.pcall('XACK', stream, group, '0-0')
    redis.call('XADD', dead, 'MAXLEN', '~', most, '*', unpack(letter))
  end
  if pending then redis.call('XACK', stream, group, id) end
  if removes == '1' then redis.call('XDEL', stream, id) end
  return {1}
end

-- Older servers drop the error code when a script raises an error.
local is_done, reply = pcall(run)
if is_done or type(reply) == 'table' then return reply end
return {err = reply}
