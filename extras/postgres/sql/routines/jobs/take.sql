-- Taking jobs, in the order that `GroupLimits` specifies.

-- About how many bytes of jobs one call takes. A reply must be complete long before any timeout.
create or replace function mtaio._max_reply_bytes() returns int language sql stable as 'select mtaio._batch_size() * 4096';

-- Returns the next ready jobs of a priority from `groups`, which are the first eligible ones.
--
-- Each job goes to the group with the fewest running jobs, and a group that was served goes behind the others. So a
-- group's job number k (from 0) is taken in the order of (running + k, k, turn).
create or replace function mtaio._next_jobs(q mtaio.queue_state, groups mtaio.job_group[], p int, wanted bigint)
returns mtaio.job[] language plpgsql as $$
begin
  return array(
    with slot as (
      select name, running, turns[p] as turn, first_ready[p] as first_ready
      from unnest(groups), generate_series(0, least(
        wanted,
        ready[p],
        q.max_running_per_group - running,
        -- An eligible group gets a job even if the clock has gone back since.
        greatest(q.now - greatest(not_before, q.now - q.rate_window), 0) / q.rate_interval + 1
      ) - 1) k
      order by running + k, k, turns[p] limit wanted
    ),
    share as (select name, running, turn, first_ready, count(*) as jobs from slot group by 1, 2, 3, 4)
    select chosen.job from share, lateral (
      select job, row_number() over (order by turn) as k from (
        select job, job.turn from mtaio.job
        where queue = q.queue and state = 'waiting' and group_name = share.name and priority = p
          and job.turn >= share.first_ready
        order by job.turn limit share.jobs) first
    ) chosen
    order by share.running + chosen.k, chosen.k, share.turn);
end $$;

-- The call `take`. Older clients don't ask which outcomes were overruled, and get only the jobs.
create or replace function mtaio._end_and_take(inout q mtaio.queue_state, request jsonb, out reply json) language plpgsql as $$
declare
  quotas constant jsonb := request->'overdue_quotas';
  outcomes mtaio.job_outcome[];
  histories bytea[];
  overruled json[] := '{}';
  done record;
begin
  if request->'outcomes' <> '[]' then
    select array_agg(jsonb_populate_record(null::mtaio.job_outcome,
        case when value->'is_over_limit' = 'true' then value || '{"kind": "over_limit"}' else value end)),
      array_agg((value->>'history')::bytea)
      into outcomes, histories from jsonb_array_elements(request->'outcomes');
    done := mtaio._end_attempts(q, outcomes, histories);
    q := done.q;
    overruled := done.overruled;
  end if;
  if q.result_bytes > q.max_result_bytes then
    q := mtaio._evict_results(q);
  end if;
  done := mtaio._take(q, (request->'limit')::bigint, array[quotas->>0, quotas->>1, quotas->>2]::bigint[]);
  q := done.q;
  reply := case
    when (request->'wants_overruled')::boolean then json_build_object('jobs', done.reply, 'overruled', overruled)
    else done.reply
  end;
end $$;

-- Starts attempts for up to `wanted` jobs, and returns them. `quotas` limit how many of each priority overtake a higher one.
create or replace function mtaio._take(inout q mtaio.queue_state, wanted bigint, quotas bigint[], out reply json)
language plpgsql as $$
declare
  bytes_left bigint := mtaio._max_reply_bytes();
  rounds_left int := mtaio._batch_size() / mtaio._slow_step_cost();
  groups mtaio.job_group[];
  candidates int;
  chosen int;
  overtakes boolean;
  chosen_groups mtaio.job_group[];
  j mtaio.job;
  batch mtaio.job[];
  taken mtaio.job[] := '{}';
  were_interrupted boolean[] := '{}';
  waits bigint[] := '{}';
  unusable mtaio.job_outcome[];
begin
  wanted := case when q.is_paused then 0 else least(wanted, q.max_running - q.running, mtaio._batch_size()) end;
  while wanted > 0 and bytes_left > 0 and rounds_left > 0 loop
    rounds_left := rounds_left - 1;
    candidates := 0;
    for p in reverse 3 .. 1 loop
      continue when q.eligible[p] = 0 or candidates > 0 and quotas[p] = 0;
      groups := mtaio._next_groups(q, p, case when candidates = 0 then wanted else 1 end);
      continue when cardinality(groups) = 0;
      continue when candidates > 0 and q.now - mtaio._ready_since(groups[1], p) < q.max_priority_wait;
      if candidates = 0 or q.served[p] < q.served[chosen] then
        chosen := p;
        chosen_groups := groups;
        overtakes := candidates > 0;
      end if;
      candidates := candidates + 1;
    end loop;
    exit when candidates = 0;
    if overtakes then
      quotas[chosen] := quotas[chosen] - 1;
    end if;

    -- Priorities that compete take turns job by job.
    batch := '{}';
    foreach j in array mtaio._next_jobs(q, chosen_groups, chosen, case when candidates = 1 then wanted else 1 end) loop
      were_interrupted := were_interrupted || (j.fence is not null);
      waits := array_append(waits, q.now - j.since);
      -- Based on the time, a token also exceeds those that were lost in a crash or a failover.
      q.fence := greatest(q.fence + 1, q.now);
      q.clock := q.clock + 1;
      j.state := 'running';
      j.at := q.now + q.lease;
      j.turn := q.clock;
      j.since := q.now;
      j.fence := q.fence;
      j.attempts := j.attempts + 1;
      batch := batch || j;
      bytes_left := bytes_left - j.size - coalesce(length(j.history), 0);
      exit when bytes_left <= 0;
    end loop;
    if cardinality(batch) = 0 then
      raise 'a group of the queue lacks the ready jobs that it counts' using errcode = 'data_corrupted';
    end if;
    q.served[chosen] := q.fence;
    q := mtaio._start_attempts(q, batch);
    taken := taken || batch;
    wanted := wanted - cardinality(batch);
  end loop;

  select coalesce(json_agg(started) filter (where payload is not null), '[]'),
    array_agg(row(id, fence, 'dead', null, 'the job''s payload is missing from the database', null)::mtaio.job_outcome)
      filter (where payload is null)
  into reply, unusable from (
    select id, fence, attempts, key, group_name, priority, pushed_at, q.now - pushed_at as age, error,
      were_interrupted[ordinality] as was_interrupted, content.payload, content.attributes,
      waits[ordinality] as waited, was_postponed, is_compensating, is_displaced, is_woken, history,
      case when has_steps then mtaio._steps(body) end as steps
    from unnest(taken) with ordinality
    left join lateral (select payload, attributes from mtaio.job_body where job_body.number = body limit 1) content on true
    order by ordinality
  ) started;
  if unusable is not null then
    q := (mtaio._end_attempts(q, unusable, null)).q;
  end if;
end $$;

-- Stores jobs that have just become running, with leases that start now.
create or replace function mtaio._start_attempts(inout q mtaio.queue_state, jobs mtaio.job[]) language plpgsql as $$
begin
  q := mtaio._put_jobs(q, jobs);
  q.first_lease := least(q.first_lease, q.now + q.lease);
  insert into mtaio.job_attempt (queue, fence, id, status)
    select queue, fence, id, case when fence = revoked_fence then 'revoked' else 'open' end from unnest(jobs);
end $$;
