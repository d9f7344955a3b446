-- Users' transactions read `queue` first, so none of them holds `queue_state` while it waits for this one.
lock table mtaio.queue, mtaio.queue_state;

-- See routines/jobs/shortcuts.sql. They are null while the rows in `job` and `job_group` are up to date.
alter table mtaio.queue_state
  add unwritten_takes mtaio.job_take[],
  add plain_ready bigint,                        -- `ready` of the group '', for normal priority.
  add plain_first_ready bigint;                  -- Its `first_ready`.
