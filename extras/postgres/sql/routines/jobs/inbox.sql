-- The inbox: pushes that users' transactions have committed, and that the lock holder has yet to admit.
--
-- Rows are numbered at commit, so their order is that of the commits. But a transaction can draw its numbers and become
-- visible only after later ones. So the queue stores the snapshot of its last look, and the next look starts by finding
-- the transactions that this snapshot couldn't see.

-- Returns the numbers of the rows that have become visible since a snapshot. Rows that were restored from another server
-- may have ids of transactions that are yet to come.
create or replace function mtaio._new_in_inbox(queue_name bytea, seen pg_snapshot) returns setof bigint
language sql stable as $$
  select number from mtaio.job_inbox
  where queue = queue_name and xid >= pg_snapshot_xmax(seen) and xid < pg_snapshot_xmax(pg_current_snapshot())
  union all
  -- After an empty inbox was analyzed, `xid = any(..)` would be a filter on all of the queue's rows, even deleted ones.
  select number from pg_snapshot_xip(seen) open_xid,
    lateral (select number from mtaio.job_inbox where queue = queue_name and xid = open_xid offset 0) pushed
$$;

-- How many rows of the inbox one call counts.
create or replace function mtaio._max_counted() returns int language sql stable as 'select 64 * mtaio._batch_size()';

-- Admits a batch of committed pushes, and in any case some with the ids that the call is about.
create or replace function mtaio._drain_inbox(inout q mtaio.queue_state, ids bytea[]) language plpgsql as $$
declare
  epoch constant bigint := mtaio._ensure_epoch(q.inbox_epoch);
  batch_size constant int := mtaio._batch_size();
  max_counted constant int := mtaio._max_counted();
  front record;
  admitted int;
  last bigint;
begin
  -- The stored snapshot may be another server's, so start over.
  if q.inbox_epoch is distinct from epoch then
    q.inbox_epoch := epoch;
    q.inbox_snapshot := pg_current_snapshot();
    q.first_inbox := 0;
    q.inbox_counted := 0;
    q.backlog := 0;
  end if;

  -- This must be one statement. With two snapshots, the second could see a commit whose predecessor the first had missed.
  select arrived.*, batch.*, pg_current_snapshot()::text as snapshot,
    case when batch.pushes is not null then (
      select number from mtaio.job_inbox where queue = q.name and number >= 0 order by number desc limit 1)
    end as newest
  into front
  from (
    select count(*) = max_counted as is_cut_short, min(number) as first,
      count(*) filter (where number between epoch and q.inbox_counted - 1) as late
    from (select number from mtaio._new_in_inbox(q.name, q.inbox_snapshot::pg_snapshot) number limit max_counted) unseen
  ) arrived, lateral (
    select array_agg(ctid) as rows, array_agg(push) as pushes from (
      select ctid, push from mtaio.job_inbox
      where queue = q.name and number >= case when is_cut_short then 0 else least(q.first_inbox, arrived.first) end
      order by number limit batch_size) first
  ) batch;
  if front.pushes is null then
    q.backlog := 0;
    q.inbox_counted := 0;
    return;
  end if;

  q.inbox_snapshot := front.snapshot;
  admitted := mtaio._fitting_pushes(q, front.pushes);
  last := (front.pushes[admitted]).inbox_number;
  if last = front.newest and admitted = cardinality(front.pushes) then
    q.backlog := 0;
    q.inbox_counted := 0;
    q.first_inbox := greatest(q.first_inbox, last + 1);
    q := mtaio._admit(q, front.rows, front.pushes);
    return;
  end if;

  q.backlog := case when front.is_cut_short then 0 else q.backlog + front.late end;
  q := mtaio._count_backlog(
    q, greatest(case when not front.is_cut_short then q.inbox_counted end, (front.pushes[1]).inbox_number), front.newest);
  q.first_inbox := last;
  q := mtaio._admit(q, front.rows[:admitted], front.pushes[:admitted]);
  q := mtaio._admit_early(q, ids, front.newest);
end $$;

-- Adds rows with numbers from `first` to `newest` to the backlog. A huge transaction takes several calls to count.
create or replace function mtaio._count_backlog(inout q mtaio.queue_state, first bigint, newest bigint)
language plpgsql as $$
declare
  counted record;
begin
  select count(*) as rows, max(number) + 1 as next into counted from (
    select number from mtaio.job_inbox where queue = q.name and number between first and newest
    order by number limit mtaio._max_counted()) uncounted;
  q.backlog := greatest(q.backlog + counted.rows, 1);
  q.inbox_counted := coalesce(counted.next, first);
end $$;

-- Returns how many of the first pushes fit into one batch. Replacing a job costs as much as many new ones.
create or replace function mtaio._fitting_pushes(q mtaio.queue_state, pushes mtaio.new_job[]) returns int
language plpgsql as $$
declare
  room int := mtaio._batch_size();
  n mtaio.new_job;
  ids bytea[] := '{}';
begin
  foreach n in array pushes loop
    room := room - case
      when n.replaces and (n.id = any(ids) or (mtaio._job(q, n.id)).id is not null) then mtaio._slow_step_cost() else 1
    end;
    exit when room < 0;
    ids := ids || n.id;
  end loop;
  return cardinality(ids);
end $$;

-- Moves rows from the inbox to the queue. A backlog stays above zero until a call finds the inbox empty.
create or replace function mtaio._admit(inout q mtaio.queue_state, rows tid[], pushes mtaio.new_job[])
language plpgsql as $$
declare
  plain record;
begin
  delete from mtaio.job_inbox where ctid = any(rows);
  if q.backlog > 0 then
    q.backlog := greatest(q.backlog - (select count(*) from unnest(pushes) where inbox_number < q.inbox_counted), 1);
  end if;
  plain := mtaio._push_plain(q, pushes);
  q := case when plain.is_stored then plain.q else (mtaio._push_jobs(q, pushes)).q end;
end $$;

-- Admits pushes ahead of a backlog, so that the call sees its own ids, and other groups and priorities go ahead.
-- A row after `newest` has to wait, since the call may have missed the commit before it.
create or replace function mtaio._admit_early(inout q mtaio.queue_state, ids bytea[], newest bigint)
language plpgsql as $$
declare
  lanes constant record := mtaio._first_of_each_lane(q);
  -- One id may have been pushed any number of times.
  rows_per_id constant int := greatest(mtaio._batch_size() / greatest(cardinality(ids), 1), 1);
  chosen record;
  fitting int;
begin
  q := lanes.q;
  select array_agg(row order by rank, number) as rows, array_agg(push order by rank, number) as pushes into chosen
  from (
    select distinct on (early.row) early.row, push, number, first_rank + nth as rank
    from (select unnest(ids), 0, rows_per_id union all select unnest(lanes.ids), 1, 1) wanted(id, first_rank, max_rows),
      lateral (
        select ctid as row, push, number, row_number() over (order by number) as nth from mtaio.job_inbox
        where queue = q.name and (push).id = wanted.id and number >= q.first_inbox
        order by number limit wanted.max_rows) early
    where number <= newest
    order by early.row, rank
  ) ranked;
  if chosen.rows is not null then
    fitting := mtaio._fitting_pushes(q, chosen.pushes);
    q := mtaio._admit(
      q, chosen.rows[:fitting], array(select n from unnest(chosen.pushes[:fitting]) n order by n.inbox_number));
  end if;
end $$;

-- Returns whether a call has to wait for pushes of its ids. A change must come after all of them, and a read needs the first.
create or replace function mtaio._needs_more_of_inbox(q mtaio.queue_state, ids bytea[], is_write boolean) returns boolean
language plpgsql as $$
declare
  wanted bytea;
begin
  foreach wanted in array ids loop
    continue when not is_write and mtaio._is_known(mtaio._job(q, wanted), q.now);
    if exists(select from mtaio.job_inbox where queue = q.name and (push).id = wanted and number >= q.first_inbox) then
      return true;
    end if;
  end loop;
  return false;
end $$;

-- Returns the first ids in the inbox for each combination of group and priority, taking turns if there are many.
create or replace function mtaio._first_of_each_lane(inout q mtaio.queue_state, out ids bytea[]) language plpgsql as $$
declare
  max_lanes constant int := 32;
  ids_per_lane constant int := greatest(mtaio._batch_size() / (2 * max_lanes), 1);
  lane mtaio.new_job;
begin
  ids := '{}';
  for i in 1 .. max_lanes loop
    lane := (
      select push from mtaio.job_inbox
      where queue = q.name and (push).group_name is not null and number >= q.first_inbox
        and ((push).group_name, (push).priority) >= (q.inbox_group, q.inbox_priority + 1)
      order by (push).group_name, (push).priority limit 1);
    q.inbox_group := coalesce(lane.group_name, '');
    q.inbox_priority := coalesce(lane.priority, 0);
    exit when lane.id is null;
    ids := ids || array(
      select (push).id from mtaio.job_inbox
      where queue = q.name and (push).group_name = lane.group_name and (push).priority = lane.priority and number >= q.first_inbox
      order by number limit ids_per_lane);
  end loop;
end $$;

-- Returns the time up to which delayed jobs may join their keys without overtaking a job in the inbox.
create or replace function mtaio._due_until(q mtaio.queue_state) returns bigint language plpgsql as $$
begin
  if q.backlog = 0 then
    return q.now;
  end if;
  return least(q.now, (
    select (push).arrived_at - 1 from mtaio.job_inbox
    where queue = q.name and number >= q.first_inbox order by number limit 1));
end $$;
