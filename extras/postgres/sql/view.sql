-- The view for people.

create or replace view mtaio.jobs as
select
  mtaio._readable(queue) as queue,
  mtaio._readable(id) as id,
  state::text,
  mtaio._readable(key) as key,
  mtaio._readable(nullif(group_name, '')) as group_name,
  (array['low', 'normal', 'high'])[priority] as priority,
  attempts,
  to_timestamp(pushed_at / 1e6) as pushed_at,
  to_timestamp(due_at / 1e6) as run_at,
  progress / 1e6::float8 as progress,
  mtaio._readable(error) as last_error,
  mtaio._readable((select payload from mtaio.job_body where number = body)) as payload,
  mtaio._readable(result) as result,
  delay_reason,
  to_timestamp(died_at / 1e6) as died_at
from (
  select queue.name as queue, job.id, case when is_unwritten then 'running' else mtaio._shown_state(job) end as state,
    key, group_name, priority, attempts + is_unwritten::int as attempts, pushed_at,
    case when state = 'delayed' then at end as due_at, progress, error, body, result,
    -- This doesn't call `_delay_reason`, which a reader of the view may not have been granted.
    case when state <> 'delayed' then null when since is null then 'scheduled' else delay_reason end as delay_reason,
    case when state = 'dead' then since end as died_at
  from mtaio.job join mtaio.queue on queue.id = job.queue,
    -- See routines/jobs/shortcuts.sql.
    lateral (select state = 'waiting' and (job.queue, job.id) in (select queue, id from mtaio.job_attempt)) running(is_unwritten)
  -- Schedules keep their own state in two internal queues.
  where not (size = 0 and queue.name like '% (runs of %)' or job.id = 'registration' and queue.name like '% (schedule %)')
  union all
  select queue, (push).id,
    case when (push).due_at > (push).arrived_at then 'delayed' else 'waiting' end::mtaio.job_state,
    (push).key, (push).group_name, (push).priority, 0, (push).pushed_at,
    case when (push).due_at > (push).arrived_at then (push).due_at end, null, null, (push).body, null,
    case when (push).due_at > (push).arrived_at then 'scheduled' end, null
  from mtaio.job_inbox
) all_jobs;
comment on view mtaio.jobs is 'The jobs of all queues, as of the last call of a store.';
