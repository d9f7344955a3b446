-- Lets the group have the entry of a dead letter again. Returns 0 if there is no such letter, or no such entry.
local stream, dead = KEYS[1], KEYS[2]
local group, consumer, id, lease, removes = unpack(ARGV)
local function run()
  local letter = redis.call('XRANGE', dead, id, id)[1]
  if not letter then return {0} end
  local fields = letter[2]
  -- The first three are the notes, and the first of them is the id.
  local entry = fields[2]
  if redis.call('XRANGE', stream, entry, entry)[1] then
    -- After the group was created again, an instance may have the entry in work already.
    if #redis.call('XPENDING', stream, group, entry, entry, 1) == 0 then
      -- As if its consumer had died, so any instance takes it.
      redis.call('XCLAIM', stream, group, consumer, 0, entry, 'IDLE', lease, 'RETRYCOUNT', 0, 'FORCE', 'JUSTID')
    end
  elseif removes == '1' then
    -- No other group reads the stream. An entry that was repeated before has its first id already.
    local again = {}
    for place = 7, #fields do again[#again + 1] = fields[place] end
    local is_known = false
    for place = 1, #again, 2 do is_known = is_known or again[place] == 'dead:id' end
    if not is_known then
      again[#again + 1] = 'dead:id'
      again[#again + 1] = entry
    end
    redis.call('XADD', stream, '*', unpack(again))
  else
    return {0}
  end
  redis.call('XDEL', dead, letter[1])
  return {1}
end

-- Older servers remove the code of an error that ends a script.
local is_done, reply = pcall(run)
if is_done or type(reply) == 'table' then return reply end
return {err = reply}
