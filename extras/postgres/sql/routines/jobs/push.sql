-- New jobs: deduplication and limits.

-- Returns the row of a new job, which has no number yet. It is delayed until the time at which it joins its key.
create or replace function mtaio._new_row(queue_id int, n mtaio.new_job, anchor bigint, out j mtaio.job) language plpgsql as $$
begin
  j.queue := queue_id;
  j.id := n.id;
  j.state := 'delayed';
  j.at := greatest(n.due_at, n.arrived_at);
  j.key := n.key;
  j.group_name := n.group_name;
  j.priority := n.priority;
  j.body := n.body;
  j.size := n.size;
  j.pushed_at := n.pushed_at;
  j.anchor := anchor;
  j.remember := n.remember;
  j.attempts := 0;
  j.has_steps := false;
  j.is_cancelling := false;
  j.is_removed := false;
  j.is_result_evicted := false;
  j.compensates := false;
  j.is_compensating := false;
  j.is_displaced := false;
  j.is_woken := false;
end $$;

-- Stores jobs under distinct ids that are free, or whose jobs have ended. `anchors` are those that they have inherited.
create or replace function mtaio._insert_jobs(inout q mtaio.queue_state, pushes mtaio.new_job[], anchors bigint[])
language plpgsql as $$
declare
  i int := 0;
  n mtaio.new_job;
  j mtaio.job;
  delayed mtaio.job[] := '{}';
  due mtaio.job[] := '{}';
  inbox_numbers bigint[] := '{}';
begin
  if cardinality(pushes) = 0 then
    return;
  end if;
  foreach n in array pushes loop
    i := i + 1;
    q.clock := q.clock + 1;
    j := mtaio._new_row(q.queue, n, anchors[i]);
    j.number := q.clock;
    if n.due_at > n.arrived_at then
      delayed := delayed || j;
    else
      due := due || j;
      inbox_numbers := inbox_numbers || n.inbox_number;
    end if;
  end loop;
  q := mtaio._put_jobs(q, delayed);
  q := mtaio._enqueue_or_park(q, due, inbox_numbers);
end $$;

-- Makes jobs wait that are due. A job must not overtake an earlier one of its key that is still in the inbox, or is due
-- but still delayed. It is parked among the delayed jobs instead, which join their keys in the order of their times.
create or replace function mtaio._enqueue_or_park(inout q mtaio.queue_state, due mtaio.job[], inbox_numbers bigint[])
language plpgsql as $$
declare
  j mtaio.job;
  parked mtaio.job[] := '{}';
  ready mtaio.job[] := '{}';
begin
  if q.backlog > 0 or q.first_due <= q.now then
    for i in 1 .. cardinality(due) loop
      j := due[i];
      if j.key is not null and j.place is null and mtaio._has_earlier_job(q, j, inbox_numbers[i]) then
        parked := parked || j;
      else
        ready := ready || j;
      end if;
    end loop;
    q := mtaio._put_jobs(q, parked);
    due := ready;
  end if;
  q := mtaio._enqueue(q, due);
end $$;

create or replace function mtaio._has_earlier_job(q mtaio.queue_state, j mtaio.job, inbox_number bigint) returns boolean
language plpgsql as $$
begin
  if q.first_due <= j.at then
    if j.at >= (
      select at from mtaio.job
      where queue = q.queue and state = 'delayed' and place is null and key = j.key and at >= q.first_due order by at limit 1)
    then
      return true;
    end if;
  end if;
  -- A job from the front of the inbox has nothing before it.
  if q.backlog = 0 or inbox_number < q.first_inbox then
    return false;
  end if;
  return exists(
    select from (
      select number from mtaio.job_inbox
      where queue = q.name and (push).key = j.key and number >= q.first_inbox order by number limit 1) first
    where inbox_number is null or first.number < inbox_number);
end $$;

-- Returns the limit that rejects one more job, as {"what", "found", "limit"}, or null. `jobs` is the queue's number of jobs,
-- and `more_in_group` is how many of them the group's row doesn't count yet.
create or replace function mtaio._reached_limit(q mtaio.queue_state, jobs bigint, group_name bytea, more_in_group bigint)
returns json language plpgsql as $$
declare
  max_dead bigint := q.max_dead;
  g mtaio.job_group;
  in_group bigint;
begin
  if q.max_dead_per_group is not null then
    max_dead := max_dead + greatest(q.max_jobs - jobs, 0);
  end if;
  if jobs >= q.max_jobs then
    return json_build_object('what', 'jobs', 'found', jobs, 'limit', q.max_jobs);
  elsif q.dead >= max_dead then
    return json_build_object('what', 'dead jobs', 'found', q.dead, 'limit', max_dead);
  elsif q.max_jobs_per_group is null and q.max_dead_per_group is null then
    return null;
  end if;
  g := mtaio._group(q.queue, group_name);
  -- A user's transaction may find the row unwritten: see shortcuts.sql.
  in_group := more_in_group + g.delayed
    + case when g.name = '' and q.plain_ready is not null then q.waiting + q.running else g.waiting + g.running end;
  if in_group >= q.max_jobs_per_group then
    return json_build_object('what', 'jobs in the group', 'found', in_group, 'limit', q.max_jobs_per_group);
  elsif g.dead >= q.max_dead_per_group then
    return json_build_object('what', 'dead jobs in the group', 'found', g.dead, 'limit', q.max_dead_per_group);
  end if;
  return null;
end $$;

-- Pushes jobs in order. Returns {"is_new", "state"} or {"full"} for each, or null after a rejected job of the same caller.
-- Limits don't apply to jobs from the inbox, whose transactions have committed.
create or replace function mtaio._push_jobs(inout q mtaio.queue_state, pushes mtaio.new_job[], out results json[])
language plpgsql as $$
declare
  entry record;
  n mtaio.new_job;
  holder mtaio.job;
  reached json;
  rejected_caller int;
  -- Jobs are collected for as long as nothing depends on them.
  accepted mtaio.new_job[] := '{}';
  accepted_ids bytea[] := '{}';
  accepted_groups bytea[] := '{}';
  has_group_limit boolean := q.max_jobs_per_group is not null;
  earlier mtaio.new_job;
  -- A later push time shows that the clock was set back. Following it would stop the ages of new jobs.
  horizon constant bigint := q.now + 1000000;
  last_push bigint;
begin
  results := '{}';
  q := mtaio._write_plain(q);
  if q.last_forgotten_push > horizon then
    q.last_forgotten_push := null;
  end if;
  for entry in
    select n_, row_number() over (partition by (n_).id order by i) > 1 as is_repeated,
      (select job from mtaio.job where queue = q.queue and id = (n_).id) as holder
    from (select unnest(pushes) as n_, generate_subscripts(pushes, 1) as i) numbered
    order by i
  loop
    n := entry.n_;
    holder := entry.holder;
    if n.caller = rejected_caller then
      results := array_append(results, null);
      continue;
    end if;
    if n.replaces and (entry.is_repeated or holder.id is not null) then
      q := mtaio._insert_jobs(q, accepted, null);
      accepted := '{}';
      accepted_ids := '{}';
      accepted_groups := '{}';
      holder := mtaio._job(q, n.id);
    elsif entry.is_repeated then
      holder := mtaio._job(q, n.id);
    end if;
    earlier := case when entry.is_repeated then accepted[array_position(accepted_ids, n.id)] end;

    -- A restore under version 1 has put this push into the inbox again. Its first copy is stored, or has been replaced.
    if n.inbox_number is not null then
      continue when n.body in (earlier.body, holder.body, (holder.successor).body);
      if n.replaces and holder.id is not null then
        continue when not exists(select from mtaio.job_body where number = n.body);
      end if;
    end if;

    -- The idempotency keys of steps depend on the push time, so it exceeds those of all earlier jobs with this id.
    last_push := greatest(holder.pushed_at, (holder.successor).pushed_at, q.last_forgotten_push);
    if last_push between n.pushed_at and horizon then
      n.pushed_at := last_push + 1;
    end if;

    if earlier.id is not null or not n.replaces and mtaio._is_known(holder, q.now) then
      results := results || json_build_object('is_new', false, 'state', case
        when earlier.id is null then mtaio._shown_state(holder)
        when earlier.due_at > q.now then 'delayed' else 'waiting'
      end);
      if n.inbox_number is not null then
        delete from mtaio.job_body where number = n.body;
      end if;
      continue;
    elsif holder.state < 'dead' then
      q := mtaio._replace(q, holder, n);
      results := results || json_build_object('is_new', true, 'state', mtaio._shown_state(mtaio._job(q, n.id)));
      continue;
    end if;

    if n.inbox_number is null then
      reached := mtaio._reached_limit(
        q, mtaio._job_count(q) + cardinality(accepted), n.group_name,
        case when has_group_limit then cardinality(array_positions(accepted_groups, n.group_name)) else 0 end);
      if reached is not null then
        results := results || json_build_object('full', reached);
        rejected_caller := n.caller;
        continue;
      end if;
      accepted_groups := accepted_groups || n.group_name;
      results := results || json_build_object(
        'is_new', true, 'state', case when n.due_at > q.now then 'delayed' else 'waiting' end);
    end if;
    if holder.state = 'dead' then
      q := mtaio._cancel_jobs(q, array[holder]);
    end if;
    accepted := accepted || n;
    accepted_ids := accepted_ids || n.id;
  end loop;
  q := mtaio._insert_jobs(q, accepted, null);
end $$;

-- Reads a job of a request, whose due time is either `due_at` or `delay` from now, and gives it a body number.
create or replace function mtaio._parse_push(request jsonb, pushed_at bigint) returns mtaio.new_job language plpgsql as $$
declare
  n mtaio.new_job := jsonb_populate_record(null::mtaio.new_job, request);
begin
  n.body := nextval('mtaio.job_body_number');
  n.pushed_at := pushed_at;
  n.arrived_at := pushed_at;
  n.due_at := coalesce(n.due_at, pushed_at + (request->'delay')::bigint);
  return n;
end $$;

-- The call `push`.
create or replace function mtaio._push(inout q mtaio.queue_state, jobs jsonb, out reply json) language plpgsql as $$
declare
  pushes mtaio.new_job[];
  bodies mtaio.job_body[];
  plain record;
  done record;
begin
  select
    array_agg(row(
      id, key, group_name, priority, body, size, remember, replaces, max_postponement, q.now, coalesce(due_at, q.now + delay),
      q.now, null, caller)::mtaio.new_job),
    array_agg(row(body, payload, attributes, null, null)::mtaio.job_body)
  into pushes, bodies
  from (
    select *, nextval('mtaio.job_body_number') as body from jsonb_to_recordset(jobs) as (
      id bytea, key bytea, group_name bytea, priority int, size bigint, remember bigint, replaces boolean,
      max_postponement bigint, due_at bigint, delay bigint, caller int, payload bytea, attributes bytea)) parsed;

  if q.max_jobs_per_group is null and q.max_dead_per_group is null
    and mtaio._reached_limit(q, mtaio._job_count(q) + cardinality(pushes) - 1, '', 0) is null
  then
    plain := mtaio._push_plain(q, pushes);
    if plain.is_stored then
      q := plain.q;
      reply := to_json(array_fill('{"is_new":true,"state":"waiting"}'::json, array[cardinality(pushes)]));
      insert into mtaio.job_body select * from unnest(bodies);
      return;
    end if;
  end if;

  done := mtaio._push_jobs(q, pushes);
  q := done.q;
  reply := to_json(done.results);
  -- Only the jobs that are still there get their bodies, so a rejected push writes nothing.
  insert into mtaio.job_body
    select (content).* from (select unnest(pushes) as n, unnest(bodies) as content) pushed
    where (select (n).body in (body, (successor).body) from mtaio.job where queue = q.queue and id = (n).id);
end $$;
