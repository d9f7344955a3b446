-- What an operator does: retry, remove, cancel and pause. Each function replies with how many things it changed.

-- Returns the jobs with these ids that have not ended, each once, in the order of the ids.
create or replace function mtaio._live_jobs(q mtaio.queue_state, ids bytea[]) returns mtaio.job[] language plpgsql as $$
begin
  return array(
    select live.job
    from (select id, min(i) as i from unnest(ids) with ordinality listed(id, i) group by id) wanted,
      lateral (select job from mtaio.job where queue = q.queue and id = wanted.id and state <= 'dead' limit 1) live
    order by wanted.i);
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
create or replace function mtaio._cancel(inout q mtaio.queue_state, ids bytea[], removes boolean, out reply json)
language plpgsql as $$
declare
  j mtaio.job;
  jobs mtaio.job[] := '{}';
  changed int := 0;
begin
  foreach j in array mtaio._live_jobs(q, ids) loop
    continue when mtaio._shown_state(j) = 'cancelled';
    if (j.successor).id is not null then
      delete from mtaio.job_body where number = (j.successor).body;
      j.successor := null;
    end if;
    changed := changed + (removes or j.is_removed or not j.is_cancelling)::int;
    if j.state <> 'running' then
      jobs := jobs || j;
      continue;
    end if;
    update mtaio.job set successor = null, is_cancelling = true, is_removed = is_removed or removes
      where queue = q.queue and id = j.id;
    if removes then
      update mtaio.job_attempt set status = 'revoked' where ctid = (
        select ctid from mtaio.job_attempt where queue = q.queue and fence = j.fence and status = 'open'
        for update skip locked);
    end if;
  end loop;
  q := mtaio._cancel_jobs(q, jobs);
  reply := to_json(changed);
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
