-- What attempts report: renewals, progress, steps and outcomes.

-- Ends attempts, because of their outcomes or because their leases have expired.
--
-- An attempt ends by deleting its row in `job_attempt`, and `finish_in` needs that row. So the job either has succeeded
-- in the user's transaction, whatever the outcome says, or can no longer do so. While that transaction is open, nobody
-- knows which: the job stays running and keeps its key, and its outcome is tried again shortly.
--
-- `histories` belong to the outcomes at the same positions. `overruled` has [fence, reason] for each outcome that has
-- not taken effect as reported.
create or replace function mtaio._end_attempts(
  inout q mtaio.queue_state, outcomes mtaio.job_outcome[], histories bytea[], out overruled json[]
) language plpgsql as $$
declare
  retry_at constant bigint := q.now + 100000;
  entry record;
  o mtaio.job_outcome;
  j mtaio.job;
  fences bigint[] := '{}';
  attempts tid[] := '{}';
  ended mtaio.job[] := '{}';
begin
  overruled := '{}';
  for entry in
    select o_, listed.history, holder.job, attempt.ctid, attempt.status, attempt.result
    from (select unnest(outcomes) as o_, unnest(histories) as history) listed
    left join lateral (
      select job from mtaio.job where queue = q.queue and id = (o_).id and fence = (o_).fence limit 1
    ) holder on true
    left join lateral (
      select ctid, status, result from mtaio.job_attempt where queue = q.queue and fence = (holder.job).fence
      for update skip locked
    ) attempt on true
  loop
    j := entry.job;
    if j.fence is null or j.fence = any(fences) then
      overruled := overruled || json_build_array((entry.o_).fence, 'lost');
      continue;
    elsif (j.pending).kind is null then
      o := entry.o_;
      j.history := coalesce(entry.history, j.history);
    else
      o := j.pending;
    end if;
    if j.state = 'running' and entry.status is null then
      update mtaio.job set at = retry_at, pending = case when o.kind <> 'expired' then o end, history = j.history
        where queue = q.queue and id = j.id;
      q.first_lease := least(q.first_lease, retry_at);
      -- Other instances have to know when to look again.
      q.clock := q.clock + (j.at > retry_at)::int;
      continue;
    end if;

    fences := fences || j.fence;
    attempts := attempts || entry.ctid;
    if j.is_removed and entry.status is distinct from 'finished'
      or j.is_compensating and (o.kind = 'succeeded' or entry.status = 'finished')
    then
      j.state := 'cancelled';
      overruled := overruled || json_build_array(o.fence, 'cancelled');
    elsif o.kind = 'succeeded' or entry.status = 'finished' then
      j.state := 'succeeded';
      j.is_removed := false;
      j.result := coalesce(o.result, entry.result);
      if o.kind <> 'succeeded' then
        overruled := overruled || json_build_array(o.fence, 'finished');
      end if;
    else
      if j.is_cancelling and not j.is_compensating then
        overruled := overruled || json_build_array(o.fence, 'cancelled');
      end if;
      j := mtaio._without_success(j, o, q.now);
    end if;
    ended := ended || j;
  end loop;
  if cardinality(ended) > 0 then
    delete from mtaio.job_attempt where ctid = any(attempts);
    q := mtaio._move(q, ended);
  end if;
end $$;

-- Returns a job after an attempt that didn't succeed.
--
-- Besides the kinds that `job_outcome` lists, there are `snoozing` and `sleeping`. Older clients send `snoozed` for both.
-- `over_limit` is `dead` without counting the attempt.
create or replace function mtaio._without_success(inout j mtaio.job, o mtaio.job_outcome, now_micros bigint)
language plpgsql as $$
declare
  is_snoozed constant boolean := o.kind in ('snoozed', 'snoozing', 'sleeping');
begin
  j.state := case when o.kind in ('expired', 'released') then 'waiting'
    when o.kind in ('dead', 'over_limit') then 'dead' else 'delayed' end;
  j.at := now_micros + o.delay;
  j.delay_reason := case
    when o.kind in ('failed', 'postponed') then 'awaiting_retry'
    when o.kind = 'snoozing' then 'snoozed'
    when o.kind = 'sleeping' then 'sleeping'
  end;
  if o.kind <> 'expired' then
    j.fence := null;
  end if;
  if o.error is not null then
    j.error := o.error;
    j.was_postponed := o.kind = 'postponed';
  end if;
  if is_snoozed or o.kind in ('released', 'postponed', 'over_limit') then
    j.attempts := greatest(j.attempts - 1, 0);
  end if;
  j.is_displaced := j.is_displaced and not is_snoozed and o.kind <> 'failed';
  j.is_woken := j.is_woken and not is_snoozed;

  if not j.is_cancelling or j.is_compensating then
    -- Only steps keep a successor waiting.
    if (j.successor).id is not null and not j.has_steps then
      j.state := 'cancelled';
    end if;
  elsif j.compensates and j.has_steps then
    j := mtaio._compensating(j);
    j.state := 'waiting';
  else
    j.state := 'cancelled';
  end if;
end $$;

-- Keeps the attempt that holds a job from using `finish_in`. If it is too late, this returns "finished" or "finishing".
create or replace function mtaio._revoke(j mtaio.job) returns text language plpgsql as $$
declare
  attempt record;
begin
  if j.state <> 'running' then
    update mtaio.job set revoked_fence = fence where queue = j.queue and id = j.id;
    return null;
  end if;
  select ctid, status into attempt from mtaio.job_attempt where queue = j.queue and fence = j.fence for update skip locked;
  if not found then
    return 'finishing';
  elsif attempt.status = 'open' then
    update mtaio.job_attempt set status = 'revoked' where ctid = attempt.ctid;
  end if;
  return case when attempt.status = 'finished' then 'finished' end;
end $$;

-- The call `update`. Replies with "held", "cancelled" or "lost" for each attempt, or after `is_last` as `_revoke` does.
create or replace function mtaio._update(inout q mtaio.queue_state, updates jsonb, caller_compensates boolean, out reply json)
language plpgsql as $$
declare
  u record;
  step record;
  j mtaio.job;
  hold text;
  holds text[] := '{}';
begin
  for u in
    select * from jsonb_to_recordset(updates)
      as (id bytea, fence bigint, renews boolean, progress int, steps jsonb, is_last boolean)
  loop
    j := mtaio._job(q, u.id);
    if u.is_last and j.fence = u.fence then
      hold := mtaio._revoke(j);
      if hold is not null then
        holds := holds || hold;
        continue;
      end if;
      j.revoked_fence := j.fence;
    end if;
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
      j.compensates := j.compensates or caller_compensates;
      j.is_woken := false;
    end loop;
    if j.state = 'waiting' then
      j.state := 'running';
      j.turn := null;
      q := mtaio._start_attempts(q, array[j]);
    else
      update mtaio.job
        set at = j.at, progress = j.progress, size = j.size, has_steps = j.has_steps, attempts = j.attempts,
          compensates = j.compensates, is_woken = j.is_woken
        where queue = q.queue and id = j.id;
      q.first_lease := least(q.first_lease, j.at);
    end if;
  end loop;
  reply := to_json(holds);
end $$;
