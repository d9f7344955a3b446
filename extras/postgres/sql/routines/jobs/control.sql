-- What an operator does: retry, remove, cancel, run now and pause. Each function replies with how many things it changed.

-- Returns the jobs with these ids that have not ended, each once, in the order of the ids.
create or replace function mtaio._live_jobs(q mtaio.queue_state, ids bytea[]) returns mtaio.job[] language plpgsql as $$
begin
  return array(
    select live.job
    from (select id, min(i) as i from unnest(ids) with ordinality listed(id, i) group by id) wanted,
      lateral (select job from mtaio.job where queue = q.queue and id = wanted.id and state <= 'dead' limit 1) live
    order by wanted.i);
end $$;

-- Returns the ids of the jobs that are in a request's `state`, and delayed for its `reason` if it has one.
create or replace function mtaio._matching(q mtaio.queue_state, ids bytea[], request jsonb) returns bytea[]
language plpgsql as $$
declare
  in_state constant mtaio.job_state := request->>'state';
  reason constant text := request->>'reason';
begin
  return array(
    select j.id from unnest(mtaio._live_jobs(q, ids)) j
    where mtaio._shown_state(j) = in_state and (reason is null or j.state = 'delayed' and mtaio._delay_reason(j) = reason));
end $$;

create or replace function mtaio._retry(inout q mtaio.queue_state, ids bytea[], starts_over boolean, out reply json)
language plpgsql as $$
declare
  j mtaio.job;
  jobs mtaio.job[] := '{}';
begin
  foreach j in array mtaio._live_jobs(q, ids) loop
    continue when j.state <> 'dead';
    j.attempts := 0;
    j.place := null;
    j.is_displaced := false;
    if starts_over then
      delete from mtaio.job_step where body = j.body;
      j.has_steps := false;
      j.progress := null;
    end if;
    jobs := jobs || j;
  end loop;
  q := mtaio._enqueue(q, jobs);
  reply := to_json(cardinality(jobs));
end $$;

-- Cancels or removes jobs. A running job is only marked, and keeps its key and its slot until its attempt ends.
create or replace function mtaio._cancel(
  inout q mtaio.queue_state, ids bytea[], op text, caller_compensates boolean, out reply json
) language plpgsql as $$
declare
  removes constant boolean := op <> 'cancel';
  j mtaio.job;
  marked mtaio.job[] := '{}';
  due mtaio.job[] := '{}';
  ended mtaio.job[] := '{}';
  changed int := 0;
begin
  foreach j in array mtaio._live_jobs(q, ids) loop
    continue when mtaio._shown_state(j) = 'cancelled' or op = 'remove_dead' and j.state <> 'dead';
    j := mtaio._drop_successor(j);
    j.compensates := j.compensates or caller_compensates;
    changed := changed + (removes or j.is_removed or not j.is_cancelling)::int;
    if j.state = 'running' then
      j.is_cancelling := true;
      j.is_removed := j.is_removed or removes;
      j.turn := null;
      marked := marked || j;
      if removes then
        perform mtaio._revoke(j);
      end if;
    elsif j.is_compensating and not removes then
      marked := marked || j;
    elsif removes or not (j.compensates and j.has_steps) then
      ended := ended || j;
    elsif j.state = 'waiting' then
      marked := marked || mtaio._compensating(j);
    else
      j.place := case when j.state <> 'dead' then j.place end;
      due := due || mtaio._compensating(j);
    end if;
  end loop;
  -- Ending a job changes the next one of its key, so the others are stored first.
  q := mtaio._put_jobs(q, marked);
  q := mtaio._enqueue(q, due);
  q := mtaio._cancel_jobs(q, ended);
  reply := to_json(changed);
end $$;

-- Makes jobs due that are delayed for a reason, or for any if it is null.
create or replace function mtaio._run_now(
  inout q mtaio.queue_state, ids bytea[], only_reason text, displaces boolean, out reply json
) language plpgsql as $$
declare
  j mtaio.job;
  reason text;
  jobs mtaio.job[] := '{}';
begin
  foreach j in array mtaio._live_jobs(q, ids) loop
    continue when j.state <> 'delayed' or j.at <= q.now or displaces and j.is_compensating;
    reason := mtaio._delay_reason(j);
    continue when only_reason is not null and reason is distinct from only_reason;
    j.at := q.now;
    j.is_displaced := j.is_displaced or displaces;
    j.is_woken := j.is_woken or coalesce(reason = 'sleeping', j.has_steps);
    jobs := jobs || j;
  end loop;
  q := mtaio._enqueue_or_park(q, jobs, null);
  reply := to_json(cardinality(jobs));
end $$;

create or replace function mtaio._pause(inout q mtaio.queue_state, pauses boolean, out reply json) language plpgsql as $$
begin
  reply := to_json((q.is_paused <> pauses)::int);
  q.clock := q.clock + (q.is_paused <> pauses)::int;
  q.is_paused := pauses;
end $$;

create or replace function mtaio._control_group(inout q mtaio.queue_state, op text, group_name bytea, delay bigint, out reply json)
language plpgsql as $$
declare
  was constant mtaio.job_group := mtaio._group(q.queue, group_name);
  g mtaio.job_group := was;
begin
  case op
    when 'pause_group' then
      g.is_paused := true;
    when 'delay_group' then
      g.not_before := greatest(g.not_before, q.now + delay);
    when 'resume_group' then
      g.is_paused := false;
      g.not_before := least(g.not_before, q.now);
  end case;
  reply := to_json((g <> was)::int);
  if g <> was then
    q := mtaio._put_groups(q, array[was], array[g]);
  end if;
end $$;
