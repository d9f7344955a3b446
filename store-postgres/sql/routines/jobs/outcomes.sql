-- What attempts report: renewals, progress, steps and outcomes.

-- Ends attempts, because of their outcomes or because their leases have expired.
--
-- An attempt ends by deleting its row in `job_attempt`, and `finish_in` needs that row. So the job either has succeeded
-- in the user's transaction, whatever the outcome says, or can no longer do so. While that transaction is open, nobody
-- knows which: the job stays running and keeps its key, and its outcome is tried again shortly.
create or replace function mtaio._end_attempts(inout q mtaio.queue_state, outcomes mtaio.job_outcome[]) language plpgsql as $$
declare
  retry_at constant bigint := q.now + 100000;
  entry record;
  o mtaio.job_outcome;
  j mtaio.job;
  fences bigint[] := '{}';
  attempts tid[] := '{}';
  ended mtaio.job[] := '{}';
begin
  for entry in
    select o_, holder.job, attempt.ctid, attempt.status, attempt.result
    from (select unnest(outcomes) as o_) listed
    cross join lateral (select job from mtaio.job where queue = q.queue and id = (o_).id and fence = (o_).fence limit 1) holder
    left join lateral (
      select ctid, status, result from mtaio.job_attempt where queue = q.queue and fence = (holder.job).fence
      for update skip locked
    ) attempt on true
  loop
    j := entry.job;
    continue when j.fence = any(fences);
    o := case when (j.pending).kind is null then entry.o_ else j.pending end;
    if j.state = 'running' and entry.status is null then
      update mtaio.job set at = retry_at, pending = case when o.kind <> 'expired' then o end
        where queue = q.queue and id = j.id;
      q.first_lease := least(q.first_lease, retry_at);
      -- Other instances have to know when to look again.
      q.clock := q.clock + (j.at > retry_at)::int;
      continue;
    end if;

    fences := fences || j.fence;
    attempts := attempts || entry.ctid;
    if j.is_removed and entry.status is distinct from 'finished' then
      j.state := 'cancelled';
    elsif o.kind = 'succeeded' or entry.status = 'finished' then
      j.state := 'succeeded';
      j.is_removed := false;
      j.result := coalesce(o.result, entry.result);
    elsif j.is_cancelling then
      j.state := 'cancelled';
    elsif o.kind = 'expired' then
      j.state := 'waiting';
    else
      j.state := case o.kind when 'released' then 'waiting' when 'dead' then 'dead' else 'delayed' end;
      j.at := q.now + o.delay;
      j.error := coalesce(o.error, j.error);
      j.fence := null;
      if o.kind in ('released', 'postponed', 'snoozed') then
        j.attempts := greatest(j.attempts - 1, 0);
      end if;
    end if;
    ended := ended || j;
  end loop;
  if cardinality(ended) > 0 then
    delete from mtaio.job_attempt where ctid = any(attempts);
    q := mtaio._move(q, ended);
  end if;
end $$;

-- The call `update`. Replies with "held", "cancelled" or "lost" for each attempt.
create or replace function mtaio._update(inout q mtaio.queue_state, updates jsonb, out reply json) language plpgsql as $$
declare
  u record;
  step record;
  j mtaio.job;
  holds text[] := '{}';
begin
  for u in
    select * from jsonb_to_recordset(updates) as (id bytea, fence bigint, renews boolean, progress int, steps jsonb)
  loop
    j := mtaio._job(q, u.id);
    if j.fence is distinct from u.fence or j.is_removed or (j.pending).kind is not null
      -- The lease has expired, and another job has the slot.
      or j.state = 'waiting'
        and (q.running >= q.max_running or (mtaio._group(q.queue, j.group_name)).running >= q.max_running_per_group)
    then
      holds := holds || 'lost'::text;
      continue;
    end if;
    holds := holds || case when j.is_cancelling then 'cancelled' else 'held' end;
    continue when not u.renews;

    j.at := q.now + q.lease;
    j.progress := coalesce(u.progress, j.progress);
    for step in select * from jsonb_to_recordset(u.steps) as (name bytea, value bytea) loop
      j.size := j.size + length(step.value)
        - coalesce((select length(value) from mtaio.job_step where body = j.body and name = step.name), 0);
      insert into mtaio.job_step values (j.body, step.name, step.value)
        on conflict (body, name) do update set value = excluded.value;
      j.has_steps := true;
      j.attempts := 1;
    end loop;
    if j.state = 'waiting' then
      j.state := 'running';
      j.turn := null;
      q := mtaio._start_attempts(q, array[j]);
    else
      update mtaio.job
        set at = j.at, progress = j.progress, size = j.size, has_steps = j.has_steps, attempts = j.attempts
        where queue = q.queue and id = j.id;
      q.first_lease := least(q.first_lease, j.at);
    end if;
  end loop;
  reply := to_json(holds);
end $$;
