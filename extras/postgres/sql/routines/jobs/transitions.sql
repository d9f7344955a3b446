-- The state transitions of jobs. They work on arrays, because a statement costs several times as much as a row.

-- How many jobs or groups one call moves for each reason, so that a backlog doesn't hold the lock for long.
--
-- A call that `statement_timeout` cancels leaves the same work to the next one. So there is a job for every 2 ms of it.
create or replace function mtaio._batch_size() returns int language sql stable as $$
  select greatest(least(nullif(date_part('epoch', current_setting('statement_timeout')::interval), 0) * 500, 1024), 16)::int
$$;

-- How many jobs of a batch take as long as a step that needs statements of its own.
create or replace function mtaio._slow_step_cost() returns int language sql immutable as 'select 16';

-- Stores jobs in place of those with the same ids, and updates the counts and bounds of the queue and the groups.
-- Every change of a job's state goes through here, except in shortcuts.sql.
create or replace function mtaio._put_jobs(inout q mtaio.queue_state, jobs mtaio.job[]) language plpgsql as $$
declare
  previous mtaio.job[];
  change record;
  p int;
  g mtaio.job_group;
  olds mtaio.job_group[] := '{}';
  news mtaio.job_group[] := '{}';
begin
  if cardinality(jobs) = 0 then
    return;
  end if;
  with deleted as (
    delete from mtaio.job where ctid = any(array(
      select (select ctid from mtaio.job where queue = q.queue and id = changed.id) from unnest(jobs) changed))
    returning job
  )
  select array_agg(job) into previous from deleted;
  insert into mtaio.job select * from unnest(jobs);

  for change in
    select group_name, priority,
      sum(sign * (state = 'waiting')::int) as waiting,
      sum(sign * (state = 'delayed')::int) as delayed,
      sum(sign * (state = 'running')::int) as running,
      sum(sign * (state = 'dead')::int) as dead,
      sum(sign * (state > 'dead')::int) as remembered,
      sum(sign * (state = 'waiting' and turn is not null)::int) as ready,
      sum(sign * coalesce(length(result), 0)) as result_bytes,
      count(turn) filter (where sign = 1 and state = 'running') as taken,
      max(turn) filter (where sign = 1 and state = 'running') as next_turn,
      max(turn) filter (where sign = -1 and state = 'waiting') as last_taken,
      min(turn) filter (where sign = 1 and state = 'waiting') as first_ready,
      min(at) filter (where sign = 1 and state = 'delayed') as first_due,
      min(at) filter (where sign = 1 and state > 'dead') as first_forget,
      min(at) filter (where sign = 1 and result is not null) as first_result
    from (select 1 as sign, * from unnest(jobs) union all select -1, * from unnest(previous)) changed
    group by group_name, priority
    order by group_name
  loop
    q.waiting := q.waiting + change.waiting;
    q.delayed := q.delayed + change.delayed;
    q.running := q.running + change.running;
    q.dead := q.dead + change.dead;
    q.remembered := q.remembered + change.remembered;
    q.result_bytes := q.result_bytes + change.result_bytes;
    q.first_due := least(q.first_due, change.first_due);
    q.first_forget := least(q.first_forget, change.first_forget);
    q.first_result := least(q.first_result, change.first_result);

    if g.name is distinct from change.group_name then
      g := mtaio._group(q.queue, change.group_name);
      olds := olds || g;
    end if;
    p := change.priority;
    g.waiting := g.waiting + change.waiting;
    g.delayed := g.delayed + change.delayed;
    g.running := g.running + change.running;
    g.dead := g.dead + change.dead;
    if change.taken > 0 then
      g.turns[p] := change.next_turn;
      g.first_ready[p] := change.last_taken + 1;
      if q.rate_interval is not null then
        g.not_before := greatest(g.not_before, q.now - q.rate_window) + change.taken * q.rate_interval;
      end if;
    elsif g.ready[p] = 0 and change.ready > 0 then
      g.turns[p] := change.first_ready;
      g.first_ready[p] := change.first_ready;
    end if;
    g.ready[p] := g.ready[p] + change.ready;
    news[cardinality(olds)] := g;
  end loop;
  q := mtaio._put_groups(q, olds, news);
end $$;

-- Makes jobs wait, in this order. A job without a place joins the end of its key's queue; one with a place is the head.
create or replace function mtaio._enqueue(inout q mtaio.queue_state, jobs mtaio.job[]) language plpgsql as $$
declare
  entry record;
  j mtaio.job;
  waiting mtaio.job[] := '{}';
  predecessor bytea;
  predecessors bytea[] := '{}';
  places bigint[] := '{}';
begin
  for entry in
    select j_, case when (j_).key is not null and (j_).place is null then
        row_number() over (partition by (j_).key order by i) > 1 or (
          select state < 'dead' from mtaio.job
          where queue = q.queue and key = (j_).key and place is not null order by place desc limit 1)
      end as is_key_busy,
      -- The jobs whose successors were due in the key before this one.
      case when (j_).key is not null and (j_).place is null then nullif(array(
        select id from mtaio.job
        where queue = q.queue and key = (j_).key and successor_joins_at <= q.now
          and (successor_joins_at, (successor).body) < (case when (j_).state = 'delayed' then (j_).at else q.now end, (j_).body)
        order by successor_joins_at), '{}')
      end as predecessors
    from (select unnest(jobs) as j_, generate_subscripts(jobs, 1) as i) numbered
    order by i
  loop
    if entry.predecessors is not null then
      foreach predecessor in array entry.predecessors loop
        continue when predecessor = any(predecessors);
        q.clock := q.clock + 1;
        predecessors := predecessors || predecessor;
        places := places || q.clock;
      end loop;
    end if;
    j := entry.j_;
    q.clock := q.clock + 1;
    j.state := 'waiting';
    j.at := q.clock;
    j.since := q.now;
    j.turn := case when entry.is_key_busy is not true then q.clock end;
    j.place := case when j.key is not null then coalesce(j.place, q.clock) end;
    waiting := waiting || j;
  end loop;
  q := mtaio._put_jobs(q, waiting);
  -- This comes last, since a predecessor may be one of the jobs.
  for i in 1 .. cardinality(predecessors) loop
    update mtaio.job set successor_place = places[i], successor_joins_at = null
      where queue = q.queue and id = predecessors[i] and (successor).id is not null;
  end loop;
end $$;

-- Stores jobs whose `state` was just changed to anything but running, with all that follows: the next job of the key
-- becomes ready, an ended job loses its body, and a successor takes over the id.
--
-- A job that ends behind the head of its key must have no place, and must not be passed together with that head.
create or replace function mtaio._move(inout q mtaio.queue_state, jobs mtaio.job[]) language plpgsql as $$
declare
  entry record;
  j mtaio.job;
  moved mtaio.job[] := '{}';
  bodies bigint[] := '{}';
  with_steps bigint[] := '{}';
  predecessors mtaio.job[] := '{}';
  passes_key boolean;
begin
  for entry in
    select j_, case when (j_).state >= 'dead' and (j_).place is not null then (
        select job from mtaio.job
        where queue = q.queue and key = (j_).key and place > (j_).place order by place limit 1)
      end as next_of_key
    from (select unnest(jobs) as j_) listed
  loop
    j := entry.j_;
    q.clock := q.clock + 1;
    j.turn := null;
    j.pending := null;
    passes_key := (entry.next_of_key).id is not null;
    if j.state >= 'dead' and (j.successor).id is not null then
      if j.successor_place is null then
        predecessors := predecessors || j;
        j.successor_joins_at := null;
      end if;
      j.state := 'cancelled';
    end if;

    if j.state = 'waiting' then
      j.at := q.clock;
      j.turn := q.clock;
      j.since := q.now;
    elsif j.state = 'dead' then
      j.at := q.clock;
      j.since := q.now;
    elsif j.state > 'dead' then
      j.at := q.now + j.remember;
      j.fence := null;
      j.error := null;
      j.progress := null;
      j.history := null;
      bodies := bodies || j.body;
      if j.has_steps then
        with_steps := with_steps || j.body;
      end if;
      if j.successor_place is not null then
        passes_key := passes_key and (entry.next_of_key).place < j.successor_place;
        j := mtaio._placed_successor(q, j, not passes_key);
      end if;
    end if;
    moved := moved || j;

    if passes_key then
      j := entry.next_of_key;
      j.turn := q.clock;
      j.since := q.now;
      moved := moved || j;
    end if;
  end loop;

  q := mtaio._put_jobs(q, moved);
  if cardinality(bodies) > 0 then
    delete from mtaio.job_body where number = any(bodies);
  end if;
  if cardinality(with_steps) > 0 then
    delete from mtaio.job_step where body = any(with_steps);
  end if;
  if cardinality(predecessors) > 0 then
    q := mtaio._push_successors(q, predecessors);
  end if;
end $$;

-- Returns a cancelled job as it starts to compensate. The caller has to make it wait.
create or replace function mtaio._compensating(inout j mtaio.job) language plpgsql as $$
begin
  j.is_cancelling := true;
  j.is_compensating := true;
  j.is_displaced := false;
  j.is_woken := false;
  j.attempts := 0;
  j.fence := null;
end $$;

-- Ends jobs that are not running, and have no successors, as cancelled.
create or replace function mtaio._cancel_jobs(inout q mtaio.queue_state, jobs mtaio.job[]) language plpgsql as $$
declare
  j mtaio.job;
  heads mtaio.job[] := '{}';
  others mtaio.job[] := '{}';
  is_head boolean;
begin
  foreach j in array jobs loop
    is_head := j.place is not null and (j.state = 'delayed' or j.turn is not null);
    j.state := 'cancelled';
    if is_head then
      heads := heads || j;
    else
      j.place := null;
      others := others || j;
    end if;
  end loop;
  q := mtaio._move(q, others);
  q := mtaio._move(q, heads);
end $$;
