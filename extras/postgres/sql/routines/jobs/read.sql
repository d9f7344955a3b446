-- Looking up jobs and groups.

-- Returns the row of an id. Its fields are null if there is none.
create or replace function mtaio._job(q mtaio.queue_state, job_id bytea) returns mtaio.job language plpgsql as $$
declare
  j mtaio.job;
begin
  select * into j from mtaio.job where queue = q.queue and id = job_id;
  return j;
end $$;

-- Whether a row holds its id. An ended job's row may outlast its time.
create or replace function mtaio._is_known(j mtaio.job, now_micros bigint) returns boolean language sql immutable as $$
  select (j.state <= 'dead' or j.at > now_micros) is true
$$;

-- A job that was removed while it runs is shown as cancelled, unless its id lives on in a successor.
create or replace function mtaio._shown_state(j mtaio.job) returns mtaio.job_state language sql immutable as $$
  select case when j.is_removed and (j.successor).id is null then 'cancelled' else j.state end
$$;

-- Returns why a delayed job is delayed, or null if an older release didn't say. Only a job that has waited has `since`.
create or replace function mtaio._delay_reason(j mtaio.job) returns text language plpgsql immutable as $$
begin
  return case when j.since is null then 'scheduled' else j.delay_reason end;
end $$;

create or replace function mtaio._steps(body_number bigint) returns json language plpgsql as $$
begin
  return (select json_agg(step) from (select name, value from mtaio.job_step where body = body_number) step);
end $$;

create or replace function mtaio._record(q mtaio.queue_state, j mtaio.job, is_full boolean) returns json language plpgsql as $$
declare
  state constant mtaio.job_state := mtaio._shown_state(j);
  content mtaio.job_body;
begin
  if is_full and state <= 'dead' then
    select * into content from mtaio.job_body where number = j.body;
  end if;
  return json_build_object(
    'id', j.id,
    'state', state,
    'key', j.key,
    'group_name', j.group_name,
    'priority', j.priority,
    'attempts', j.attempts,
    'age', q.now - j.pushed_at,
    'due_in', case when state = 'delayed' then j.at - q.now end,
    'delay_reason', case when state = 'delayed' then mtaio._delay_reason(j) end,
    'dead_for', case when state = 'dead' then q.now - j.since end,
    'running_for', case when state = 'running' then q.now - j.since end,
    'dead_number', case when state = 'dead' then j.at end,
    'progress', j.progress,
    'error', j.error,
    'is_cancelling', state <= 'dead' and j.is_cancelling,
    'is_displaced', state <= 'dead' and j.is_displaced,
    'has_successor', (j.successor).id is not null,
    'is_result_evicted', j.is_result_evicted,
    'payload', content.payload,
    'attributes', content.attributes,
    'steps', case when content.number is not null and j.has_steps then mtaio._steps(j.body) end,
    'history', case when is_full and state <= 'dead' then j.history end,
    'result', case when is_full then j.result end);
end $$;

create or replace function mtaio._find(q mtaio.queue_state, ids bytea[], is_full boolean) returns json language plpgsql as $$
declare
  id bytea;
  j mtaio.job;
  records json[] := '{}';
begin
  foreach id in array ids loop
    j := mtaio._job(q, id);
    records := array_append(records, case when mtaio._is_known(j, q.now) then mtaio._record(q, j, is_full) end);
  end loop;
  return to_json(records);
end $$;

-- Replies with a page of jobs, and with the position `next` if there may be more. A position is [at, number].
create or replace function mtaio._list(q mtaio.queue_state, request jsonb) returns json language plpgsql as $$
declare
  in_group constant bytea := request->>'group_name';
  in_state constant mtaio.job_state := request->>'state';
  after_at constant bigint := request->'after'->0;
  after_number constant bigint := request->'after'->1;
  -- No job in that state has a lower `at`, and null means that there is none. Waiting and dead jobs have no stored bound.
  bound constant bigint := case
    when in_state in ('waiting', 'dead') then after_at
    when in_state = 'delayed' then q.first_due
    when in_state = 'running' then q.first_lease
    else q.first_forget
  end;
  page_size constant int := request->'limit';
  is_full constant boolean := request->'is_full';
  -- How many jobs are looked at. Only a group's are filtered by much.
  max_seen constant int := case when in_group is null then page_size + 1 else greatest(page_size + 1, 1000) end;
  seen mtaio.job[];
  j mtaio.job;
  shown mtaio.job_state;
  last bigint[];
  records json[] := '{}';
  has_more boolean;
begin
  if in_group is not null then
    seen := array(
      select job from mtaio.job
      where queue = q.queue and group_name = in_group and group_name <> '' and state <= 'dead' and number > after_number
      order by number limit max_seen);
  else
    seen := array(
      select job from (
        (select job, at, number from mtaio.job
          where bound is not null and queue = q.queue and state = in_state and at is not null
            and (at, number) > (greatest(after_at, bound), case when bound > after_at then 0 else after_number end)
          order by at, number limit max_seen)
        union all
        select job, at, number from mtaio.job
          where in_state = 'cancelled' and queue = q.queue and state = 'running' and at >= q.first_lease and is_removed
            and (at, number) > (after_at, after_number)
      ) both_kinds order by at, number limit max_seen);
  end if;

  has_more := cardinality(seen) = max_seen;
  foreach j in array seen loop
    shown := mtaio._shown_state(j);
    if mtaio._is_known(j, q.now) and shown = coalesce(in_state, shown) and (in_group is null or shown <= 'dead') then
      if cardinality(records) = page_size then
        has_more := true;
        exit;
      end if;
      records := records || mtaio._record(q, j, is_full);
    end if;
    last := array[j.at, j.number];
  end loop;
  return json_build_object('jobs', records, 'next', case when has_more then last end);
end $$;

create or replace function mtaio._list_groups(q mtaio.queue_state, request jsonb) returns json language plpgsql as $$
declare
  wanted constant int := request->'limit';
  groups mtaio.job_group[];
begin
  case request->>'op'
    when 'named_group' then
      groups := array[mtaio._group(q.queue, (request->>'group_name')::bytea)];
    when 'busiest_groups' then
      groups := array(
        select g from mtaio.job_group g
        where queue = q.queue and waiting + delayed + running + dead > 0 and length(name) > 0
        order by waiting + delayed + running + dead desc limit wanted);
    when 'blocked_groups' then
      groups := array(
        select g from mtaio.job_group g
        where queue = q.queue and is_blocked and timer > q.now and length(name) > 0
        order by timer limit wanted);
  end case;
  return (
    select coalesce(json_agg(status), '[]') from (
      select name, waiting, running, delayed, dead, is_paused,
        case when not_before > q.now then not_before - q.now end as blocked_for
      from unnest(groups)) status);
end $$;

-- Returns the earliest time at which a job may become ready without a call.
create or replace function mtaio._next_timer(q mtaio.queue_state) returns bigint language sql immutable as $$
  select least(q.first_due, q.first_lease, q.first_unblock)
$$;

-- Returns what every reply says about the queue. `ready_since` is when the next job became ready.
create or replace function mtaio._summary(q mtaio.queue_state, ready_since bigint) returns json language sql as $$
  select json_build_object(
    'version', q.clock,
    'waiting', q.waiting + q.backlog,
    'running', q.running,
    'delayed', q.delayed,
    'dead', q.dead,
    'remembered', q.remembered,
    'delay', q.now - ready_since,
    'is_paused', q.is_paused,
    'groups', q.groups,
    'blocked_groups', q.blocked_groups,
    'has_backlog', q.backlog > 0 or (least(mtaio._next_timer(q), q.first_forget, q.first_group_expiry) < q.now) is true,
    'next_due', case
      when ready_since is not null and not q.is_paused and (q.running >= q.max_running) is not true then 0
      when mtaio._next_timer(q) is not null then greatest(mtaio._next_timer(q) - q.now, 1000)
    end)
$$;

-- Looks up the next job of each priority, and returns the summary.
create or replace function mtaio._summarize(inout q mtaio.queue_state, out summary json) language plpgsql as $$
declare
  normal constant int := 2;
  g mtaio.job_group;
  ready_since bigint;
begin
  if q.plain_ready > 0 and (q.running >= q.max_running_per_group) is not true then
    g.queue := q.queue;
    g.name := '';
    g.first_ready := array[0, q.plain_first_ready, 0];
    ready_since := mtaio._ready_since(g, normal);
  end if;
  for p in 1 .. 3 loop
    continue when q.eligible[p] = 0 or q.plain_ready is not null;
    g := (mtaio._next_groups(q, p, 1))[1];
    continue when g.name is null;
    ready_since := least(ready_since, mtaio._ready_since(g, p));
    if g.running = 0 then
      q.first_idle_turn[p] := g.turns[p];
    end if;
  end loop;
  summary := mtaio._summary(q, ready_since);
end $$;

-- Returns bytes as text, or in the hex format if they are not valid text.
create or replace function mtaio._readable(bytes bytea) returns text language plpgsql stable strict as $$
begin
  return convert_from(bytes, 'UTF8');
exception when character_not_in_repertoire or untranslatable_character then
  return '\x' || encode(bytes, 'hex');
end $$;
