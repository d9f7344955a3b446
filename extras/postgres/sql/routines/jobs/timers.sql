-- What happens with time: leases expire, jobs become due, and ids are forgotten. Calls do this on their way.

-- This also writes what shortcuts have left unwritten, because every general call runs it, even one of version 1.
create or replace function mtaio._advance(inout q mtaio.queue_state) language plpgsql as $$
declare
  due_until bigint;
begin
  q := mtaio._write_plain(q);
  if least(q.first_unblock, q.first_group_expiry) <= q.now then
    q := mtaio._advance_groups(q);
  end if;
  if q.first_lease <= q.now then
    q := (mtaio._end_attempts(q, array(
      select row(id, fence, 'expired', null, null, null)::mtaio.job_outcome from mtaio.job
      where queue = q.queue and state = 'running' and at between q.first_lease and q.now
      order by at, number limit mtaio._batch_size()), null)).q;
  end if;
  if q.first_due <= q.now then
    due_until := mtaio._due_until(q);
    q := mtaio._enqueue(q, array(
      select job from mtaio.job
      where queue = q.queue and state = 'delayed' and at between q.first_due and due_until
      order by at, number limit mtaio._batch_size()));
    q.first_due := mtaio._first_at(q, 'delayed', q.first_due);
  end if;
end $$;

-- Returns the lowest `at` of the jobs in a state, given a lower bound.
create or replace function mtaio._first_at(q mtaio.queue_state, in_state mtaio.job_state, bound bigint) returns bigint
language plpgsql as $$
begin
  return (select at from mtaio.job where queue = q.queue and state = in_state and at >= bound order by at limit 1);
end $$;

-- Deletes the ended jobs whose time is over, and those closest to it if there are too many.
create or replace function mtaio._forget(inout q mtaio.queue_state) language plpgsql as $$
declare
  -- More than a call can end.
  max_rows constant int := 4 * mtaio._batch_size();
  never constant bigint := 9223372036854775807;
  entry record;
  doomed tid[] := '{}';
begin
  if q.first_forget <= q.now or q.remembered > q.max_remembered then
    for entry in
      select * from (
        (select ctid, at, number, pushed_at, length(result) as result_bytes from mtaio.job
          where queue = q.queue and state = 'succeeded' and at >= q.first_forget order by at, number)
        union all
        (select ctid, at, number, pushed_at, length(result) from mtaio.job
          where queue = q.queue and state = 'cancelled' and at >= q.first_forget
            -- The loop ends at this succeeded job at the latest. Without that limit, a queue with no cancelled job would
            -- scan every row that a replacement has cancelled and deleted since an old snapshot was taken.
            and at <= coalesce((
              select at from mtaio.job where queue = q.queue and state = 'succeeded' and at >= greatest(q.first_forget, q.now + 1)
              order by at offset least(greatest(q.remembered - q.max_remembered, 0), max_rows) limit 1), never)
          order by at, number)
      ) ended order by at, number limit max_rows
    loop
      q.first_forget := entry.at;
      exit when entry.at > q.now and q.remembered <= q.max_remembered;
      doomed := doomed || entry.ctid;
      q.remembered := q.remembered - 1;
      q.last_forgotten_push := greatest(q.last_forgotten_push, entry.pushed_at);
      q.result_bytes := q.result_bytes - coalesce(entry.result_bytes, 0);
    end loop;
    delete from mtaio.job where ctid = any(doomed);
    if q.remembered = 0 then
      q.first_forget := null;
    end if;
  end if;
end $$;

-- Deletes the results that are closest to being forgotten, until the others fit.
create or replace function mtaio._evict_results(inout q mtaio.queue_state) language plpgsql as $$
declare
  entry record;
  doomed tid[] := '{}';
begin
  for entry in
    select ctid, at, length(result) as result_bytes from mtaio.job
    where queue = q.queue and result is not null and at >= greatest(q.first_result, q.first_forget)
    order by at, number limit 4 * mtaio._batch_size()
  loop
    q.first_result := entry.at;
    exit when q.result_bytes <= q.max_result_bytes;
    doomed := doomed || entry.ctid;
    q.result_bytes := q.result_bytes - entry.result_bytes;
  end loop;
  update mtaio.job set result = null, is_result_evicted = true where ctid = any(doomed);
end $$;

-- Raises the lower bounds to the first live rows, so that the next call needn't look, or needn't look far.
create or replace function mtaio._tighten_bounds(inout q mtaio.queue_state) language plpgsql as $$
declare
  -- The timer of a paused group.
  never constant bigint := 9223372036854775807;
  -- How far the version of a running group may fall behind the clock. A job's whole life takes about ten ticks.
  max_lag constant bigint := 64 + 16 * q.running;
  lagging mtaio.job_group[];
begin
  q.first_due := case when q.delayed > 0 then mtaio._first_at(q, 'delayed', q.first_due) end;
  if q.running = 0 then
    q.first_lease := null;
    q.first_active_group := null;
  else
    q.first_lease := mtaio._first_at(q, 'running', q.first_lease);
    -- One long job would hold this bound back, and each take would reread the deleted rows of all other groups.
    if q.first_active_group < q.clock - max_lag then
      lagging := array(
        select g from mtaio.job_group g
        where queue = q.queue and running > 0 and version between q.first_active_group and q.clock - max_lag / 2
        order by version limit mtaio._batch_size());
      q := mtaio._put_groups(q, lagging, lagging);
    end if;
    q.first_active_group := (
      select version from mtaio.job_group
      where queue = q.queue and running > 0 and version >= q.first_active_group order by version limit 1);
  end if;
  if q.first_unblock is not null then
    q.first_unblock := (
      select timer from mtaio.job_group
      where queue = q.queue and is_blocked and timer >= q.first_unblock and timer < never order by timer limit 1);
  end if;
end $$;
