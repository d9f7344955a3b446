-- Replacements, and successors: replacements that wait in the row of a job that has started.
--
-- A successor with its predecessor's key reserves `successor_place` there. That needs no row, since the predecessor is
-- ahead of it. If it is delayed, or an earlier job has yet to join the key, it has `successor_joins_at` instead, and
-- `_enqueue` gives it a place before the first job that joins the key after that time.

-- Makes `n` replace `j`, which is waiting, delayed or running, or makes it the successor of `j`.
create or replace function mtaio._replace(inout q mtaio.queue_state, j mtaio.job, n mtaio.new_job) language plpgsql as $$
declare
  has_started constant boolean := j.state = 'running' or j.attempts > 0 or j.has_steps or (j.successor).id is not null;
  inherited constant bigint := case
    when has_started then coalesce(j.successor_anchor, (j.successor).pushed_at) else coalesce(j.anchor, j.pushed_at)
  end;
begin
  n.due_at := least(n.due_at, inherited + n.max_postponement);
  if j.state = 'running' or j.has_steps then
    q := mtaio._set_successor(q, j, n, inherited);
  -- A job that is due has its position in its key, even if it is still parked behind a backlog.
  elsif not has_started and (j.state = 'waiting' or j.at <= q.now) and n.due_at <= q.now
    and (j.key, j.group_name, j.priority) is not distinct from (n.key, n.group_name, n.priority)
  then
    delete from mtaio.job_body where number = j.body;
    update mtaio.job
      set body = n.body, size = n.size, remember = n.remember, pushed_at = n.pushed_at, anchor = inherited, error = null,
        progress = null, was_postponed = null, history = null, is_cancelling = false, compensates = false,
        is_compensating = false, is_displaced = false, is_woken = false
      where queue = q.queue and id = j.id;
  else
    q := mtaio._cancel_jobs(q, array[mtaio._drop_successor(j)]);
    q := mtaio._insert_jobs(q, array[n], array[inherited]);
  end if;
end $$;

-- Makes `n` the only successor of `j`.
create or replace function mtaio._set_successor(inout q mtaio.queue_state, j mtaio.job, n mtaio.new_job, inherited bigint)
language plpgsql as $$
declare
  earlier constant mtaio.new_job := j.successor;
  joining constant mtaio.job := mtaio._new_row(q.queue, n, inherited);
  reserved bigint;
  joins_at bigint;
begin
  if n.key = j.key then
    if (j.successor_place is not null or j.successor_joins_at <= q.now) and n.due_at <= q.now
      and (earlier.group_name, earlier.priority) = (n.group_name, n.priority)
    then
      reserved := j.successor_place;
      joins_at := j.successor_joins_at;
    elsif n.due_at > n.arrived_at or mtaio._has_earlier_job(q, joining, n.inbox_number)
      or exists(select from mtaio.job where queue = q.queue and key = n.key and successor_joins_at <= joining.at)
    then
      joins_at := joining.at;
    else
      q.clock := q.clock + 1;
      reserved := q.clock;
    end if;
  end if;
  delete from mtaio.job_body where number = earlier.body;
  update mtaio.job set successor = n, successor_anchor = inherited, successor_place = reserved, successor_joins_at = joins_at
    where queue = q.queue and id = j.id;
end $$;

-- Deletes the body of a job's successor, if it has one. The caller has to store the job that this returns.
create or replace function mtaio._drop_successor(inout j mtaio.job) language plpgsql as $$
begin
  if (j.successor).id is not null then
    delete from mtaio.job_body where number = (j.successor).body;
    j.successor := null;
    j.successor_anchor := null;
    j.successor_place := null;
    j.successor_joins_at := null;
  end if;
end $$;

-- Returns the row with which a job's successor takes over, at the place that it has reserved.
create or replace function mtaio._placed_successor(q mtaio.queue_state, predecessor mtaio.job, is_head boolean)
returns mtaio.job language plpgsql as $$
declare
  j mtaio.job := mtaio._new_row(q.queue, predecessor.successor, predecessor.successor_anchor);
begin
  j.number := q.clock;
  j.state := 'waiting';
  j.at := q.clock;
  j.turn := case when is_head then q.clock end;
  j.place := predecessor.successor_place;
  j.since := q.now;
  return j;
end $$;

-- Pushes the successors of jobs that have ended. They have reserved no places.
create or replace function mtaio._push_successors(inout q mtaio.queue_state, predecessors mtaio.job[]) language plpgsql as $$
declare
  j mtaio.job;
  n mtaio.new_job;
  pushes mtaio.new_job[] := '{}';
  anchors bigint[] := '{}';
begin
  foreach j in array predecessors loop
    n := j.successor;
    -- One that is already due in its key stays ahead of the later jobs that are parked or in the inbox.
    n.arrived_at := least(j.successor_joins_at, q.now);
    n.due_at := least(j.successor_joins_at, n.due_at);
    n.inbox_number := null;
    pushes := pushes || n;
    anchors := array_append(anchors, j.successor_anchor);
  end loop;
  q := mtaio._insert_jobs(q, pushes, anchors);
end $$;
