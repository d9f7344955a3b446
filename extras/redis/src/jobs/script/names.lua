-- The names of stored values. `docs/internals/formats.md` describes them.

-- Where a job is. A job that has ended has no place.
local Place = {
  READY = 'r',
  -- Behind a job with the same key.
  IN_LINE = 'l',
  -- Pushed with a delay.
  SCHEDULED = 'p',
  -- Delayed after an attempt.
  DEFERRED = 'f',
  RUNNING = 't',
  DEAD = 'd',
}

-- The first letter of a member of INDEX. Steps have the same name there as in DETAILS.
local Index = {READY = 'r', ELIGIBLE = 'e', LISTED = 'g', IDLE = 'x'}

-- The first letter of a field of DETAILS.
local Detail = {
  ATTRIBUTES = 'a', STEP = 's', MARKS = 'm', HISTORY = 'h', RESULT = 'r', RESULT_INFO = 'o',
  SUCCESSOR = 'n', SUCCESSOR_PAYLOAD = 'p', SUCCESSOR_ATTRIBUTES = 'b',
}

-- The flags in the row of a job.
local Flag = {ATTRIBUTES = 'a', STEPS = 's', SUCCESSOR = 'n', CANCELLED = 'c'}

local HIGH, NORMAL, LOW = 1, 2, 3
-- The fields of QUEUE with the latest fencing token of each priority.
local SERVED = {'served1', 'served2', 'served3'}
-- The first byte of a row that has the fields of format 2.
local EXTENDED = '+'
-- Precedes the error of a job, which may be empty.
local HAS_ERROR = '!'

