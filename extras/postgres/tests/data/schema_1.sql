-- Schema version 1, written by commit 5486bf56 and dumped with `pg_dump --no-owner`. It has a job in every state, a step,
-- a successor, a paused group, two pushes in the inbox, a claim and a cache entry. Never regenerate it.
--
-- PostgreSQL database dump
--



SET statement_timeout = 0;
SET lock_timeout = 0;
SET idle_in_transaction_session_timeout = 0;
SET client_encoding = 'UTF8';
SET standard_conforming_strings = on;
SELECT pg_catalog.set_config('search_path', '', false);
SET check_function_bodies = false;
SET xmloption = content;
SET client_min_messages = warning;
SET row_security = off;

--
-- Name: mtaio; Type: SCHEMA; Schema: -; Owner: -
--

CREATE SCHEMA mtaio;


--
-- Name: job_outcome; Type: TYPE; Schema: mtaio; Owner: -
--

CREATE TYPE mtaio.job_outcome AS (
	id bytea,
	fence bigint,
	kind text,
	delay bigint,
	error bytea,
	result bytea
);


--
-- Name: job_state; Type: TYPE; Schema: mtaio; Owner: -
--

CREATE TYPE mtaio.job_state AS ENUM (
    'waiting',
    'delayed',
    'running',
    'dead',
    'succeeded',
    'cancelled'
);


--
-- Name: new_job; Type: TYPE; Schema: mtaio; Owner: -
--

CREATE TYPE mtaio.new_job AS (
	id bytea,
	key bytea,
	group_name bytea,
	priority integer,
	body bigint,
	size bigint,
	remember bigint,
	replaces boolean,
	max_postponement bigint,
	pushed_at bigint,
	due_at bigint,
	arrived_at bigint,
	inbox_number bigint,
	caller integer
);


SET default_tablespace = '';

SET default_table_access_method = heap;

--
-- Name: queue_state; Type: TABLE; Schema: mtaio; Owner: -
--

CREATE TABLE mtaio.queue_state (
    queue integer NOT NULL,
    version bigint DEFAULT 0 NOT NULL,
    name bytea NOT NULL,
    now bigint,
    clock bigint DEFAULT 0 NOT NULL,
    fence bigint DEFAULT 0 NOT NULL,
    is_paused boolean DEFAULT false NOT NULL,
    lease bigint,
    max_jobs bigint,
    max_dead bigint,
    max_remembered bigint,
    max_result_bytes bigint,
    max_running bigint,
    max_running_per_group bigint,
    max_jobs_per_group bigint,
    max_dead_per_group bigint,
    rate_interval bigint,
    rate_window bigint,
    max_priority_wait bigint,
    waiting bigint DEFAULT 0 NOT NULL,
    delayed bigint DEFAULT 0 NOT NULL,
    running bigint DEFAULT 0 NOT NULL,
    dead bigint DEFAULT 0 NOT NULL,
    remembered bigint DEFAULT 0 NOT NULL,
    result_bytes bigint DEFAULT 0 NOT NULL,
    groups bigint DEFAULT 0 NOT NULL,
    blocked_groups bigint DEFAULT 0 NOT NULL,
    eligible bigint[] DEFAULT '{0,0,0}'::bigint[] NOT NULL,
    idle bigint[] DEFAULT '{0,0,0}'::bigint[] NOT NULL,
    served bigint[] DEFAULT '{0,0,0}'::bigint[] NOT NULL,
    first_due bigint,
    first_lease bigint,
    first_forget bigint,
    first_result bigint,
    first_unblock bigint,
    first_group_expiry bigint,
    first_active_group bigint,
    first_idle_turn bigint[] DEFAULT '{NULL,NULL,NULL}'::bigint[] NOT NULL,
    backlog bigint DEFAULT 0 NOT NULL,
    first_inbox bigint DEFAULT 0 NOT NULL,
    inbox_snapshot text NOT NULL,
    inbox_group bytea DEFAULT '\x'::bytea NOT NULL,
    inbox_priority integer DEFAULT 0 NOT NULL
)
WITH (vacuum_truncate=off);


--
-- Name: _advance(mtaio.queue_state); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._advance(INOUT q mtaio.queue_state) RETURNS mtaio.queue_state
    LANGUAGE plpgsql
    AS $$
declare
  due_until bigint;
begin
  q := "mtaio"._advance_groups(q);
  if q.first_lease <= q.now then
    q := "mtaio"._end_attempts(q, array(
      select row(id, fence, 'expired', null, null, null)::"mtaio".job_outcome from "mtaio".job
      where queue = q.queue and state = 'running' and at between q.first_lease and q.now
      order by at, number limit "mtaio"._batch_size()));
  end if;
  if q.first_due <= q.now then
    due_until := "mtaio"._due_until(q);
    q := "mtaio"._enqueue(q, array(
      select job from "mtaio".job
      where queue = q.queue and state = 'delayed' and at between q.first_due and due_until
      order by at, number limit "mtaio"._batch_size()));
    q.first_due := "mtaio"._first_at(q, 'delayed', q.first_due);
  end if;
end $$;


--
-- Name: _advance_groups(mtaio.queue_state); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._advance_groups(INOUT q mtaio.queue_state) RETURNS mtaio.queue_state
    LANGUAGE plpgsql
    AS $$
declare
  groups "mtaio".job_group[];
begin
  if q.first_unblock <= q.now then
    groups := array(
      select g from "mtaio".job_group g
      where queue = q.queue and is_blocked and timer between q.first_unblock and q.now
      order by timer limit "mtaio"._batch_size());
    q := "mtaio"._put_groups(q, groups, groups);
  end if;
  if q.first_group_expiry <= q.now then
    delete from "mtaio".job_group where ctid = any(array(
      select ctid from "mtaio".job_group
      where queue = q.queue and not is_blocked and timer between q.first_group_expiry and q.now
      order by timer limit "mtaio"._batch_size()));
    q.first_group_expiry := (
      select timer from "mtaio".job_group
      where queue = q.queue and not is_blocked and timer >= q.first_group_expiry order by timer limit 1);
  end if;
end $$;


--
-- Name: _append(bytea, jsonb, mtaio.new_job, bytea, bytea); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._append(queue_name bytea, settings jsonb, n mtaio.new_job, payload bytea, attributes bytea) RETURNS json
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_sort TO 'off'
    SET jit TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    AS $$
declare
  known "mtaio".queue;
  reached json;
begin
  select * into known from "mtaio".queue where name = queue_name;
  if found then
    reached := "mtaio"._reached_limit(
      jsonb_populate_record("mtaio"._queue_state(known.id), settings), pg_sequence_last_value(known.gauge), n.group_name, 0);
    if reached is not null then
      return reached;
    end if;
    perform nextval(known.gauge);
  end if;
  insert into "mtaio".job_body values (n.body, payload, attributes, queue_name, n);
  return null;
end $$;


--
-- Name: _batch_size(); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._batch_size() RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$select 1024$$;


--
-- Name: _cancel(mtaio.queue_state, bytea[], boolean); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._cancel(INOUT q mtaio.queue_state, ids bytea[], removes boolean, OUT reply json) RETURNS record
    LANGUAGE plpgsql
    AS $$
declare
  j "mtaio".job;
  jobs "mtaio".job[] := '{}';
  changed int := 0;
begin
  foreach j in array "mtaio"._live_jobs(q, ids) loop
    continue when "mtaio"._shown_state(j) = 'cancelled';
    if (j.successor).id is not null then
      delete from "mtaio".job_body where number = (j.successor).body;
      j.successor := null;
    end if;
    changed := changed + (removes or j.is_removed or not j.is_cancelling)::int;
    if j.state <> 'running' then
      jobs := jobs || j;
      continue;
    end if;
    update "mtaio".job set successor = null, is_cancelling = true, is_removed = is_removed or removes
      where queue = q.queue and id = j.id;
    if removes then
      update "mtaio".job_attempt set status = 'revoked' where ctid = (
        select ctid from "mtaio".job_attempt where queue = q.queue and fence = j.fence and status = 'open'
        for update skip locked);
    end if;
  end loop;
  q := "mtaio"._cancel_jobs(q, jobs);
  reply := to_json(changed);
end $$;


--
-- Name: job; Type: TABLE; Schema: mtaio; Owner: -
--

CREATE TABLE mtaio.job (
    queue integer NOT NULL,
    id bytea,
    number bigint NOT NULL,
    state mtaio.job_state NOT NULL,
    at bigint,
    turn bigint,
    place bigint,
    since bigint,
    key bytea,
    group_name bytea NOT NULL,
    priority integer NOT NULL,
    body bigint NOT NULL,
    size bigint NOT NULL,
    pushed_at bigint NOT NULL,
    remember bigint NOT NULL,
    attempts bigint NOT NULL,
    fence bigint,
    progress integer,
    has_steps boolean NOT NULL,
    is_cancelling boolean NOT NULL,
    is_removed boolean NOT NULL,
    is_result_evicted boolean NOT NULL,
    error bytea,
    result bytea,
    successor mtaio.new_job,
    pending mtaio.job_outcome
);


--
-- Name: _cancel_jobs(mtaio.queue_state, mtaio.job[]); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._cancel_jobs(INOUT q mtaio.queue_state, jobs mtaio.job[]) RETURNS mtaio.queue_state
    LANGUAGE plpgsql
    AS $$
declare
  j "mtaio".job;
  heads "mtaio".job[] := '{}';
  others "mtaio".job[] := '{}';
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
  q := "mtaio"._move(q, others);
  q := "mtaio"._move(q, heads);
end $$;


--
-- Name: _checked_name(text, text); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._checked_name(field text, name text) RETURNS bytea
    LANGUAGE plpgsql
    AS $$
declare
  bytes constant bytea := convert_to(name, 'UTF8');
begin
  if length(bytes) not between 1 and 200 then
    raise 'invalid `%`: % bytes, expected 1 to 200 bytes', field, length(bytes) using errcode = 'invalid_parameter_value';
  end if;
  return bytes;
end $$;


--
-- Name: _control_group(mtaio.queue_state, text, bytea, bigint); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._control_group(INOUT q mtaio.queue_state, op text, group_name bytea, delay bigint, OUT reply json) RETURNS record
    LANGUAGE plpgsql
    AS $$
declare
  was constant "mtaio".job_group := "mtaio"._group(q.queue, group_name);
  g "mtaio".job_group := was;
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
    q := "mtaio"._put_groups(q, array[was], array[g]);
  end if;
end $$;


--
-- Name: _dispatch(mtaio.queue_state, jsonb, bytea[]); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._dispatch(INOUT q mtaio.queue_state, request jsonb, ids bytea[], OUT reply json) RETURNS record
    LANGUAGE plpgsql
    AS $$
declare
  op constant text := request->>'op';
  done record;
begin
  case op
    when 'push' then
      done := "mtaio"._push(q, request->'jobs');
    when 'take' then
      if request->'outcomes' <> '[]' then
        q := "mtaio"._end_attempts(q, array(
          select o from jsonb_populate_recordset(null::"mtaio".job_outcome, request->'outcomes') o));
      end if;
      done := "mtaio"._take(q, (request->'limit')::bigint);
    when 'update' then
      done := "mtaio"._update(q, request->'updates');
    when 'retry', 'restart' then
      done := "mtaio"._retry(q, ids, op = 'restart');
    when 'cancel', 'remove' then
      done := "mtaio"._cancel(q, ids, op = 'remove');
    when 'pause', 'resume' then
      done := "mtaio"._pause(q, op = 'pause');
    when 'pause_group', 'delay_group', 'resume_group' then
      done := "mtaio"._control_group(q, op, (request->>'group_name')::bytea, (request->'delay')::bigint);
    else
      reply := case op
        when 'counts' then 'null'
        when 'find' then "mtaio"._find(q, ids, (request->'is_full')::boolean)
        when 'list' then "mtaio"._list(q, request)
        else "mtaio"._list_groups(q, request)
      end;
      return;
  end case;
  q := done.q;
  reply := done.reply;
end $$;


--
-- Name: _drain_inbox(mtaio.queue_state, bytea[]); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._drain_inbox(INOUT q mtaio.queue_state, ids bytea[]) RETURNS mtaio.queue_state
    LANGUAGE plpgsql
    AS $$
declare
  arrived record;
  rewound bigint;
  pushes "mtaio".new_job[];
  last bigint;
  lanes record;
begin
  select count(*) as count, min(number) as first, pg_current_snapshot()::text as snapshot into arrived
    from "mtaio"._new_in_inbox(q.name, q.inbox_snapshot::pg_snapshot) number;
  rewound := least(q.first_inbox, arrived.first);
  with deleted as (
    delete from "mtaio".job_inbox where ctid = any(array(
      select ctid from "mtaio".job_inbox where queue = q.name and number >= rewound order by number limit "mtaio"._batch_size()))
    returning number, push
  )
  select array_agg(push order by number), max(number) into pushes, last from deleted;
  if pushes is null then
    q.backlog := 0;
    return;
  end if;

  q.inbox_snapshot := arrived.snapshot;
  if cardinality(pushes) < "mtaio"._batch_size() then
    q.backlog := 0;
    q.first_inbox := greatest(q.first_inbox, last + 1);
  else
    -- An estimate, since a transaction can commit between the two statements above.
    q.backlog := greatest(q.backlog + arrived.count - cardinality(pushes), 1);
    q.first_inbox := last + 1;
  end if;
  q := ("mtaio"._push_jobs(q, pushes)).q;
  if q.backlog = 0 then
    return;
  end if;

  -- The rest can't be admitted now. Let the call see its own ids, and let other groups and priorities go ahead.
  lanes := "mtaio"._first_of_each_lane(q);
  q := lanes.q;
  with deleted as (
    delete from "mtaio".job_inbox where ctid = any(array(
      select unnest(array(select ctid from "mtaio".job_inbox where queue = q.name and (push).id = wanted))
      from unnest(ids) wanted
      union all
      -- One id may have been pushed any number of times.
      select (select ctid from "mtaio".job_inbox where queue = q.name and (push).id = wanted order by number limit 1)
      from unnest(lanes.ids) wanted))
    returning number, push
  )
  select coalesce(array_agg(push order by number), '{}') into pushes from deleted;
  q.backlog := greatest(q.backlog - cardinality(pushes), 1);
  q := ("mtaio"._push_jobs(q, pushes)).q;
end $$;


--
-- Name: _due_until(mtaio.queue_state); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._due_until(q mtaio.queue_state) RETURNS bigint
    LANGUAGE plpgsql
    AS $$
begin
  if q.backlog = 0 then
    return q.now;
  end if;
  return least(q.now, (
    select (push).arrived_at - 1 from "mtaio".job_inbox
    where queue = q.name and number >= q.first_inbox order by number limit 1));
end $$;


--
-- Name: _end_attempts(mtaio.queue_state, mtaio.job_outcome[]); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._end_attempts(INOUT q mtaio.queue_state, outcomes mtaio.job_outcome[]) RETURNS mtaio.queue_state
    LANGUAGE plpgsql
    AS $$
declare
  retry_at constant bigint := q.now + 100000;
  entry record;
  o "mtaio".job_outcome;
  j "mtaio".job;
  fences bigint[] := '{}';
  attempts tid[] := '{}';
  ended "mtaio".job[] := '{}';
begin
  for entry in
    select o_, holder.job, attempt.ctid, attempt.status, attempt.result
    from (select unnest(outcomes) as o_) listed
    cross join lateral (select job from "mtaio".job where queue = q.queue and id = (o_).id and fence = (o_).fence limit 1) holder
    left join lateral (
      select ctid, status, result from "mtaio".job_attempt where queue = q.queue and fence = (holder.job).fence
      for update skip locked
    ) attempt on true
  loop
    j := entry.job;
    continue when j.fence = any(fences);
    o := case when (j.pending).kind is null then entry.o_ else j.pending end;
    if j.state = 'running' and entry.status is null then
      update "mtaio".job set at = retry_at, pending = case when o.kind <> 'expired' then o end
        where queue = q.queue and id = j.id;
      q.first_lease := least(q.first_lease, retry_at);
      -- Other instances have to know when to look again.
      q.clock := q.clock + (j.at > retry_at)::int;
      continue;
    end if;

    fences := fences || j.fence;
    attempts := attempts || entry.ctid;
    if j.is_removed and entry.status is distinct from 'finished' then
      j.state := 'cancelled';
    elsif o.kind = 'succeeded' or entry.status = 'finished' then
      j.state := 'succeeded';
      j.is_removed := false;
      j.result := coalesce(o.result, entry.result);
    elsif j.is_cancelling then
      j.state := 'cancelled';
    elsif o.kind = 'expired' then
      j.state := 'waiting';
    else
      j.state := case o.kind when 'released' then 'waiting' when 'dead' then 'dead' else 'delayed' end;
      j.at := q.now + o.delay;
      j.error := coalesce(o.error, j.error);
      j.fence := null;
      if o.kind in ('released', 'postponed', 'snoozed') then
        j.attempts := greatest(j.attempts - 1, 0);
      end if;
    end if;
    ended := ended || j;
  end loop;
  if cardinality(ended) > 0 then
    delete from "mtaio".job_attempt where ctid = any(attempts);
    q := "mtaio"._move(q, ended);
  end if;
end $$;


--
-- Name: _enqueue(mtaio.queue_state, mtaio.job[]); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._enqueue(INOUT q mtaio.queue_state, jobs mtaio.job[]) RETURNS mtaio.queue_state
    LANGUAGE plpgsql
    AS $$
declare
  entry record;
  j "mtaio".job;
  waiting "mtaio".job[] := '{}';
begin
  for entry in
    select j_, case when (j_).key is not null and (j_).place is null then
        row_number() over (partition by (j_).key order by i) > 1 or (
          select state < 'dead' from "mtaio".job
          where queue = q.queue and key = (j_).key and place is not null order by place desc limit 1)
      end as is_key_busy
    from (select unnest(jobs) as j_, generate_subscripts(jobs, 1) as i) numbered
    order by i
  loop
    j := entry.j_;
    q.clock := q.clock + 1;
    j.state := 'waiting';
    j.at := q.clock;
    j.since := q.now;
    j.turn := case when entry.is_key_busy is not true then q.clock end;
    j.place := case when j.key is not null then coalesce(j.place, q.clock) end;
    waiting := waiting || j;
  end loop;
  q := "mtaio"._put_jobs(q, waiting);
end $$;


--
-- Name: _enter_inbox(); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._enter_inbox() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
declare
  n "mtaio".new_job := new.push;
begin
  n.inbox_number := nextval('"mtaio".job_inbox_number');
  n.arrived_at := "mtaio".now_micros();
  insert into "mtaio".job_inbox values (new.queue, n.inbox_number, pg_current_xact_id(), n);
  return null;
end $$;


--
-- Name: _find(mtaio.queue_state, bytea[], boolean); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._find(q mtaio.queue_state, ids bytea[], is_full boolean) RETURNS json
    LANGUAGE plpgsql
    AS $$
declare
  id bytea;
  j "mtaio".job;
  records json[] := '{}';
begin
  foreach id in array ids loop
    j := "mtaio"._job(q, id);
    records := array_append(records, case when "mtaio"._is_known(j, q.now) then "mtaio"._record(q, j, is_full) end);
  end loop;
  return to_json(records);
end $$;


--
-- Name: _first_at(mtaio.queue_state, mtaio.job_state, bigint); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._first_at(q mtaio.queue_state, in_state mtaio.job_state, bound bigint) RETURNS bigint
    LANGUAGE plpgsql
    AS $$
begin
  return (select at from "mtaio".job where queue = q.queue and state = in_state and at >= bound order by at limit 1);
end $$;


--
-- Name: _first_of_each_lane(mtaio.queue_state); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._first_of_each_lane(INOUT q mtaio.queue_state, OUT ids bytea[]) RETURNS record
    LANGUAGE plpgsql
    AS $$
declare
  max_lanes constant int := 32;
  ids_per_lane constant int := 16;
  lane "mtaio".new_job;
begin
  ids := '{}';
  for i in 1 .. max_lanes loop
    lane := (
      select push from "mtaio".job_inbox
      where queue = q.name and (push).group_name is not null
        and ((push).group_name, (push).priority) >= (q.inbox_group, q.inbox_priority + 1)
      order by (push).group_name, (push).priority limit 1);
    q.inbox_group := coalesce(lane.group_name, '');
    q.inbox_priority := coalesce(lane.priority, 0);
    exit when lane.id is null;
    ids := ids || array(
      select (push).id from "mtaio".job_inbox
      where queue = q.name and (push).group_name = lane.group_name and (push).priority = lane.priority
      order by number limit ids_per_lane);
  end loop;
end $$;


--
-- Name: _flush(); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._flush() RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
begin
  perform setval('"mtaio".job_flush', 1);
end $$;


--
-- Name: _forget(mtaio.queue_state); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._forget(INOUT q mtaio.queue_state) RETURNS mtaio.queue_state
    LANGUAGE plpgsql
    AS $$
declare
  -- More than a call can end.
  max_rows constant int := 4 * "mtaio"._batch_size();
  entry record;
  doomed tid[] := '{}';
begin
  if q.first_forget <= q.now or q.remembered > q.max_remembered then
    for entry in
      select * from (
        (select ctid, at, number, length(result) as result_bytes from "mtaio".job
          where queue = q.queue and state = 'succeeded' and at >= q.first_forget order by at, number)
        union all
        (select ctid, at, number, length(result) from "mtaio".job
          where queue = q.queue and state = 'cancelled' and at >= q.first_forget order by at, number)
      ) ended order by at, number limit max_rows
    loop
      q.first_forget := entry.at;
      exit when entry.at > q.now and q.remembered <= q.max_remembered;
      doomed := doomed || entry.ctid;
      q.remembered := q.remembered - 1;
      q.result_bytes := q.result_bytes - coalesce(entry.result_bytes, 0);
    end loop;
    delete from "mtaio".job where ctid = any(doomed);
    if q.remembered = 0 then
      q.first_forget := null;
    end if;
  end if;

  if q.result_bytes > q.max_result_bytes then
    doomed := '{}';
    for entry in
      select ctid, at, length(result) as result_bytes from "mtaio".job
      where queue = q.queue and result is not null and at >= greatest(q.first_result, q.first_forget)
      order by at, number limit max_rows
    loop
      q.first_result := entry.at;
      exit when q.result_bytes <= q.max_result_bytes;
      doomed := doomed || entry.ctid;
      q.result_bytes := q.result_bytes - entry.result_bytes;
    end loop;
    update "mtaio".job set result = null, is_result_evicted = true where ctid = any(doomed);
  end if;
end $$;


--
-- Name: job_group; Type: TABLE; Schema: mtaio; Owner: -
--

CREATE TABLE mtaio.job_group (
    queue integer NOT NULL,
    name bytea,
    version bigint NOT NULL,
    waiting bigint NOT NULL,
    delayed bigint NOT NULL,
    running bigint NOT NULL,
    dead bigint NOT NULL,
    ready bigint[] NOT NULL,
    first_ready bigint[] NOT NULL,
    turns bigint[] NOT NULL,
    is_paused boolean NOT NULL,
    not_before bigint NOT NULL,
    is_blocked boolean NOT NULL,
    timer bigint
)
WITH (vacuum_truncate=off);


--
-- Name: _group(integer, bytea); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._group(queue_id integer, group_name bytea) RETURNS mtaio.job_group
    LANGUAGE plpgsql
    AS $$
declare
  g "mtaio".job_group;
begin
  select * into g from "mtaio".job_group where queue = queue_id and name = group_name order by version desc limit 1;
  if not found then
    g := row(queue_id, group_name, 0, 0, 0, 0, 0, '{0,0,0}', '{0,0,0}', '{null,null,null}', false, 0, false, null);
  end if;
  return g;
end $$;


--
-- Name: _has_earlier_job(mtaio.queue_state, mtaio.job, bigint); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._has_earlier_job(q mtaio.queue_state, j mtaio.job, inbox_number bigint) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
begin
  if q.first_due <= j.at then
    if j.at >= (
      select at from "mtaio".job
      where queue = q.queue and state = 'delayed' and place is null and key = j.key order by at limit 1)
    then
      return true;
    end if;
  end if;
  -- A job from the front of the inbox has nothing before it.
  if q.backlog = 0 or inbox_number < q.first_inbox then
    return false;
  end if;
  return exists(
    select from (select number from "mtaio".job_inbox where queue = q.name and (push).key = j.key order by number limit 1) first
    where inbox_number is null or first.number < inbox_number);
end $$;


--
-- Name: _insert_jobs(mtaio.queue_state, mtaio.new_job[]); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._insert_jobs(INOUT q mtaio.queue_state, pushes mtaio.new_job[]) RETURNS mtaio.queue_state
    LANGUAGE plpgsql
    AS $$
declare
  n "mtaio".new_job;
  j "mtaio".job;
  delayed "mtaio".job[] := '{}';
  due "mtaio".job[] := '{}';
  inbox_numbers bigint[] := '{}';
  parked "mtaio".job[] := '{}';
  ready "mtaio".job[] := '{}';
begin
  if cardinality(pushes) = 0 then
    return;
  end if;
  j.queue := q.queue;
  j.state := 'delayed';
  j.attempts := 0;
  j.has_steps := false;
  j.is_cancelling := false;
  j.is_removed := false;
  j.is_result_evicted := false;
  foreach n in array pushes loop
    q.clock := q.clock + 1;
    j.number := q.clock;
    j.id := n.id;
    j.key := n.key;
    j.group_name := n.group_name;
    j.priority := n.priority;
    j.body := n.body;
    j.size := n.size;
    j.pushed_at := n.pushed_at;
    j.remember := n.remember;
    j.at := greatest(n.due_at, n.arrived_at);
    if n.due_at > n.arrived_at then
      delayed := delayed || j;
    else
      due := due || j;
      inbox_numbers := inbox_numbers || n.inbox_number;
    end if;
  end loop;
  q := "mtaio"._put_jobs(q, delayed);

  -- A job must not overtake an earlier one of its key that is still in the inbox, or is due but still delayed. It is
  -- parked among the delayed jobs instead, which join their keys in the order of their times.
  if q.backlog > 0 or q.first_due <= q.now then
    for i in 1 .. cardinality(due) loop
      j := due[i];
      if j.key is not null and "mtaio"._has_earlier_job(q, j, inbox_numbers[i]) then
        parked := parked || j;
      else
        ready := ready || j;
      end if;
    end loop;
    q := "mtaio"._put_jobs(q, parked);
    due := ready;
  end if;
  q := "mtaio"._enqueue(q, due);
end $$;


--
-- Name: _is_known(mtaio.job, bigint); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._is_known(j mtaio.job, now_micros bigint) RETURNS boolean
    LANGUAGE sql IMMUTABLE
    AS $$
  select (j.state <= 'dead' or j.at > now_micros) is true
$$;


--
-- Name: _job(mtaio.queue_state, bytea); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._job(q mtaio.queue_state, job_id bytea) RETURNS mtaio.job
    LANGUAGE plpgsql
    AS $$
declare
  j "mtaio".job;
begin
  select * into j from "mtaio".job where queue = q.queue and id = job_id;
  return j;
end $$;


--
-- Name: _list(mtaio.queue_state, jsonb); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._list(q mtaio.queue_state, request jsonb) RETURNS json
    LANGUAGE plpgsql
    AS $$
declare
  in_group constant bytea := request->>'group_name';
  in_state constant "mtaio".job_state := request->>'state';
  after_at constant bigint := request->'after'->0;
  after_number constant bigint := request->'after'->1;
  page_size constant int := request->'limit';
  is_full constant boolean := request->'is_full';
  -- How many jobs are looked at. Only a group's are filtered by much.
  max_seen constant int := case when in_group is null then page_size + 1 else greatest(page_size + 1, 1000) end;
  seen "mtaio".job[];
  j "mtaio".job;
  shown "mtaio".job_state;
  last bigint[];
  records json[] := '{}';
  has_more boolean;
begin
  if in_group is not null then
    seen := array(
      select job from "mtaio".job
      where queue = q.queue and group_name = in_group and group_name <> '' and state <= 'dead' and number > after_number
      order by number limit max_seen);
  else
    seen := array(
      select job from (
        (select job, at, number from "mtaio".job
          where queue = q.queue and state = in_state and at is not null and (at, number) > (after_at, after_number)
          order by at, number limit max_seen)
        union all
        select job, at, number from "mtaio".job
          where in_state = 'cancelled' and queue = q.queue and state = 'running' and at >= q.first_lease and is_removed
            and (at, number) > (after_at, after_number)
      ) both_kinds order by at, number limit max_seen);
  end if;

  has_more := cardinality(seen) = max_seen;
  foreach j in array seen loop
    shown := "mtaio"._shown_state(j);
    if "mtaio"._is_known(j, q.now) and shown = coalesce(in_state, shown) and (in_group is null or shown <= 'dead') then
      if cardinality(records) = page_size then
        has_more := true;
        exit;
      end if;
      records := records || "mtaio"._record(q, j, is_full);
    end if;
    last := array[j.at, j.number];
  end loop;
  return json_build_object('jobs', records, 'next', case when has_more then last end);
end $$;


--
-- Name: _list_groups(mtaio.queue_state, jsonb); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._list_groups(q mtaio.queue_state, request jsonb) RETURNS json
    LANGUAGE plpgsql
    AS $$
declare
  wanted constant int := request->'limit';
  groups "mtaio".job_group[];
begin
  case request->>'op'
    when 'named_group' then
      groups := array["mtaio"._group(q.queue, (request->>'group_name')::bytea)];
    when 'busiest_groups' then
      groups := array(
        select g from "mtaio".job_group g
        where queue = q.queue and waiting + delayed + running + dead > 0 and length(name) > 0
        order by waiting + delayed + running + dead desc limit wanted);
    when 'blocked_groups' then
      groups := array(
        select g from "mtaio".job_group g
        where queue = q.queue and is_blocked and timer > q.now and length(name) > 0
        order by timer limit wanted);
  end case;
  return (
    select coalesce(json_agg(status), '[]') from (
      select name, waiting, running, delayed, dead, is_paused,
        case when not_before > q.now then not_before - q.now end as blocked_for
      from unnest(groups)) status);
end $$;


--
-- Name: _live_jobs(mtaio.queue_state, bytea[]); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._live_jobs(q mtaio.queue_state, ids bytea[]) RETURNS mtaio.job[]
    LANGUAGE plpgsql
    AS $$
begin
  return array(
    select live.job
    from (select id, min(i) as i from unnest(ids) with ordinality listed(id, i) group by id) wanted,
      lateral (select job from "mtaio".job where queue = q.queue and id = wanted.id and state <= 'dead' limit 1) live
    order by wanted.i);
end $$;


--
-- Name: queue; Type: TABLE; Schema: mtaio; Owner: -
--

CREATE TABLE mtaio.queue (
    id integer NOT NULL,
    name bytea NOT NULL,
    gauge regclass
);


--
-- Name: _lock_queue(bytea); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._lock_queue(queue_name bytea) RETURNS mtaio.queue
    LANGUAGE plpgsql
    AS $$
declare
  locked "mtaio".queue;
begin
  perform pg_advisory_xact_lock('"mtaio".queue'::regclass::oid::int, hashtext(encode(queue_name, 'hex')));
  select * into locked from "mtaio".queue where name = queue_name;
  if not found then
    insert into "mtaio".queue (name) values (queue_name) returning * into locked;
    execute format('create sequence "mtaio".queue_gauge_%s minvalue 0', locked.id);
    update "mtaio".queue set gauge = format('"mtaio".queue_gauge_%s', locked.id)::regclass
      where id = locked.id returning * into locked;
    -- This snapshot sees no transaction, so pushes from before the queue existed are counted.
    insert into "mtaio".queue_state (queue, name, inbox_snapshot) values (locked.id, queue_name, '3:3:');
  end if;
  return locked;
end $$;


--
-- Name: _move(mtaio.queue_state, mtaio.job[]); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._move(INOUT q mtaio.queue_state, jobs mtaio.job[]) RETURNS mtaio.queue_state
    LANGUAGE plpgsql
    AS $$
declare
  entry record;
  j "mtaio".job;
  moved "mtaio".job[] := '{}';
  bodies bigint[] := '{}';
  with_steps bigint[] := '{}';
  successor "mtaio".new_job;
  successors "mtaio".new_job[] := '{}';
begin
  for entry in
    select j_, case when (j_).state >= 'dead' and (j_).place is not null then (
        select job from "mtaio".job
        where queue = q.queue and key = (j_).key and place > (j_).place order by place limit 1)
      end as next_of_key
    from (select unnest(jobs) as j_) listed
  loop
    j := entry.j_;
    q.clock := q.clock + 1;
    j.turn := null;
    j.pending := null;
    if j.state >= 'dead' and (j.successor).id is not null then
      successor := j.successor;
      successor.arrived_at := q.now;
      successor.inbox_number := null;
      successors := successors || successor;
      j.state := 'cancelled';
    end if;

    if j.state = 'waiting' then
      j.at := q.clock;
      j.turn := q.clock;
      j.since := q.now;
    elsif j.state = 'dead' then
      j.at := q.clock;
    elsif j.state > 'dead' then
      j.at := q.now + j.remember;
      j.fence := null;
      j.error := null;
      j.progress := null;
      bodies := bodies || j.body;
      if j.has_steps then
        with_steps := with_steps || j.body;
      end if;
    end if;
    moved := moved || j;

    if (entry.next_of_key).id is not null then
      j := entry.next_of_key;
      j.turn := q.clock;
      j.since := q.now;
      moved := moved || j;
    end if;
  end loop;

  q := "mtaio"._put_jobs(q, moved);
  if cardinality(bodies) > 0 then
    delete from "mtaio".job_body where number = any(bodies);
  end if;
  if cardinality(with_steps) > 0 then
    delete from "mtaio".job_step where body = any(with_steps);
  end if;
  q := "mtaio"._insert_jobs(q, successors);
end $$;


--
-- Name: _new_in_inbox(bytea, pg_snapshot); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._new_in_inbox(queue_name bytea, seen pg_snapshot) RETURNS SETOF bigint
    LANGUAGE sql STABLE
    AS $$
  select number from "mtaio".job_inbox where queue = queue_name and xid >= pg_snapshot_xmax(seen)
  union all
  select number from "mtaio".job_inbox where queue = queue_name and xid = any(array(select pg_snapshot_xip(seen)))
$$;


--
-- Name: _next_groups(mtaio.queue_state, integer, bigint); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._next_groups(q mtaio.queue_state, p integer, wanted bigint) RETURNS mtaio.job_group[]
    LANGUAGE plpgsql
    AS $$
declare
  idle bigint := least(wanted, q.idle[p]);
  active bigint := least(wanted - idle, q.eligible[p] - q.idle[p]);
  groups "mtaio".job_group[] := '{}';
begin
  if idle > 0 then
    groups := array(
      (select g from "mtaio".job_group g
        where p = 1 and queue = q.queue and running = 0 and turns[1] >= q.first_idle_turn[1] order by turns[1] limit idle)
      union all
      (select g from "mtaio".job_group g
        where p = 2 and queue = q.queue and running = 0 and turns[2] >= q.first_idle_turn[2] order by turns[2] limit idle)
      union all
      (select g from "mtaio".job_group g
        where p = 3 and queue = q.queue and running = 0 and turns[3] >= q.first_idle_turn[3] order by turns[3] limit idle));
  end if;
  -- There are no more active groups than workers, so these can be sorted.
  if active > 0 then
    groups := groups || array(
      select g from "mtaio".job_group g
      where queue = q.queue and running > 0 and version >= q.first_active_group
        and turns[p] is not null and (running >= q.max_running_per_group) is not true
      order by running, turns[p] limit active);
  end if;
  return groups;
end $$;


--
-- Name: _next_jobs(mtaio.queue_state, mtaio.job_group[], integer, bigint); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._next_jobs(q mtaio.queue_state, groups mtaio.job_group[], p integer, wanted bigint) RETURNS mtaio.job[]
    LANGUAGE plpgsql
    AS $$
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
        select job, job.turn from "mtaio".job
        where queue = q.queue and state = 'waiting' and group_name = share.name and priority = p
          and job.turn >= share.first_ready
        order by job.turn limit share.jobs) first
    ) chosen
    order by share.running + chosen.k, chosen.k, share.turn);
end $$;


--
-- Name: _parse_push(jsonb, bigint); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._parse_push(request jsonb, pushed_at bigint) RETURNS mtaio.new_job
    LANGUAGE plpgsql
    AS $$
declare
  n "mtaio".new_job := jsonb_populate_record(null::"mtaio".new_job, request);
begin
  n.body := nextval('"mtaio".job_body_number');
  n.pushed_at := pushed_at;
  n.arrived_at := pushed_at;
  n.due_at := coalesce(n.due_at, pushed_at + (request->'delay')::bigint);
  return n;
end $$;


--
-- Name: _pause(mtaio.queue_state, boolean); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._pause(INOUT q mtaio.queue_state, pauses boolean, OUT reply json) RETURNS record
    LANGUAGE plpgsql
    AS $$
begin
  reply := to_json((q.is_paused <> pauses)::int);
  q.clock := q.clock + (q.is_paused <> pauses)::int;
  q.is_paused := pauses;
end $$;


--
-- Name: _push(mtaio.queue_state, jsonb); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._push(INOUT q mtaio.queue_state, jobs jsonb, OUT reply json) RETURNS record
    LANGUAGE plpgsql
    AS $$
declare
  pushes "mtaio".new_job[] := array(select "mtaio"._parse_push(value, q.now) from jsonb_array_elements(jobs));
  done record := "mtaio"._push_jobs(q, pushes);
begin
  q := done.q;
  reply := to_json(done.results);
  -- Only the jobs that are still there get their bodies, so a rejected push writes nothing.
  insert into "mtaio".job_body (number, payload, attributes)
    select (n).body, (request->>'payload')::bytea, (request->>'attributes')::bytea
    from (select unnest(pushes) as n, jsonb_array_elements(jobs) as request) pushed
    where (select (n).body in (body, (successor).body) from "mtaio".job where queue = q.queue and id = (n).id);
end $$;


--
-- Name: _push_jobs(mtaio.queue_state, mtaio.new_job[]); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._push_jobs(INOUT q mtaio.queue_state, pushes mtaio.new_job[], OUT results json[]) RETURNS record
    LANGUAGE plpgsql
    AS $$
declare
  entry record;
  n "mtaio".new_job;
  holder "mtaio".job;
  reached json;
  rejected_caller int;
  -- Jobs are collected for as long as nothing depends on them.
  accepted "mtaio".new_job[] := '{}';
  accepted_groups bytea[] := '{}';
  has_group_limit boolean := q.max_jobs_per_group is not null;
  has_replaced boolean := false;
begin
  results := '{}';
  for entry in
    select n_, row_number() over (partition by (n_).id order by i) > 1 as is_repeated,
      (select job from "mtaio".job where queue = q.queue and id = (n_).id) as holder
    from (select unnest(pushes) as n_, generate_subscripts(pushes, 1) as i) numbered
    order by i
  loop
    n := entry.n_;
    holder := entry.holder;
    if n.caller = rejected_caller then
      results := array_append(results, null);
      continue;
    end if;
    if entry.is_repeated or (holder.id is not null and (n.replaces or has_replaced)) then
      q := "mtaio"._insert_jobs(q, accepted);
      accepted := '{}';
      accepted_groups := '{}';
      holder := "mtaio"._job(q, n.id);
    end if;

    if not n.replaces and "mtaio"._is_known(holder, q.now) then
      results := results || json_build_object('is_new', false, 'state', "mtaio"._shown_state(holder));
      if n.inbox_number is not null then
        delete from "mtaio".job_body where number = n.body;
      end if;
      continue;
    elsif holder.state < 'dead' then
      q := "mtaio"._replace(q, holder, n);
      has_replaced := true;
      results := results || json_build_object('is_new', true, 'state', "mtaio"._shown_state("mtaio"._job(q, n.id)));
      continue;
    end if;

    if n.inbox_number is null then
      reached := "mtaio"._reached_limit(
        q, q.waiting + q.delayed + q.running + q.backlog + cardinality(accepted), n.group_name,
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
      q := "mtaio"._cancel_jobs(q, array[holder]);
    end if;
    accepted := accepted || n;
  end loop;
  q := "mtaio"._insert_jobs(q, accepted);
end $$;


--
-- Name: _push_sql(text, jsonb, text, text, text, text, timestamp with time zone, interval); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._push_sql(queue text, payload jsonb, INOUT id text, key text, group_name text, priority text, run_at timestamp with time zone, remember interval, OUT reached json) RETURNS record
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
declare
  max_size constant int := 16 * 1024 * 1024;
  century constant interval := '100 years';
  bytes constant bytea := convert_to(payload::text, 'UTF8');
  queue_name bytea;
  n "mtaio".new_job;
begin
  n.priority := array_position(array['low', 'normal', 'high'], priority);
  if queue is null or payload is null then
    raise 'the queue and the payload must not be null' using errcode = 'null_value_not_allowed';
  elsif n.priority is null then
    raise 'invalid `priority`: %, expected low, normal or high', priority using errcode = 'invalid_parameter_value';
  elsif length(bytes) > max_size then
    raise 'the job has % bytes, expected % or less', length(bytes), max_size using errcode = 'invalid_parameter_value';
  elsif remember < '0' or remember > century then
    raise 'invalid `remember`: %, expected 0 to 100 years', remember using errcode = 'invalid_parameter_value';
  end if;
  -- These are the defaults of a push from Rust.
  remember := coalesce(remember, case when id is null then interval '10 minutes' else interval '1 day' end);
  id := coalesce(id, gen_random_uuid()::text);

  n.id := "mtaio"._checked_name('id', id);
  n.key := "mtaio"._checked_name('key', key);
  n.group_name := coalesce("mtaio"._checked_name('group_name', group_name), '');
  n.body := nextval('"mtaio".job_body_number');
  n.size := length(bytes);
  n.remember := date_part('epoch', remember) * 1e6;
  n.replaces := false;
  n.pushed_at := "mtaio".now_micros();
  n.due_at := date_part('epoch', least(greatest(run_at, 'epoch'), now() + century)) * 1e6;
  queue_name := "mtaio"._checked_name('queue', queue);
  -- This is not an error, since a push may precede the first start of the workers.
  if not exists(select from "mtaio".queue known where known.name = queue_name) then
    raise warning 'no program has used the queue % yet, so its jobs may never run', to_json(queue)
      using hint = 'Check the name of the queue.';
  end if;
  reached := "mtaio"._append(queue_name, '{}', n, bytes, '');
end $$;


--
-- Name: _put_groups(mtaio.queue_state, mtaio.job_group[], mtaio.job_group[]); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._put_groups(INOUT q mtaio.queue_state, olds mtaio.job_group[], news mtaio.job_group[]) RETURNS mtaio.queue_state
    LANGUAGE plpgsql
    AS $$
declare
  -- An empty group stays for a moment. Otherwise, each lookup of a group that is often empty would walk its deleted rows.
  grace constant bigint := 1000000;
  never constant bigint := 9223372036854775807;
  was "mtaio".job_group;
  g "mtaio".job_group;
  has_jobs boolean;
  settled "mtaio".job_group[] := '{}';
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
      g.timer := greatest(q.now + grace, g.not_before + q.rate_window);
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

  delete from "mtaio".job_group where ctid = any(array(
    select (select ctid from "mtaio".job_group where queue = q.queue and name = stale.name and version = stale.version)
    from unnest(olds) stale where stale.version > 0));
  insert into "mtaio".job_group select * from unnest(settled);
end $$;


--
-- Name: _put_jobs(mtaio.queue_state, mtaio.job[]); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._put_jobs(INOUT q mtaio.queue_state, jobs mtaio.job[]) RETURNS mtaio.queue_state
    LANGUAGE plpgsql
    AS $$
declare
  previous "mtaio".job[];
  change record;
  p int;
  g "mtaio".job_group;
  olds "mtaio".job_group[] := '{}';
  news "mtaio".job_group[] := '{}';
begin
  if cardinality(jobs) = 0 then
    return;
  end if;
  with deleted as (
    delete from "mtaio".job where ctid = any(array(
      select (select ctid from "mtaio".job where queue = q.queue and id = changed.id) from unnest(jobs) changed))
    returning job
  )
  select array_agg(job) into previous from deleted;
  insert into "mtaio".job select * from unnest(jobs);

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
      g := "mtaio"._group(q.queue, change.group_name);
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
  q := "mtaio"._put_groups(q, olds, news);
end $$;


--
-- Name: _queue_state(integer); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._queue_state(queue_id integer) RETURNS mtaio.queue_state
    LANGUAGE plpgsql
    AS $$
declare
  q "mtaio".queue_state;
begin
  select * into q from "mtaio".queue_state where queue = queue_id order by version desc limit 1;
  return q;
end $$;


--
-- Name: _reached_limit(mtaio.queue_state, bigint, bytea, bigint); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._reached_limit(q mtaio.queue_state, jobs bigint, group_name bytea, more_in_group bigint) RETURNS json
    LANGUAGE plpgsql
    AS $$
declare
  max_dead bigint := q.max_dead;
  g "mtaio".job_group;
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
  g := "mtaio"._group(q.queue, group_name);
  in_group := g.waiting + g.delayed + g.running + more_in_group;
  if in_group >= q.max_jobs_per_group then
    return json_build_object('what', 'jobs in the group', 'found', in_group, 'limit', q.max_jobs_per_group);
  elsif g.dead >= q.max_dead_per_group then
    return json_build_object('what', 'dead jobs in the group', 'found', g.dead, 'limit', q.max_dead_per_group);
  end if;
  return null;
end $$;


--
-- Name: _readable(bytea); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._readable(bytes bytea) RETURNS text
    LANGUAGE plpgsql STABLE STRICT
    AS $$
begin
  return convert_from(bytes, 'UTF8');
exception when character_not_in_repertoire or untranslatable_character then
  return '\x' || encode(bytes, 'hex');
end $$;


--
-- Name: _ready_since(mtaio.job_group, integer); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._ready_since(g mtaio.job_group, p integer) RETURNS bigint
    LANGUAGE plpgsql
    AS $$
begin
  return (
    select since from "mtaio".job
    where queue = g.queue and state = 'waiting' and group_name = g.name and priority = p and turn >= g.first_ready[p]
    order by turn limit 1);
end $$;


--
-- Name: _record(mtaio.queue_state, mtaio.job, boolean); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._record(q mtaio.queue_state, j mtaio.job, is_full boolean) RETURNS json
    LANGUAGE plpgsql
    AS $$
declare
  state constant "mtaio".job_state := "mtaio"._shown_state(j);
  content "mtaio".job_body;
begin
  if is_full and state <= 'dead' then
    select * into content from "mtaio".job_body where number = j.body;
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
    'running_for', case when state = 'running' then q.now - j.since end,
    'dead_number', case when state = 'dead' then j.at end,
    'progress', j.progress,
    'error', j.error,
    'is_cancelling', state = 'running' and j.is_cancelling,
    'has_successor', (j.successor).id is not null,
    'is_result_evicted', j.is_result_evicted,
    'payload', content.payload,
    'attributes', content.attributes,
    'steps', case when content.number is not null and j.has_steps then "mtaio"._steps(j.body) end,
    'result', case when is_full then j.result end);
end $$;


--
-- Name: _replace(mtaio.queue_state, mtaio.job, mtaio.new_job); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._replace(INOUT q mtaio.queue_state, j mtaio.job, n mtaio.new_job) RETURNS mtaio.queue_state
    LANGUAGE plpgsql
    AS $$
declare
  has_started boolean := j.state = 'running' or j.attempts > 0 or j.has_steps or (j.successor).id is not null;
  inherited bigint := case when has_started then (j.successor).pushed_at else j.pushed_at end;
begin
  if inherited is not null then
    n.pushed_at := inherited;
    n.due_at := least(n.due_at, inherited + n.max_postponement);
  end if;
  if has_started then
    delete from "mtaio".job_body where number = (j.successor).body;
    update "mtaio".job set successor = n where queue = q.queue and id = j.id;
  elsif j.state = 'waiting' and n.due_at <= q.now
    and (j.key, j.group_name, j.priority) is not distinct from (n.key, n.group_name, n.priority)
  then
    delete from "mtaio".job_body where number = j.body;
    update "mtaio".job set body = n.body, size = n.size, remember = n.remember, error = null, progress = null
      where queue = q.queue and id = j.id;
  else
    q := "mtaio"._cancel_jobs(q, array[j]);
    q := "mtaio"._insert_jobs(q, array[n]);
  end if;
end $$;


--
-- Name: _retry(mtaio.queue_state, bytea[], boolean); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._retry(INOUT q mtaio.queue_state, ids bytea[], starts_over boolean, OUT reply json) RETURNS record
    LANGUAGE plpgsql
    AS $$
declare
  j "mtaio".job;
  jobs "mtaio".job[] := '{}';
begin
  foreach j in array "mtaio"._live_jobs(q, ids) loop
    continue when j.state <> 'dead';
    j.attempts := 0;
    j.place := null;
    if starts_over then
      delete from "mtaio".job_step where body = j.body;
      j.has_steps := false;
      j.progress := null;
    end if;
    jobs := jobs || j;
  end loop;
  q := "mtaio"._enqueue(q, jobs);
  reply := to_json(cardinality(jobs));
end $$;


--
-- Name: _run_call(bigint, jsonb); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._run_call(client_version bigint, request jsonb) RETURNS bytea
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET lock_timeout TO '3s'
    SET bytea_output TO 'hex'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_sort TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET enable_material TO 'off'
    SET enable_memoize TO 'off'
    SET jit TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    AS $$
declare
  ids constant bytea[] := array(select value::bytea from jsonb_array_elements_text(request->'ids'));
  locked "mtaio".queue;
  stored "mtaio".queue_state;
  q "mtaio".queue_state;
  done record;
  summarized record;
  jobs bigint;
begin
  perform "mtaio".require_version(client_version);
  -- Even a call that only reads may have to write, and a standby's reply would be stale.
  if current_setting('transaction_read_only')::boolean then
    raise 'the server is a standby, or is read-only' using errcode = 'read_only_sql_transaction';
  end if;
  locked := "mtaio"._lock_queue((request->>'queue')::bytea);
  stored := "mtaio"._queue_state(locked.id);
  q := jsonb_populate_record(stored, request->'settings');
  q.now := "mtaio".now_micros();

  q := "mtaio"._drain_inbox(q, ids);
  q := "mtaio"._advance(q);
  done := "mtaio"._dispatch(q, request, ids);
  q := "mtaio"._forget(done.q);
  q := "mtaio"._tighten_bounds(q);
  summarized := "mtaio"._summarize(q);
  q := summarized.q;

  -- A call that changes nothing writes nothing.
  q.now := null;
  if q is distinct from stored then
    q.version := q.version + 1;
    delete from "mtaio".queue_state where queue = q.queue and version = stored.version;
    insert into "mtaio".queue_state select (q).*;
  end if;
  jobs := q.waiting + q.delayed + q.running + q.backlog;
  if pg_sequence_last_value(locked.gauge) is distinct from jobs then
    perform setval(locked.gauge, jobs);
  end if;
  return convert_to(json_build_object('value', done.reply, 'summary', summarized.summary)::text, 'UTF8');
end $$;


--
-- Name: _shown_state(mtaio.job); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._shown_state(j mtaio.job) RETURNS mtaio.job_state
    LANGUAGE sql IMMUTABLE
    AS $$
  select case when j.is_removed and (j.successor).id is null then 'cancelled' else j.state end
$$;


--
-- Name: _start_attempts(mtaio.queue_state, mtaio.job[]); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._start_attempts(INOUT q mtaio.queue_state, jobs mtaio.job[]) RETURNS mtaio.queue_state
    LANGUAGE plpgsql
    AS $$
begin
  q := "mtaio"._put_jobs(q, jobs);
  q.first_lease := least(q.first_lease, q.now + q.lease);
  insert into "mtaio".job_attempt (queue, fence, id) select queue, fence, id from unnest(jobs);
end $$;


--
-- Name: _steps(bigint); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._steps(body_number bigint) RETURNS json
    LANGUAGE plpgsql
    AS $$
begin
  return (select json_agg(step) from (select name, value from "mtaio".job_step where body = body_number) step);
end $$;


--
-- Name: _summarize(mtaio.queue_state); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._summarize(INOUT q mtaio.queue_state, OUT summary json) RETURNS record
    LANGUAGE plpgsql
    AS $$
declare
  g "mtaio".job_group;
  ready_since bigint;
  next_timer constant bigint := least(q.first_due, q.first_lease, q.first_unblock);
begin
  for p in 1 .. 3 loop
    continue when q.eligible[p] = 0;
    g := ("mtaio"._next_groups(q, p, 1))[1];
    continue when g.name is null;
    ready_since := least(ready_since, "mtaio"._ready_since(g, p));
    if g.running = 0 then
      q.first_idle_turn[p] := g.turns[p];
    end if;
  end loop;
  summary := json_build_object(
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
    'has_backlog', q.backlog > 0 or (least(next_timer, q.first_forget, q.first_group_expiry) < q.now) is true,
    'next_due', case
      when ready_since is not null and not q.is_paused and (q.running >= q.max_running) is not true then 0
      when next_timer is not null then greatest(next_timer - q.now, 1000)
    end);
end $$;


--
-- Name: _take(mtaio.queue_state, bigint); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._take(INOUT q mtaio.queue_state, wanted bigint, OUT reply json) RETURNS record
    LANGUAGE plpgsql
    AS $$
declare
  -- A reply must arrive long before the client's timeout.
  bytes_left bigint := 16 * 1024 * 1024;
  groups "mtaio".job_group[];
  candidates int;
  chosen int;
  chosen_groups "mtaio".job_group[];
  j "mtaio".job;
  batch "mtaio".job[];
  taken "mtaio".job[] := '{}';
  were_interrupted boolean[] := '{}';
begin
  wanted := case when q.is_paused then 0 else least(wanted, q.max_running - q.running) end;
  while wanted > 0 and bytes_left > 0 loop
    candidates := 0;
    for p in reverse 3 .. 1 loop
      continue when q.eligible[p] = 0;
      groups := "mtaio"._next_groups(q, p, case when candidates = 0 then wanted else 1 end);
      continue when cardinality(groups) = 0;
      continue when candidates > 0 and q.now - "mtaio"._ready_since(groups[1], p) < q.max_priority_wait;
      if candidates = 0 or q.served[p] < q.served[chosen] then
        chosen := p;
        chosen_groups := groups;
      end if;
      candidates := candidates + 1;
    end loop;
    exit when candidates = 0;

    -- Priorities that compete take turns job by job.
    batch := '{}';
    foreach j in array "mtaio"._next_jobs(q, chosen_groups, chosen, case when candidates = 1 then wanted else 1 end) loop
      were_interrupted := were_interrupted || (j.fence is not null);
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
      bytes_left := bytes_left - j.size;
      exit when bytes_left <= 0;
    end loop;
    if cardinality(batch) = 0 then
      raise 'a group of the queue lacks the ready jobs that it counts' using errcode = 'data_corrupted';
    end if;
    q.served[chosen] := q.fence;
    q := "mtaio"._start_attempts(q, batch);
    taken := taken || batch;
    wanted := wanted - cardinality(batch);
  end loop;

  select coalesce(json_agg(started), '[]') into reply from (
    select id, fence, attempts, key, group_name, priority, pushed_at, q.now - pushed_at as age, error,
      were_interrupted[ordinality] as was_interrupted, content.payload, content.attributes,
      case when has_steps then "mtaio"._steps(body) end as steps
    from unnest(taken) with ordinality,
      lateral (select payload, attributes from "mtaio".job_body where job_body.number = body limit 1) content
    order by ordinality
  ) started;
end $$;


--
-- Name: _tighten_bounds(mtaio.queue_state); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._tighten_bounds(INOUT q mtaio.queue_state) RETURNS mtaio.queue_state
    LANGUAGE plpgsql
    AS $$
begin
  q.first_due := case when q.delayed > 0 then "mtaio"._first_at(q, 'delayed', q.first_due) end;
  if q.running = 0 then
    q.first_lease := null;
    q.first_active_group := null;
  else
    q.first_lease := "mtaio"._first_at(q, 'running', q.first_lease);
    q.first_active_group := (
      select version from "mtaio".job_group
      where queue = q.queue and running > 0 and version >= q.first_active_group order by version limit 1);
  end if;
  if q.first_unblock is not null then
    q.first_unblock := (
      select case when not is_paused then timer end from "mtaio".job_group
      where queue = q.queue and is_blocked and timer >= q.first_unblock order by timer limit 1);
  end if;
end $$;


--
-- Name: _update(mtaio.queue_state, jsonb); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio._update(INOUT q mtaio.queue_state, updates jsonb, OUT reply json) RETURNS record
    LANGUAGE plpgsql
    AS $$
declare
  u record;
  step record;
  j "mtaio".job;
  holds text[] := '{}';
begin
  for u in
    select * from jsonb_to_recordset(updates) as (id bytea, fence bigint, renews boolean, progress int, steps jsonb)
  loop
    j := "mtaio"._job(q, u.id);
    if j.fence is distinct from u.fence or j.is_removed or (j.pending).kind is not null
      -- The lease has expired, and another job has the slot.
      or j.state = 'waiting'
        and (q.running >= q.max_running or ("mtaio"._group(q.queue, j.group_name)).running >= q.max_running_per_group)
    then
      holds := holds || 'lost'::text;
      continue;
    end if;
    holds := holds || case when j.is_cancelling then 'cancelled' else 'held' end;
    continue when not u.renews;

    j.at := q.now + q.lease;
    j.progress := coalesce(u.progress, j.progress);
    for step in select * from jsonb_to_recordset(u.steps) as (name bytea, value bytea) loop
      j.size := j.size + length(step.value)
        - coalesce((select length(value) from "mtaio".job_step where body = j.body and name = step.name), 0);
      insert into "mtaio".job_step values (j.body, step.name, step.value)
        on conflict (body, name) do update set value = excluded.value;
      j.has_steps := true;
      j.attempts := 1;
    end loop;
    if j.state = 'waiting' then
      j.state := 'running';
      j.turn := null;
      q := "mtaio"._start_attempts(q, array[j]);
    else
      update "mtaio".job
        set at = j.at, progress = j.progress, size = j.size, has_steps = j.has_steps, attempts = j.attempts
        where queue = q.queue and id = j.id;
      q.first_lease := least(q.first_lease, j.at);
    end if;
  end loop;
  reply := to_json(holds);
end $$;


--
-- Name: cache_admit(bigint, bigint); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio.cache_admit(client bigint, number bigint) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
begin
  perform pg_advisory_xact_lock_shared(client);
  return not exists (select from "mtaio".cache_client where id = client and revoked >= number);
end $$;


--
-- Name: cache_begin(bigint, bigint, bigint, bigint); Type: PROCEDURE; Schema: mtaio; Owner: -
--

CREATE PROCEDURE mtaio.cache_begin(IN version bigint, IN timeout_ms bigint, IN client bigint, IN abandoned bigint)
    LANGUAGE plpgsql
    AS $$
declare
  day constant bigint := 86400000000;
  now_ bigint;
begin
  call "mtaio".node_begin(version, timeout_ms);
  if abandoned = 0 or exists (select from "mtaio".cache_client where id = client and revoked >= abandoned) then
    return;
  end if;
  perform pg_advisory_xact_lock(client);
  now_ := "mtaio".now_micros();
  insert into "mtaio".cache_client as old values (client, abandoned, now_ + day)
    on conflict (id) do update set revoked = greatest(old.revoked, abandoned), delete_at = excluded.delete_at;
  delete from "mtaio".cache_client where id = any (array(
    select id from "mtaio".cache_client where delete_at < now_ order by delete_at limit 16 for update skip locked));
  call "mtaio".node_begin(version, timeout_ms);
end $$;


--
-- Name: cache_clear(bigint, bigint, bigint, bigint, bigint, bytea, bytea, bytea); Type: PROCEDURE; Schema: mtaio; Owner: -
--

CREATE PROCEDURE mtaio.cache_clear(IN version bigint, IN timeout_ms bigint, IN client bigint, IN abandoned bigint, IN number bigint, IN prefix bytea, IN after bytea, INOUT reply bytea DEFAULT NULL::bytea)
    LANGUAGE plpgsql
    AS $$
declare
  visited bytea[];
begin
  call "mtaio".cache_begin(version, timeout_ms, client, abandoned);
  if "mtaio".cache_admit(client, number) then
    visited := array(select key_hash from "mtaio".cache where key_hash > after order by key_hash limit 1000);
    delete from "mtaio".cache where key_hash = any (visited) and substring(key for length(prefix)) = prefix;
    reply := coalesce(visited[cardinality(visited)], '');
  end if;
  commit;
end $$;


--
-- Name: cache_get(bigint, bigint, bigint, bigint, bytea, bytea); Type: PROCEDURE; Schema: mtaio; Owner: -
--

CREATE PROCEDURE mtaio.cache_get(IN version bigint, IN timeout_ms bigint, IN client bigint, IN abandoned bigint, IN key_ bytea, INOUT reply bytea DEFAULT NULL::bytea)
    LANGUAGE plpgsql
    AS $$
begin
  call "mtaio".cache_begin(version, timeout_ms, client, abandoned);
  select value into reply from "mtaio".cache where key_hash = sha256(key_) and expires_at > "mtaio".now_micros();
end $$;


--
-- Name: cache_write(bigint, bigint, bigint, bigint, bigint, bytea, bytea, bytea, bytea, bigint, bytea); Type: PROCEDURE; Schema: mtaio; Owner: -
--

CREATE PROCEDURE mtaio.cache_write(IN version bigint, IN timeout_ms bigint, IN client bigint, IN abandoned bigint, IN number bigint, IN action bytea, IN key_ bytea, IN expected bytea, IN value_ bytea, IN ttl bigint, INOUT reply bytea DEFAULT NULL::bytea)
    LANGUAGE plpgsql
    AS $$
declare
  never constant bigint := 9223372036854775807;
  hash bytea := sha256(key_);
  now_ bigint;
  ends_at bigint;
  is_done bool;
begin
  call "mtaio".cache_begin(version, timeout_ms, client, abandoned);
  if not "mtaio".cache_admit(client, number) then
    commit;
    return;
  end if;
  now_ := "mtaio".now_micros();
  ends_at := coalesce(now_ + ttl, never);

  if action = 'remove' then
    delete from "mtaio".cache where key_hash = hash and expires_at > now_;
  elsif expected is not null then
    update "mtaio".cache set value = value_, expires_at = ends_at
      where key_hash = hash and expires_at > now_ and value = expected;
  else
    insert into "mtaio".cache as old values (hash, key_, value_, ends_at)
      on conflict (key_hash) do update set value = excluded.value, expires_at = excluded.expires_at
      where action = 'insert' or old.expires_at <= now_;
  end if;
  is_done := found;
  if is_done and ttl = 0 then
    delete from "mtaio".cache where key_hash = hash;
  end if;
  reply := boolsend(is_done);

  delete from "mtaio".cache where key_hash = any (array(
    select key_hash from "mtaio".cache where expires_at <= now_
    order by expires_at limit "mtaio".node_cleanup_size(number) for update skip locked));
  commit;
end $$;


--
-- Name: call(bigint, bytea, bytea); Type: PROCEDURE; Schema: mtaio; Owner: -
--

CREATE PROCEDURE mtaio.call(IN client_version bigint, IN request bytea, INOUT reply bytea)
    LANGUAGE plpgsql
    AS $$
declare
  parsed constant jsonb := convert_from(request, 'UTF8');
  must_flush boolean;
begin
  -- Statements have to see what the previous holder of the lock has committed.
  if current_setting('transaction_isolation') <> 'read committed' then
    commit;
    set transaction isolation level read committed;
  end if;
  -- The first commit doesn't wait for the disk, so it frees the lock early. The second waits, and covers the first.
  perform set_config('synchronous_commit', 'off', true);
  reply := "mtaio"._run_call(client_version, parsed);
  -- A retried call may find its work done by a commit that is not durable yet.
  must_flush := pg_current_xact_id_if_assigned() is not null or (parsed->'is_write')::boolean;
  commit;
  if must_flush then
    if current_setting('synchronous_commit') = 'off' then
      perform set_config('synchronous_commit', 'on', true);
    end if;
    perform "mtaio"._flush();
    commit;
  end if;
end $$;


--
-- Name: finish_in(bigint, bytea, bytea, bigint, bytea); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio.finish_in(client_version bigint, queue_name bytea, job_id bytea, job_fence bigint, job_result bytea) RETURNS bytea
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    AS $$
declare
  attempt tid;
begin
  perform "mtaio".require_version(client_version);
  select ctid into attempt from "mtaio".job_attempt
    where queue = (select id from "mtaio".queue where name = queue_name) and fence = job_fence and id = job_id
      and status = 'open'
    for update skip locked;
  if not found then
    raise 'the attempt no longer holds its job' using errcode = 'MT003';
  end if;
  update "mtaio".job_attempt set status = 'finished', result = job_result where ctid = attempt;
  return null;
end $$;


--
-- Name: lease_hold(bigint, bigint, bigint, bytea, bytea, bytea, bigint, bigint, bigint, bigint, bytea); Type: PROCEDURE; Schema: mtaio; Owner: -
--

CREATE PROCEDURE mtaio.lease_hold(IN version bigint, IN timeout_ms bigint, IN number bigint, IN action bytea, IN key_ bytea, IN holder_ bytea, IN fence_ bigint, IN ttl_ bigint, IN queue_for bigint, IN retention bigint, INOUT reply bytea DEFAULT NULL::bytea)
    LANGUAGE plpgsql
    AS $$
declare
  max_waiters constant int := 32;
  max_queue_for constant bigint := 10000000;
  caller text := encode(holder_, 'escape');
  stored "mtaio".lease;
  it "mtaio".lease;
  now_ bigint;
  joined_at bigint;
  others int;
  ahead int;
  is_granted bool := false;
begin
  call "mtaio".node_begin(version, timeout_ms);
  -- A row lock wouldn't cover a key that has no row yet.
  perform pg_advisory_xact_lock(hashtextextended(encode(key_, 'hex'), '"mtaio".lease'::regclass::oid::bigint));
  now_ := "mtaio".now_micros();
  select * into stored from "mtaio".lease where key = key_;
  if not found then
    stored := row(key_, 0, '', 0, 0, '{}', 0);
  end if;
  it := stored;

  -- Take the caller out of the queue, and drop the waiters that are gone. An expiry far ahead means that the clock went
  -- back.
  joined_at := coalesce((it.waiters -> caller ->> 0)::bigint, now_);
  select coalesce(jsonb_object_agg(name, times), '{}'), count(*), count(*) filter (where (times ->> 0)::bigint < joined_at)
    into it.waiters, others, ahead
    from jsonb_each(stored.waiters) as waiter(name, times)
    where name <> caller and (times ->> 1)::bigint between now_ and now_ + max_queue_for;
  -- If the clock went back, a crashed holder must not keep the lease until it has caught up.
  it.ends_at := least(it.ends_at, now_ + it.ttl);

  case action
  when 'acquire' then
    if it.holder = caller and it.ends_at > now_ then
      -- The reply to the first call was lost.
      is_granted := true;
    elsif it.ends_at <= now_ and (queue_for = 0 or ahead = 0) then
      -- The time keeps tokens growing even if the row was deleted, or lost in a failover.
      it.fence := greatest(it.fence + 1, now_);
      is_granted := true;
    elsif queue_for > 0 and others < max_waiters then
      it.waiters := it.waiters || jsonb_build_object(caller, array[joined_at, now_ + queue_for]);
    end if;
  when 'renew' then
    is_granted := it.holder = caller and it.fence = fence_;
  when 'release', 'withdraw' then
    if it.holder = caller and (action = 'withdraw' or it.fence = fence_) then
      it.ends_at := least(it.ends_at, now_);
    end if;
  end case;

  if is_granted then
    it.holder := caller;
    it.ends_at := now_ + ttl_;
    it.ttl := ttl_;
  end if;
  if it is distinct from stored then
    -- The row stays until the clock has passed its token.
    insert into "mtaio".lease
      values (it.key, it.fence, it.holder, it.ends_at, it.ttl, it.waiters, greatest(it.ends_at, it.fence) + retention)
      on conflict (key) do update set
        fence = excluded.fence, holder = excluded.holder, ends_at = excluded.ends_at, ttl = excluded.ttl,
        waiters = excluded.waiters, delete_at = excluded.delete_at;
  end if;
  reply := int8send(case when is_granted then it.fence else least(now_ - it.ends_at, 0) end);

  delete from "mtaio".lease where key = any (array(
    select key from "mtaio".lease where delete_at < now_
    order by delete_at limit "mtaio".node_cleanup_size(number) for update skip locked));
  commit;
end $$;


--
-- Name: node_begin(bigint, bigint); Type: PROCEDURE; Schema: mtaio; Owner: -
--

CREATE PROCEDURE mtaio.node_begin(IN version bigint, IN timeout_ms bigint)
    LANGUAGE plpgsql
    AS $$
begin
  commit;
  set transaction isolation level read committed;
  perform "mtaio".require_version(version);
  -- Don't keep waiting for a lock after the client has given up.
  perform set_config('lock_timeout', timeout_ms::text, true);
  -- A lease or claim that was confirmed must survive a crash.
  if current_setting('synchronous_commit') = 'off' then
    perform set_config('synchronous_commit', 'on', true);
  end if;
  -- Plans are cached, maybe while the tables are still tiny.
  perform set_config('enable_seqscan', 'off', true), set_config('enable_bitmapscan', 'off', true);
end $$;


--
-- Name: node_cleanup_size(bigint); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio.node_cleanup_size(number bigint) RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$
  select case when number % 16 = 1 then 64 else 0 end
$$;


--
-- Name: now_micros(); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio.now_micros() RETURNS bigint
    LANGUAGE sql
    AS $$
  select (date_part('epoch', clock_timestamp()) * 1e6)::bigint
$$;


--
-- Name: poll(bigint, bytea); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio.poll(client_version bigint, queues bytea) RETURNS bytea
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_sort TO 'off'
    SET jit TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    AS $$
declare
  queue_name bytea;
  q "mtaio".queue_state;
  versions bigint[] := '{}';
begin
  perform "mtaio".require_version(client_version);
  for queue_name in select value::bytea from jsonb_array_elements_text(convert_from(queues, 'UTF8')::jsonb) loop
    q := "mtaio"._queue_state((select id from "mtaio".queue where name = queue_name));
    versions := versions || case
      when not exists(select from "mtaio".job_inbox where queue = queue_name and number >= q.first_inbox)
        and not exists(select from "mtaio"._new_in_inbox(queue_name, q.inbox_snapshot::pg_snapshot))
      then q.clock
    end;
  end loop;
  return convert_to(to_json(versions)::text, 'UTF8');
end $$;


--
-- Name: push(text, jsonb, text, text, text, text, timestamp with time zone, interval); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio.push(queue text, payload jsonb, id text DEFAULT NULL::text, key text DEFAULT NULL::text, group_name text DEFAULT NULL::text, priority text DEFAULT 'normal'::text, run_at timestamp with time zone DEFAULT NULL::timestamp with time zone, remember interval DEFAULT NULL::interval) RETURNS text
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
declare
  pushed constant record := "mtaio"._push_sql(queue, payload, id, key, group_name, priority, run_at, remember);
begin
  if pushed.reached is not null then
    raise 'the queue is full: % %, expected fewer than %',
      pushed.reached->>'found', pushed.reached->>'what', pushed.reached->>'limit'
      using errcode = 'configuration_limit_exceeded';
  end if;
  return pushed.id;
end $$;


--
-- Name: FUNCTION push(queue text, payload jsonb, id text, key text, group_name text, priority text, run_at timestamp with time zone, remember interval); Type: COMMENT; Schema: mtaio; Owner: -
--

COMMENT ON FUNCTION mtaio.push(queue text, payload jsonb, id text, key text, group_name text, priority text, run_at timestamp with time zone, remember interval) IS 'Pushes a job when the transaction commits, and returns its id. Raises if the queue is full.';


--
-- Name: push_in(bigint, bytea); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio.push_in(client_version bigint, request bytea) RETURNS bytea
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
declare
  parsed constant jsonb := convert_from(request, 'UTF8');
  job constant jsonb := parsed->'job';
begin
  perform "mtaio".require_version(client_version);
  return convert_to("mtaio"._append(
    (parsed->>'queue')::bytea, parsed->'settings', "mtaio"._parse_push(job, "mtaio".now_micros()),
    (job->>'payload')::bytea, (job->>'attributes')::bytea)::text, 'UTF8');
end $$;


--
-- Name: require_version(bigint); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio.require_version(client bigint) RETURNS void
    LANGUAGE plpgsql STABLE
    AS $$
begin
  if "mtaio".schema_version() <> client then
    raise 'the schema has version %, expected %', "mtaio".schema_version(), client
      using errcode = case when "mtaio".schema_version() < client then 'MT001' else 'MT002' end;
  end if;
end $$;


--
-- Name: schema_version(); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio.schema_version() RETURNS integer
    LANGUAGE sql STABLE
    AS $$select 1$$;


--
-- Name: try_push(text, jsonb, text, text, text, text, timestamp with time zone, interval); Type: FUNCTION; Schema: mtaio; Owner: -
--

CREATE FUNCTION mtaio.try_push(queue text, payload jsonb, id text DEFAULT NULL::text, key text DEFAULT NULL::text, group_name text DEFAULT NULL::text, priority text DEFAULT 'normal'::text, run_at timestamp with time zone DEFAULT NULL::timestamp with time zone, remember interval DEFAULT NULL::interval) RETURNS text
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
declare
  pushed constant record := "mtaio"._push_sql(queue, payload, id, key, group_name, priority, run_at, remember);
begin
  return case when pushed.reached is null then pushed.id end;
end $$;


--
-- Name: FUNCTION try_push(queue text, payload jsonb, id text, key text, group_name text, priority text, run_at timestamp with time zone, remember interval); Type: COMMENT; Schema: mtaio; Owner: -
--

COMMENT ON FUNCTION mtaio.try_push(queue text, payload jsonb, id text, key text, group_name text, priority text, run_at timestamp with time zone, remember interval) IS 'Pushes a job when the transaction commits, and returns its id, or null if the queue is full.';


--
-- Name: cache; Type: TABLE; Schema: mtaio; Owner: -
--

CREATE TABLE mtaio.cache (
    key_hash bytea NOT NULL,
    key bytea NOT NULL,
    value bytea NOT NULL,
    expires_at bigint NOT NULL
);


--
-- Name: cache_client; Type: TABLE; Schema: mtaio; Owner: -
--

CREATE TABLE mtaio.cache_client (
    id bigint NOT NULL,
    revoked bigint NOT NULL,
    delete_at bigint NOT NULL
);


--
-- Name: job_attempt; Type: TABLE; Schema: mtaio; Owner: -
--

CREATE TABLE mtaio.job_attempt (
    queue integer NOT NULL,
    fence bigint NOT NULL,
    id bytea NOT NULL,
    status text DEFAULT 'open'::text NOT NULL,
    result bytea
)
WITH (fillfactor='50', vacuum_truncate=off, toast.vacuum_truncate=off);


--
-- Name: job_body; Type: TABLE; Schema: mtaio; Owner: -
--

CREATE TABLE mtaio.job_body (
    number bigint NOT NULL,
    payload bytea NOT NULL,
    attributes bytea NOT NULL,
    queue bytea,
    push mtaio.new_job
)
WITH (vacuum_truncate=off, toast.vacuum_truncate=off);


--
-- Name: job_body_number; Type: SEQUENCE; Schema: mtaio; Owner: -
--

CREATE SEQUENCE mtaio.job_body_number
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;


--
-- Name: job_flush; Type: SEQUENCE; Schema: mtaio; Owner: -
--

CREATE SEQUENCE mtaio.job_flush
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;


--
-- Name: job_inbox; Type: TABLE; Schema: mtaio; Owner: -
--

CREATE TABLE mtaio.job_inbox (
    queue bytea NOT NULL,
    number bigint,
    xid xid8,
    push mtaio.new_job
)
WITH (vacuum_truncate=off);


--
-- Name: job_inbox_number; Type: SEQUENCE; Schema: mtaio; Owner: -
--

CREATE SEQUENCE mtaio.job_inbox_number
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;


--
-- Name: job_step; Type: TABLE; Schema: mtaio; Owner: -
--

CREATE TABLE mtaio.job_step (
    body bigint NOT NULL,
    name bytea NOT NULL,
    value bytea NOT NULL
);


--
-- Name: jobs; Type: VIEW; Schema: mtaio; Owner: -
--

CREATE VIEW mtaio.jobs AS
 SELECT mtaio._readable(all_jobs.queue) AS queue,
    mtaio._readable(all_jobs.id) AS id,
    (all_jobs.state)::text AS state,
    mtaio._readable(all_jobs.key) AS key,
    mtaio._readable(NULLIF(all_jobs.group_name, '\x'::bytea)) AS group_name,
    (ARRAY['low'::text, 'normal'::text, 'high'::text])[all_jobs.priority] AS priority,
    all_jobs.attempts,
    to_timestamp((((all_jobs.pushed_at)::numeric / '1000000'::numeric))::double precision) AS pushed_at,
    to_timestamp((((all_jobs.due_at)::numeric / '1000000'::numeric))::double precision) AS run_at,
    ((all_jobs.progress)::double precision / ('1000000'::numeric)::double precision) AS progress,
    mtaio._readable(all_jobs.error) AS last_error,
    mtaio._readable(( SELECT job_body.payload
           FROM mtaio.job_body
          WHERE (job_body.number = all_jobs.body))) AS payload,
    mtaio._readable(all_jobs.result) AS result
   FROM ( SELECT queue.name AS queue,
            job.id,
            mtaio._shown_state(job.*) AS state,
            job.key,
            job.group_name,
            job.priority,
            job.attempts,
            job.pushed_at,
                CASE
                    WHEN (job.state = 'delayed'::mtaio.job_state) THEN job.at
                    ELSE NULL::bigint
                END AS due_at,
            job.progress,
            job.error,
            job.body,
            job.result
           FROM (mtaio.job
             JOIN mtaio.queue ON ((queue.id = job.queue)))
        UNION ALL
         SELECT job_inbox.queue,
            (job_inbox.push).id AS id,
            (
                CASE
                    WHEN ((job_inbox.push).due_at > (job_inbox.push).arrived_at) THEN 'delayed'::text
                    ELSE 'waiting'::text
                END)::mtaio.job_state AS job_state,
            (job_inbox.push).key AS key,
            (job_inbox.push).group_name AS group_name,
            (job_inbox.push).priority AS priority,
            0,
            (job_inbox.push).pushed_at AS pushed_at,
                CASE
                    WHEN ((job_inbox.push).due_at > (job_inbox.push).arrived_at) THEN (job_inbox.push).due_at
                    ELSE NULL::bigint
                END AS "case",
            NULL::integer,
            NULL::bytea,
            (job_inbox.push).body AS body,
            NULL::bytea
           FROM mtaio.job_inbox) all_jobs;


--
-- Name: VIEW jobs; Type: COMMENT; Schema: mtaio; Owner: -
--

COMMENT ON VIEW mtaio.jobs IS 'The jobs of all queues, as of the last call of a store.';


--
-- Name: lease; Type: TABLE; Schema: mtaio; Owner: -
--

CREATE TABLE mtaio.lease (
    key bytea NOT NULL,
    fence bigint NOT NULL,
    holder text NOT NULL,
    ends_at bigint NOT NULL,
    ttl bigint NOT NULL,
    waiters jsonb NOT NULL,
    delete_at bigint NOT NULL
);


--
-- Name: queue_gauge_1; Type: SEQUENCE; Schema: mtaio; Owner: -
--

CREATE SEQUENCE mtaio.queue_gauge_1
    START WITH 0
    INCREMENT BY 1
    MINVALUE 0
    NO MAXVALUE
    CACHE 1;


--
-- Name: queue_id_seq; Type: SEQUENCE; Schema: mtaio; Owner: -
--

ALTER TABLE mtaio.queue ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME mtaio.queue_id_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);


--
-- Data for Name: cache; Type: TABLE DATA; Schema: mtaio; Owner: -
--

COPY mtaio.cache (key_hash, key, value, expires_at) FROM stdin;
\\x923fe53966c6cd9343e11af776cd4b05be315ea4b200b02e4d5dfb0f929b73bf	\\x656e747279	\\x76616c7565	9223372036854775807
\.


--
-- Data for Name: cache_client; Type: TABLE DATA; Schema: mtaio; Owner: -
--

COPY mtaio.cache_client (id, revoked, delete_at) FROM stdin;
\.


--
-- Data for Name: job; Type: TABLE DATA; Schema: mtaio; Owner: -
--

COPY mtaio.job (queue, id, number, state, at, turn, place, since, key, group_name, priority, body, size, pushed_at, remember, attempts, fence, progress, has_steps, is_cancelling, is_removed, is_result_evicted, error, result, successor, pending) FROM stdin;
1	\\x737563636565646564	1	succeeded	3375113922781156	\N	\N	1798313922766910	\N	\\x	2	1	1	1798313922702367	1576800000000000	1	\N	\N	f	f	f	f	\N	\\x3432	\N	\N
1	\\x64656164	4	dead	13	\N	\N	1798313922781156	\N	\\x	2	2	1	1798313922757412	1576800000000000	1	\N	\N	f	f	f	f	\\x6e6f20737563682075736572	\N	\N	\N
1	\\x63616e63656c6c6564	15	cancelled	3375113922814900	\N	\N	1798313922805361	\N	\\x	2	3	1	1798313922805361	1576800000000000	0	\N	\N	f	f	f	f	\N	\N	\N	\N
1	\\x77616974696e67	21	waiting	22	22	\N	1798313922826381	\N	\\x706175736564	3	4	12	1798313922826381	1576800000000000	0	\N	\N	f	f	f	f	\N	\N	\N	\N
1	\\x64656c61796564	24	delayed	3375113922834840	\N	\N	\N	\N	\\x	2	5	1	1798313922834840	1576800000000000	0	\N	\N	f	f	f	f	\N	\N	\N	\N
1	\\x626568696e64	29	waiting	30	\N	30	1798313922847214	\\x6b	\\x	2	7	2	1798313922847214	1576800000000000	0	\N	\N	f	f	f	f	\N	\N	\N	\N
1	\\x72756e6e696e67	26	running	1798313952868912	32	27	1798313922863861	\\x6b	\\x	2	6	6	1798313922838539	1576800000000000	1	1798313922863861	\N	t	f	f	f	\N	\N	("\\\\x72756e6e696e67",,"\\\\x",2,8,1,1576800000000000,t,,1798313922877605,1798313922877605,1798313922877605,,0)	\N
\.


--
-- Data for Name: job_attempt; Type: TABLE DATA; Schema: mtaio; Owner: -
--

COPY mtaio.job_attempt (queue, fence, id, status, result) FROM stdin;
1	1798313922863861	\\x72756e6e696e67	open	\N
\.


--
-- Data for Name: job_body; Type: TABLE DATA; Schema: mtaio; Owner: -
--

COPY mtaio.job_body (number, payload, attributes, queue, push) FROM stdin;
2	\\x33	\\x	\N	\N
4	\\x31	\\x0102000705747261636537	\N	\N
5	\\x32	\\x	\N	\N
6	\\x3130	\\x	\N	\N
7	\\x3131	\\x	\N	\N
8	\\x35	\\x	\N	\N
9	\\x3132	\\x	\\x6a6f6273	("\\\\x696e626f78","\\\\x6b","\\\\x",2,9,2,1576800000000000,f,,1798313922890526,1798313922890526,1798313922890526,,)
10	\\x37	\\x	\\x6a6f6273	("\\\\x696e626f782064656c61796564",,"\\\\x",2,10,1,86400000000,f,,1798313922893818,3376237122888938,,,)
\.


--
-- Data for Name: job_group; Type: TABLE DATA; Schema: mtaio; Owner: -
--

COPY mtaio.job_group (queue, name, version, waiting, delayed, running, dead, ready, first_ready, turns, is_paused, not_before, is_blocked, timer) FROM stdin;
1	\\x706175736564	23	1	0	0	0	{0,0,1}	{0,0,22}	{NULL,NULL,NULL}	t	0	t	9223372036854775807
1	\\x	33	1	1	1	1	{0,0,0}	{0,28,0}	{NULL,NULL,NULL}	f	0	f	\N
\.


--
-- Data for Name: job_inbox; Type: TABLE DATA; Schema: mtaio; Owner: -
--

COPY mtaio.job_inbox (queue, number, xid, push) FROM stdin;
\\x6a6f6273	1	14933	("\\\\x696e626f78","\\\\x6b","\\\\x",2,9,2,1576800000000000,f,,1798313922890526,1798313922890526,1798313922897893,1,)
\\x6a6f6273	2	14933	("\\\\x696e626f782064656c61796564",,"\\\\x",2,10,1,86400000000,f,,1798313922893818,3376237122888938,1798313922898597,2,)
\.


--
-- Data for Name: job_step; Type: TABLE DATA; Schema: mtaio; Owner: -
--

COPY mtaio.job_step (body, name, value) FROM stdin;
6	\\x636861726765	\\x6a313030
\.


--
-- Data for Name: lease; Type: TABLE DATA; Schema: mtaio; Owner: -
--

COPY mtaio.lease (key, fence, holder, ends_at, ttl, waiters, delete_at) FROM stdin;
\\x6d7461696f3a6f6e63653a7265706f7274737c636c61696d6564	1798313922856395	e70bcc8ef62bc6a09f3ee6e06c4d9e91	1829936322856395	31622400000000	{}	1829936322856395
\.


--
-- Data for Name: queue; Type: TABLE DATA; Schema: mtaio; Owner: -
--

COPY mtaio.queue (id, name, gauge) FROM stdin;
1	\\x6a6f6273	mtaio.queue_gauge_1
\.


--
-- Data for Name: queue_state; Type: TABLE DATA; Schema: mtaio; Owner: -
--

COPY mtaio.queue_state (queue, version, name, now, clock, fence, is_paused, lease, max_jobs, max_dead, max_remembered, max_result_bytes, max_running, max_running_per_group, max_jobs_per_group, max_dead_per_group, rate_interval, rate_window, max_priority_wait, waiting, delayed, running, dead, remembered, result_bytes, groups, blocked_groups, eligible, idle, served, first_due, first_lease, first_forget, first_result, first_unblock, first_group_expiry, first_active_group, first_idle_turn, backlog, first_inbox, inbox_snapshot, inbox_group, inbox_priority) FROM stdin;
1	14	\\x6a6f6273	\N	33	1798313922863861	f	30000000	1000000	10000	1000	67108864	\N	\N	\N	\N	\N	\N	60000000	2	1	1	1	2	2	1	1	{0,0,0}	{0,0,0}	{0,1798313922863861,0}	3375113922834840	1798313952868912	3375113922781156	3375113922781156	\N	\N	33	{NULL,NULL,NULL}	0	0	3:3:	\\x	0
\.


--
-- Name: job_body_number; Type: SEQUENCE SET; Schema: mtaio; Owner: -
--

SELECT pg_catalog.setval('mtaio.job_body_number', 10, true);


--
-- Name: job_flush; Type: SEQUENCE SET; Schema: mtaio; Owner: -
--

SELECT pg_catalog.setval('mtaio.job_flush', 1, true);


--
-- Name: job_inbox_number; Type: SEQUENCE SET; Schema: mtaio; Owner: -
--

SELECT pg_catalog.setval('mtaio.job_inbox_number', 2, true);


--
-- Name: queue_gauge_1; Type: SEQUENCE SET; Schema: mtaio; Owner: -
--

SELECT pg_catalog.setval('mtaio.queue_gauge_1', 6, true);


--
-- Name: queue_id_seq; Type: SEQUENCE SET; Schema: mtaio; Owner: -
--

SELECT pg_catalog.setval('mtaio.queue_id_seq', 1, true);


--
-- Name: cache_client cache_client_pkey; Type: CONSTRAINT; Schema: mtaio; Owner: -
--

ALTER TABLE ONLY mtaio.cache_client
    ADD CONSTRAINT cache_client_pkey PRIMARY KEY (id);


--
-- Name: cache cache_pkey; Type: CONSTRAINT; Schema: mtaio; Owner: -
--

ALTER TABLE ONLY mtaio.cache
    ADD CONSTRAINT cache_pkey PRIMARY KEY (key_hash);


--
-- Name: job_attempt job_attempt_pkey; Type: CONSTRAINT; Schema: mtaio; Owner: -
--

ALTER TABLE ONLY mtaio.job_attempt
    ADD CONSTRAINT job_attempt_pkey PRIMARY KEY (queue, fence);


--
-- Name: job_body job_body_pkey; Type: CONSTRAINT; Schema: mtaio; Owner: -
--

ALTER TABLE ONLY mtaio.job_body
    ADD CONSTRAINT job_body_pkey PRIMARY KEY (number);


--
-- Name: job_step job_step_pkey; Type: CONSTRAINT; Schema: mtaio; Owner: -
--

ALTER TABLE ONLY mtaio.job_step
    ADD CONSTRAINT job_step_pkey PRIMARY KEY (body, name);


--
-- Name: lease lease_pkey; Type: CONSTRAINT; Schema: mtaio; Owner: -
--

ALTER TABLE ONLY mtaio.lease
    ADD CONSTRAINT lease_pkey PRIMARY KEY (key);


--
-- Name: queue queue_name_key; Type: CONSTRAINT; Schema: mtaio; Owner: -
--

ALTER TABLE ONLY mtaio.queue
    ADD CONSTRAINT queue_name_key UNIQUE (name);


--
-- Name: queue queue_pkey; Type: CONSTRAINT; Schema: mtaio; Owner: -
--

ALTER TABLE ONLY mtaio.queue
    ADD CONSTRAINT queue_pkey PRIMARY KEY (id);


--
-- Name: queue_state queue_state_pkey; Type: CONSTRAINT; Schema: mtaio; Owner: -
--

ALTER TABLE ONLY mtaio.queue_state
    ADD CONSTRAINT queue_state_pkey PRIMARY KEY (queue, version);


--
-- Name: cache_client_delete_at_idx; Type: INDEX; Schema: mtaio; Owner: -
--

CREATE INDEX cache_client_delete_at_idx ON mtaio.cache_client USING btree (delete_at);


--
-- Name: cache_expires_at_idx; Type: INDEX; Schema: mtaio; Owner: -
--

CREATE INDEX cache_expires_at_idx ON mtaio.cache USING btree (expires_at);


--
-- Name: job_by_group; Type: INDEX; Schema: mtaio; Owner: -
--

CREATE INDEX job_by_group ON mtaio.job USING btree (queue, group_name, number) WHERE ((group_name <> '\x'::bytea) AND (state <= 'dead'::mtaio.job_state));


--
-- Name: job_by_id; Type: INDEX; Schema: mtaio; Owner: -
--

CREATE UNIQUE INDEX job_by_id ON mtaio.job USING btree (queue, id) WHERE (id IS NOT NULL);


--
-- Name: job_by_key; Type: INDEX; Schema: mtaio; Owner: -
--

CREATE INDEX job_by_key ON mtaio.job USING btree (queue, key, place) WHERE (place IS NOT NULL);


--
-- Name: job_by_state; Type: INDEX; Schema: mtaio; Owner: -
--

CREATE INDEX job_by_state ON mtaio.job USING btree (queue, state, at, number) WHERE (at IS NOT NULL);


--
-- Name: job_group_active; Type: INDEX; Schema: mtaio; Owner: -
--

CREATE INDEX job_group_active ON mtaio.job_group USING btree (queue, version) WHERE (running > 0);


--
-- Name: job_group_by_name; Type: INDEX; Schema: mtaio; Owner: -
--

CREATE INDEX job_group_by_name ON mtaio.job_group USING btree (queue, name, version) WHERE (name IS NOT NULL);


--
-- Name: job_group_by_size; Type: INDEX; Schema: mtaio; Owner: -
--

CREATE INDEX job_group_by_size ON mtaio.job_group USING btree (queue, ((((waiting + delayed) + running) + dead))) WHERE ((((waiting + delayed) + running) + dead) > 0);


--
-- Name: job_group_by_timer; Type: INDEX; Schema: mtaio; Owner: -
--

CREATE INDEX job_group_by_timer ON mtaio.job_group USING btree (queue, is_blocked, timer) WHERE (timer IS NOT NULL);


--
-- Name: job_group_idle_high; Type: INDEX; Schema: mtaio; Owner: -
--

CREATE INDEX job_group_idle_high ON mtaio.job_group USING btree (queue, (turns[3])) WHERE ((running = 0) AND (turns[3] IS NOT NULL));


--
-- Name: job_group_idle_low; Type: INDEX; Schema: mtaio; Owner: -
--

CREATE INDEX job_group_idle_low ON mtaio.job_group USING btree (queue, (turns[1])) WHERE ((running = 0) AND (turns[1] IS NOT NULL));


--
-- Name: job_group_idle_normal; Type: INDEX; Schema: mtaio; Owner: -
--

CREATE INDEX job_group_idle_normal ON mtaio.job_group USING btree (queue, (turns[2])) WHERE ((running = 0) AND (turns[2] IS NOT NULL));


--
-- Name: job_inbox_by_group; Type: INDEX; Schema: mtaio; Owner: -
--

CREATE INDEX job_inbox_by_group ON mtaio.job_inbox USING btree (queue, ((push).group_name), ((push).priority), number) WHERE ((push).group_name IS NOT NULL);


--
-- Name: job_inbox_by_id; Type: INDEX; Schema: mtaio; Owner: -
--

CREATE INDEX job_inbox_by_id ON mtaio.job_inbox USING btree (queue, ((push).id), number) WHERE ((push).id IS NOT NULL);


--
-- Name: job_inbox_by_key; Type: INDEX; Schema: mtaio; Owner: -
--

CREATE INDEX job_inbox_by_key ON mtaio.job_inbox USING btree (queue, ((push).key), number) WHERE ((push).key IS NOT NULL);


--
-- Name: job_inbox_by_number; Type: INDEX; Schema: mtaio; Owner: -
--

CREATE INDEX job_inbox_by_number ON mtaio.job_inbox USING btree (queue, number) WHERE (number IS NOT NULL);


--
-- Name: job_inbox_by_xid; Type: INDEX; Schema: mtaio; Owner: -
--

CREATE INDEX job_inbox_by_xid ON mtaio.job_inbox USING btree (queue, xid) WHERE (xid IS NOT NULL);


--
-- Name: job_ready; Type: INDEX; Schema: mtaio; Owner: -
--

CREATE INDEX job_ready ON mtaio.job USING btree (queue, group_name, priority, turn) WHERE ((state = 'waiting'::mtaio.job_state) AND (turn IS NOT NULL));


--
-- Name: job_scheduled; Type: INDEX; Schema: mtaio; Owner: -
--

CREATE INDEX job_scheduled ON mtaio.job USING btree (queue, key, at) WHERE ((state = 'delayed'::mtaio.job_state) AND (place IS NULL) AND (key IS NOT NULL));


--
-- Name: job_with_result; Type: INDEX; Schema: mtaio; Owner: -
--

CREATE INDEX job_with_result ON mtaio.job USING btree (queue, at, number) WHERE (result IS NOT NULL);


--
-- Name: lease_delete_at_idx; Type: INDEX; Schema: mtaio; Owner: -
--

CREATE INDEX lease_delete_at_idx ON mtaio.lease USING btree (delete_at);


--
-- Name: job_body enter_inbox; Type: TRIGGER; Schema: mtaio; Owner: -
--

CREATE CONSTRAINT TRIGGER enter_inbox AFTER INSERT ON mtaio.job_body DEFERRABLE INITIALLY DEFERRED FOR EACH ROW WHEN ((new.queue IS NOT NULL)) EXECUTE FUNCTION mtaio._enter_inbox();


--
-- Name: FUNCTION _enter_inbox(); Type: ACL; Schema: mtaio; Owner: -
--

REVOKE ALL ON FUNCTION mtaio._enter_inbox() FROM PUBLIC;


--
-- Name: FUNCTION _flush(); Type: ACL; Schema: mtaio; Owner: -
--

REVOKE ALL ON FUNCTION mtaio._flush() FROM PUBLIC;


--
-- Name: FUNCTION _run_call(client_version bigint, request jsonb); Type: ACL; Schema: mtaio; Owner: -
--

REVOKE ALL ON FUNCTION mtaio._run_call(client_version bigint, request jsonb) FROM PUBLIC;


--
-- Name: FUNCTION finish_in(client_version bigint, queue_name bytea, job_id bytea, job_fence bigint, job_result bytea); Type: ACL; Schema: mtaio; Owner: -
--

REVOKE ALL ON FUNCTION mtaio.finish_in(client_version bigint, queue_name bytea, job_id bytea, job_fence bigint, job_result bytea) FROM PUBLIC;


--
-- Name: FUNCTION poll(client_version bigint, queues bytea); Type: ACL; Schema: mtaio; Owner: -
--

REVOKE ALL ON FUNCTION mtaio.poll(client_version bigint, queues bytea) FROM PUBLIC;


--
-- Name: FUNCTION push(queue text, payload jsonb, id text, key text, group_name text, priority text, run_at timestamp with time zone, remember interval); Type: ACL; Schema: mtaio; Owner: -
--

REVOKE ALL ON FUNCTION mtaio.push(queue text, payload jsonb, id text, key text, group_name text, priority text, run_at timestamp with time zone, remember interval) FROM PUBLIC;


--
-- Name: FUNCTION push_in(client_version bigint, request bytea); Type: ACL; Schema: mtaio; Owner: -
--

REVOKE ALL ON FUNCTION mtaio.push_in(client_version bigint, request bytea) FROM PUBLIC;


--
-- Name: FUNCTION try_push(queue text, payload jsonb, id text, key text, group_name text, priority text, run_at timestamp with time zone, remember interval); Type: ACL; Schema: mtaio; Owner: -
--

REVOKE ALL ON FUNCTION mtaio.try_push(queue text, payload jsonb, id text, key text, group_name text, priority text, run_at timestamp with time zone, remember interval) FROM PUBLIC;


--
-- PostgreSQL database dump complete
--


