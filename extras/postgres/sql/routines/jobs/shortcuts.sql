-- Shortcuts for the commonest calls. Starting a statement costs more than running it, so they have as few as possible.
--
-- A shortcut either declines, or has the effect of the general path. `tests/postgres/jobs/shortcuts` compares the two.
--
-- `_take_plain` puts its queue in the *plain state*, which leaves two kinds of rows unwritten, since the next call would
-- usually replace them. Plain pushes, empty takes and `counts` keep that state. Everything else calls `_write_plain` first.
--
-- What keeps the shortcuts right:
--
-- - They bypass `transitions.sql`. A new column or feature that affects how a job is pushed, starts
--   or succeeds needs the same effect here, or a condition that makes the shortcut decline. Add it
--   to the test's unusual calls, in `calls.rs`.
-- - A new timer belongs in `_next_timer`, and any other new upkeep in `_may_be_plain` and
--   `_is_empty_take`, since the shortcuts skip `_advance`.
-- - A shortcut declines before its first write, because the general path starts from the old `q`.

-- Ends the plain state.
create or replace function mtaio._write_plain(inout q mtaio.queue_state) language plpgsql as $$
begin
  if q.plain_ready is not null then
    q := mtaio._write_group(q);
  end if;
  if q.unwritten_takes is not null then
    q := mtaio._write_running(q);
  end if;
end $$;

-- Writes the rows of the jobs that `_take_plain` has started. Until then they say "waiting", and only `job_attempt` knows better.
create or replace function mtaio._write_running(inout q mtaio.queue_state) language plpgsql as $$
begin
  update mtaio.job
    set state = 'running', at = lease_end, turn = null, since = taken_at, attempts = attempts + 1, fence = attempt.fence
    from (
      select fence, taken_at, lease_end, (select ctid from mtaio.job where queue = q.queue and id = open.id) as job_row
      from unnest(q.unwritten_takes), lateral (
        select fence, id from mtaio.job_attempt where queue = q.queue and fence between first_fence and last_fence offset 0) open
      offset 0) attempt
    where ctid = job_row;
  q.unwritten_takes := null;
end $$;

-- Writes the row of the group '', which has had all jobs of the queue since `_take_plain` began to keep its numbers in `q`.
create or replace function mtaio._write_group(inout q mtaio.queue_state) language plpgsql as $$
declare
  normal constant int := 2;
  was constant mtaio.job_group := mtaio._group(q.queue, '');
  g mtaio.job_group := was;
begin
  g.waiting := q.waiting;
  g.running := q.running;
  g.ready[normal] := q.plain_ready;
  g.first_ready[normal] := q.plain_first_ready;
  q.plain_ready := null;
  q.plain_first_ready := null;
  q := mtaio._put_groups(q, array[was], array[g]);
end $$;

-- Returns whether a queue may be in the plain state: no timer is due, no job has a group, and all ready jobs have normal priority.
create or replace function mtaio._may_be_plain(q mtaio.queue_state) returns boolean language sql immutable as $$
  select q.groups + q.eligible[1] + q.eligible[3] + q.backlog = 0 and not q.is_paused and q.rate_interval is null
    and (q.result_bytes > q.max_result_bytes or mtaio._next_timer(q) <= q.now) is not true
$$;

-- Returns whether a `take` without outcomes has no job to start and no upkeep to do. Most such takes have lost a race.
create or replace function mtaio._is_empty_take(q mtaio.queue_state, request jsonb) returns boolean language plpgsql as $$
begin
  return request ? 'wants_overruled' and not mtaio._has_ready_jobs(q.plain_ready, q.eligible) and q.backlog = 0
    and (least(mtaio._next_timer(q), q.first_forget, q.first_group_expiry) <= q.now
      or q.remembered > q.max_remembered or q.result_bytes > q.max_result_bytes) is not true;
end $$;

-- Makes the next jobs of the outcomes' keys ready, and returns their number. It declines if one has another priority.
create or replace function mtaio._pass_keys(q mtaio.queue_state, outcomes jsonb) returns int language plpgsql as $$
declare
  normal constant int := 2;
  next record;
begin
  select count(*) as jobs, array_agg(next_of_key.ctid) as rows, bool_and(priority = normal) as is_plain into next
  from jsonb_to_recordset(outcomes) o(id bytea),
    lateral (select key, place from mtaio.job where queue = q.queue and id = o.id limit 1) j,
    lateral (
      select ctid, priority from mtaio.job where queue = q.queue and key = j.key and place > j.place order by place limit 1
    ) next_of_key;
  if next.is_plain then
    update mtaio.job set turn = q.clock + array_position(next.rows, ctid), since = q.now where ctid = any(next.rows);
  end if;
  return case when next.is_plain is not false then next.jobs end;
end $$;

-- Runs a `take` whose outcomes are plain successes. It stores the queue and returns the reply, or returns null if it declines.
--
-- It requires that:
--
-- - the queue `_may_be_plain`, no group's row is due to expire, and the group '' isn't held back;
-- - there is an outcome to store or a job to start;
-- - each outcome is a success without a result, of a current attempt that is not in `finish_in`;
-- - none of their jobs is removed or compensating, or has steps, a successor or a pending outcome;
-- - the next job of each of their keys has normal priority.
--
-- It starts jobs only if all of them are small and have never run. Otherwise it stores just the
-- outcomes, and leaves the jobs to the general path.
create or replace function mtaio._take_plain(q mtaio.queue_state, stored mtaio.queue_state, request jsonb) returns bytea
language plpgsql as $$
declare
  normal constant int := 2;
  max_unwritten_takes constant int := 16;
  ended constant int := jsonb_array_length(request->'outcomes');
  ending record;
  wanted int;
  last_fence bigint;
  taking record;
begin
  -- 1. Check the queue and the request, and enter the plain state.
  if not mtaio._may_be_plain(q) or q.first_group_expiry <= q.now or ended + coalesce(q.plain_ready, q.eligible[normal]) = 0
    or request @? '$.outcomes[*] ? (@.kind != "succeeded" || @.result != null)'
  then
    return null;
  elsif q.plain_ready is null then
    select ready[normal], first_ready[normal] into q.plain_ready, q.plain_first_ready
      from mtaio._group(q.queue, '') where not is_blocked and not_before <= q.now;
    if not found then
      return null;
    end if;
  end if;

  -- 2. Check the outcomes, pass on their keys, and finish their jobs.
  if ended > 0 then
    -- An outcome is left out if its attempt is over, is in a transaction of `finish_in`, or needs more than this does.
    select count(distinct o.fence) as jobs, array_agg(attempt.ctid) as attempts, array_agg(j.ctid) as rows,
      array_agg(body) as bodies, min(remember) as remember, count(place) as keys
    into ending
    from jsonb_to_recordset(request->'outcomes') o(id bytea, fence bigint),
      lateral (
        select ctid from mtaio.job_attempt where queue = q.queue and fence = o.fence and id = o.id and result is null
        for update skip locked) attempt,
      lateral (
        select ctid, body, remember, place from mtaio.job
        where queue = q.queue and id = o.id and not (is_removed or is_compensating or has_steps)
          and successor is null and pending is null
        limit 1) j;
    if ending.jobs < ended then
      return null;
    elsif ending.keys > 0 then
      q.plain_ready := q.plain_ready + mtaio._pass_keys(q, request->'outcomes');
      if q.plain_ready is null then
        return null;
      end if;
    end if;
    delete from mtaio.job_attempt where ctid = any(ending.attempts);
    delete from mtaio.job_body where number = any(ending.bodies);
    update mtaio.job
      set state = 'succeeded', at = q.now + remember, attempts = attempts + (state = 'waiting')::int, turn = null, fence = null,
        error = null, progress = null, history = null
      where ctid = any(ending.rows);
    q.running := q.running - ended;
    q.remembered := q.remembered + ended;
    q.first_forget := least(q.first_forget, q.now + ending.remember);
  end if;

  -- 3. Read the next jobs. This may decline only without outcomes, when nothing is written yet.
  wanted := greatest(0, least(
    (request->'limit')::bigint, q.plain_ready, mtaio._batch_size(), least(q.max_running, q.max_running_per_group) - q.running));
  last_fence := greatest(q.fence, q.now - 1);
  -- The job after the wanted ones is only for the summary. `format` is far cheaper than `json_agg`, and omits the nulls.
  select count(payload) = wanted as is_plain, array_agg(id) as ids, max(turn) filter (where n <= wanted) as last_turn,
    min(since) filter (where n > wanted) as ready_since,
    string_agg(format(
      $j${"id":"\%s","fence":%s,"key":%s,"pushed_at":%s,"age":%s,"waited":%s,"payload":"\%s","attributes":"\%s","attempts":1,
      "group_name":"\\x","priority":2,"was_interrupted":false,"is_compensating":false,"is_displaced":false,"is_woken":false}$j$,
      id, last_fence + n, coalesce(to_json(key), 'null'), pushed_at, q.now - pushed_at, q.now - since, payload, attributes
    ), ',') filter (where n <= wanted) as jobs
  into taking
  from (
    select id, key, turn, body, pushed_at, since, row_number() over (order by turn rows current row) as n,
      attempts = 0 and num_nonnulls(fence, error, history) = 0 and size * wanted < mtaio._max_reply_bytes()
        and not (has_steps or is_compensating or is_displaced or is_woken) as is_plain
    from mtaio.job
    where queue = q.queue and state = 'waiting' and group_name = '' and priority = normal and turn >= q.plain_first_ready
    order by turn limit wanted + 1) j
  left join lateral (
    select payload, attributes from mtaio.job_body where number = body and is_plain and n <= wanted limit 1) content on true;
  if ended = 0 and (wanted = 0 or not taking.is_plain) then
    return null;
  end if;

  -- 4. Start those jobs, in `job_attempt` and `q` only.
  -- Writing the rows now and then keeps the queue's own row small, and its bound close to the leases.
  if q.running = 0 then
    q.unwritten_takes := null;
    q.first_lease := null;
  elsif cardinality(q.unwritten_takes) >= max_unwritten_takes then
    q := mtaio._write_running(q);
    q.first_lease := mtaio._first_at(q, 'running', q.first_lease);
  end if;
  if wanted > 0 and taking.is_plain then
    insert into mtaio.job_attempt (queue, fence, id)
      select q.queue, last_fence + generate_series(1, wanted), unnest(taking.ids[:wanted]);
    q.fence := last_fence + wanted;
    q.served[normal] := q.fence;
    q.unwritten_takes := q.unwritten_takes || row(last_fence + 1, q.fence, q.now, q.now + q.lease)::mtaio.job_take;
    q.first_lease := least(q.first_lease, q.now + q.lease);
    q.waiting := q.waiting - wanted;
    q.running := q.running + wanted;
    q.plain_ready := q.plain_ready - wanted;
    q.plain_first_ready := taking.last_turn + 1;
  end if;
  -- 5. Forget old ids, store the queue, and wake other workers.
  q.clock := q.clock + ended + 1;
  if q.first_forget <= q.now or q.remembered > q.max_remembered then
    q := mtaio._forget(q);
  end if;
  perform mtaio._store_queue(q, stored), mtaio._wake_after_call(q, stored);
  -- 6. Reply.
  -- The outcomes were plain, but one of the next jobs has run before, or is large. The general path takes them.
  if not taking.is_plain then
    return mtaio._run_locked(q.queue, request || '{"outcomes": []}');
  end if;
  -- Clients of versions 1 and 2 get only the jobs.
  return convert_to(format(
    case when request ? 'wants_overruled' then '{"value":{"jobs":[%s],"overruled":[]},"summary":%s}'
      else '{"value":[%s],"summary":%s}' end,
    taking.jobs,
    mtaio._summary(q, case when (q.running >= q.max_running_per_group) is not true then taking.ready_since end)), 'UTF8');
end $$;

-- Stores pushes whose ids are free and that are due, unless one has to be parked. It doesn't check the queue's limits.
--
-- It requires that:
--
-- - the ids are distinct, and no job has one of them, not even a job that has ended;
-- - no push is delayed, or has a push time that a forgotten job may have had;
-- - no push has a key that an earlier job may have yet to join: from the inbox's backlog, as a
--   delayed job that is due, or as a successor.
--
-- The caller checks the limits. A push with a group or another priority ends the plain state.
create or replace function mtaio._push_plain(inout q mtaio.queue_state, pushes mtaio.new_job[], out is_stored boolean)
language plpgsql as $$
declare
  normal constant int := 2;
  stays_plain boolean;
  change record;
  g mtaio.job_group;
  olds mtaio.job_group[] := '{}';
  news mtaio.job_group[] := '{}';
begin
  select bool_and(group_name = '' and priority = normal), count(distinct id) = count(*) and bool_and(
    (due_at > arrived_at or pushed_at <= q.last_forgotten_push) is not true
    and (select true from mtaio.job where queue = q.queue and id = n.id) is null
    and (key is null or (q.backlog > 0 or q.first_due <= q.now) is not true and (
      select true from mtaio.job where queue = q.queue and key = n.key and successor_joins_at <= q.now limit 1) is null))
  into stays_plain, is_stored from unnest(pushes) n;
  if is_stored is not true then
    is_stored := false;
    return;
  elsif not stays_plain then
    q := mtaio._write_plain(q);
  end if;

  for change in
    with inserted as (
      insert into mtaio.job (
        queue, id, number, state, at, turn, place, since, key, group_name, priority, body, size, pushed_at, remember,
        attempts, has_steps, is_cancelling, is_removed, is_result_evicted)
      select q.queue, id, number, 'waiting', number,
        case when key is null or row_number() over (partition by key order by number) = 1 and (
          select state < 'dead' from mtaio.job
          where queue = q.queue and key = n.key and place is not null order by place desc limit 1
        ) is not true then number end,
        case when key is not null then number end, q.now, key, group_name, priority, body, size, pushed_at, remember,
        0, false, false, false, false
      from (select *, q.clock + ordinality as number from unnest(pushes) with ordinality) n
      returning group_name, priority, turn)
    select group_name, priority, count(*) as jobs, count(turn) as ready, min(turn) as first_ready
    from inserted group by group_name, priority order by group_name
  loop
    if q.plain_ready is not null then
      q.plain_first_ready := case when q.plain_ready = 0 then q.clock + 1 else q.plain_first_ready end;
      q.plain_ready := q.plain_ready + change.ready;
      exit;
    elsif g.name is distinct from change.group_name then
      g := mtaio._group(q.queue, change.group_name);
      olds := olds || g;
    end if;
    g.waiting := g.waiting + change.jobs;
    if g.ready[change.priority] = 0 and change.ready > 0 then
      g.turns[change.priority] := change.first_ready;
      g.first_ready[change.priority] := change.first_ready;
    end if;
    g.ready[change.priority] := g.ready[change.priority] + change.ready;
    news[cardinality(olds)] := g;
  end loop;
  q.clock := q.clock + cardinality(pushes);
  q.waiting := q.waiting + cardinality(pushes);
  if q.plain_ready is null then
    q := mtaio._put_groups(q, olds, news);
  end if;
end $$;
