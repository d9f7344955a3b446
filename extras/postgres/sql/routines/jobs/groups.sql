-- Groups: their rows, and which of them is served next.

-- Returns a group, which is empty if it has no row.
create or replace function mtaio._group(queue_id int, group_name bytea) returns mtaio.job_group language plpgsql as $$
declare
  g mtaio.job_group;
begin
  select * into g from mtaio.job_group where queue = queue_id and name = group_name order by version desc limit 1;
  if not found then
    g := row(queue_id, group_name, 0, 0, 0, 0, 0, '{0,0,0}', '{0,0,0}', '{null,null,null}', false, 0, false, null);
  end if;
  return g;
end $$;

-- How long an empty group stays. Otherwise, each lookup of a group that is often empty would walk its deleted rows.
create or replace function mtaio._group_grace() returns int language sql immutable as 'select 1000000';

-- Replaces the rows `olds` by `news`, after deriving their turns and timers, and updates the queue's counts of groups.
create or replace function mtaio._put_groups(inout q mtaio.queue_state, olds mtaio.job_group[], news mtaio.job_group[])
language plpgsql as $$
declare
  never constant bigint := 9223372036854775807;
  was mtaio.job_group;
  g mtaio.job_group;
  has_jobs boolean;
  settled mtaio.job_group[] := '{}';
begin
  for i in 1 .. cardinality(news) loop
    was := olds[i];
    g := news[i];
    has_jobs := g.waiting + g.delayed + g.running + g.dead > 0;
    g.is_blocked := g.is_paused or g.not_before > q.now;
    if g.is_blocked then
      g.timer := case when g.is_paused then never else g.not_before end;
      q.first_unblock := least(q.first_unblock, nullif(g.timer, never));
    elsif has_jobs then
      g.timer := null;
    else
      g.timer := greatest(q.now + mtaio._group_grace(), g.not_before + q.rate_window);
      q.first_group_expiry := least(q.first_group_expiry, g.timer);
    end if;

    for p in 1 .. 3 loop
      continue when g.ready[p] = 0 and was.turns[p] is null;
      if g.is_blocked or g.ready[p] = 0 then
        g.turns[p] := null;
      elsif g.turns[p] is null then
        q.clock := q.clock + 1;
        g.turns[p] := q.clock;
      end if;
      q.eligible[p] := q.eligible[p] + (g.turns[p] is not null)::int - (was.turns[p] is not null)::int;
      q.idle[p] := q.idle[p] + (g.turns[p] is not null and g.running = 0)::int
        - (was.turns[p] is not null and was.running = 0)::int;
      if q.idle[p] = 0 then
        q.first_idle_turn[p] := null;
      elsif g.running = 0 then
        q.first_idle_turn[p] := least(q.first_idle_turn[p], g.turns[p]);
      end if;
    end loop;

    if g.name <> '' then
      q.groups := q.groups + has_jobs::int - (was.waiting + was.delayed + was.running + was.dead > 0)::int;
      q.blocked_groups := q.blocked_groups + g.is_blocked::int - was.is_blocked::int;
    end if;
    q.clock := q.clock + 1;
    g.version := q.clock;
    if g.running > 0 then
      q.first_active_group := least(q.first_active_group, g.version);
    end if;
    settled := settled || g;
  end loop;

  delete from mtaio.job_group where ctid = any(array(
    select (select ctid from mtaio.job_group where queue = q.queue and name = stale.name and version = stale.version)
    from unnest(olds) stale where stale.version > 0));
  insert into mtaio.job_group select * from unnest(settled);
end $$;

-- Returns the first eligible groups of a priority, by running jobs and then by turn.
create or replace function mtaio._next_groups(q mtaio.queue_state, p int, wanted bigint) returns mtaio.job_group[]
language plpgsql as $$
declare
  bound constant bigint := q.first_idle_turn[p];
  idle bigint := least(wanted, q.idle[p]);
  active bigint := least(wanted - idle, q.eligible[p] - q.idle[p]);
  groups mtaio.job_group[] := '{}';
begin
  -- Each push to the first group leaves a deleted row with the same turn. A backward scan meets the newest row first.
  -- `between` keeps that scan: with `=`, the planner would drop the `order by`, and scan forward.
  if idle = 1 then
    groups := array(
      (select g from mtaio.job_group g
        where p = 1 and queue = q.queue and running = 0 and turns[1] between bound and bound order by turns[1] desc limit 1)
      union all
      (select g from mtaio.job_group g
        where p = 2 and queue = q.queue and running = 0 and turns[2] between bound and bound order by turns[2] desc limit 1)
      union all
      (select g from mtaio.job_group g
        where p = 3 and queue = q.queue and running = 0 and turns[3] between bound and bound order by turns[3] desc limit 1));
  end if;
  if idle > cardinality(groups) then
    groups := array(
      (select g from mtaio.job_group g
        where p = 1 and queue = q.queue and running = 0 and turns[1] >= bound order by turns[1] limit idle)
      union all
      (select g from mtaio.job_group g
        where p = 2 and queue = q.queue and running = 0 and turns[2] >= bound order by turns[2] limit idle)
      union all
      (select g from mtaio.job_group g
        where p = 3 and queue = q.queue and running = 0 and turns[3] >= bound order by turns[3] limit idle));
  end if;
  -- There are no more active groups than workers, so these can be sorted.
  if active > 0 then
    groups := groups || array(
      select g from mtaio.job_group g
      where queue = q.queue and running > 0 and version >= q.first_active_group
        and turns[p] is not null and (running >= q.max_running_per_group) is not true
      order by running, turns[p] limit active);
  end if;
  return groups;
end $$;

-- Returns when the next job of a group became ready.
create or replace function mtaio._ready_since(g mtaio.job_group, p int) returns bigint language plpgsql as $$
begin
  return (
    select since from mtaio.job
    where queue = g.queue and state = 'waiting' and group_name = g.name and priority = p and turn >= g.first_ready[p]
    order by turn limit 1);
end $$;

-- Unblocks the groups whose "not before" time has come, and deletes those that have been empty for long enough.
create or replace function mtaio._advance_groups(inout q mtaio.queue_state) language plpgsql as $$
declare
  groups mtaio.job_group[];
begin
  if q.first_unblock <= q.now then
    groups := array(
      select g from mtaio.job_group g
      where queue = q.queue and is_blocked and timer between q.first_unblock and q.now
      order by timer limit mtaio._batch_size());
    q := mtaio._put_groups(q, groups, groups);
  end if;
  if q.first_group_expiry <= q.now then
    delete from mtaio.job_group where ctid = any(array(
      select ctid from mtaio.job_group
      where queue = q.queue and not is_blocked and timer between q.first_group_expiry and q.now
      order by timer limit mtaio._batch_size()));
    q.first_group_expiry := (
      select timer from mtaio.job_group
      where queue = q.queue and not is_blocked and timer >= q.first_group_expiry order by timer limit 1);
  end if;
end $$;
