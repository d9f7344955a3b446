local held = redis.pcall('GET', KEYS[1])
if type(held) == 'table' then return held end
if held ~= ARGV[1] then return 0 end
local done = redis.pcall(ARGV[2], KEYS[1], unpack(ARGV, 3))
if ARGV[5] and type(done) == 'table' and string.find(done.err or '', 'OOM ') then
  -- Let a value that expires be renewed or completed. A full server accepts any write after a script's first one.
  redis.pcall('PEXPIRE', KEYS[1], ARGV[5])
  done = redis.pcall(ARGV[2], KEYS[1], unpack(ARGV, 3))
end
if type(done) == 'table' and done.err then return done end
return 1
