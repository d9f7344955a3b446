-- Users' transactions read `queue` first, so none of them holds `queue_state` while it waits for this one.
lock table mtaio.queue, mtaio.queue_state;
alter table mtaio.queue_state add last_forgotten_push bigint;  -- The latest push time among the deleted jobs.

-- These have more parameters now. They only run under a queue's lock, so no call is in them.
do $$
begin
  if to_regprocedure('mtaio._take(mtaio.queue_state, bigint)') is not null then
    drop function
      mtaio._insert_jobs(mtaio.queue_state, mtaio.new_job[]),
      mtaio._end_attempts(mtaio.queue_state, mtaio.job_outcome[]),
      mtaio._take(mtaio.queue_state, bigint),
      mtaio._update(mtaio.queue_state, jsonb),
      mtaio._cancel(mtaio.queue_state, bytea[], boolean);
  end if;
end $$;
