-- The entry points of the job store. Requests and replies are JSON, with bytes in PostgreSQL's hex format.

-- Returns the newest state of a queue. Its fields are null if there is no such queue.
create or replace function mtaio._queue_state(queue_id int) returns mtaio.queue_state language plpgsql as $$
declare
  q mtaio.queue_state;
begin
  select * into q from mtaio.queue_state where queue = queue_id order by version desc limit 1;
  return q;
end $$;

-- Locks a queue until the end of the transaction, and creates it if it is new.
create or replace function mtaio._lock_queue(queue_name bytea) returns mtaio.queue language plpgsql as $$
declare
  locked mtaio.queue;
begin
  perform pg_advisory_xact_lock('mtaio.queue'::regclass::oid::int, hashtext(encode(queue_name, 'hex')));
  select * into locked from mtaio.queue where name = queue_name;
  if not found then
    -- After a move that left the sequences behind, the next ids may be taken.
    while locked.id is null loop
      insert into mtaio.queue (name) values (queue_name) on conflict (id) do nothing returning * into locked;
    end loop;
    insert into mtaio.queue_state (queue, name, inbox_snapshot) values (locked.id, queue_name, '3:3:');
  end if;
  return locked;
end $$;

create or replace function mtaio._dispatch(inout q mtaio.queue_state, request jsonb, ids bytea[], out reply json)
language plpgsql as $$
declare
  op constant text := request->>'op';
  compensates constant boolean := (request->'compensates')::boolean is true;
  done record;
begin
  case op
    when 'push' then
      done := mtaio._push(q, request->'jobs');
    when 'take' then
      done := mtaio._end_and_take(q, request);
    when 'update' then
      done := mtaio._update(q, request->'updates', compensates);
    when 'retry', 'restart' then
      done := mtaio._retry(q, ids, op = 'restart');
    when 'cancel', 'remove', 'remove_dead' then
      done := mtaio._cancel(q, ids, op, compensates);
    when 'cancel_if' then
      done := mtaio._cancel(q, mtaio._matching(q, ids, request), 'cancel', compensates);
    when 'remove_if' then
      done := mtaio._cancel(q, mtaio._matching(q, ids, request), 'remove', false);
    when 'run_now' then
      done := mtaio._run_now(q, ids, request->>'reason', false);
    when 'displace' then
      done := mtaio._run_now(q, ids, 'awaiting_retry', true);
    when 'pause', 'resume' then
      done := mtaio._pause(q, op = 'pause');
    when 'pause_group', 'delay_group', 'resume_group' then
      done := mtaio._control_group(q, op, (request->>'group_name')::bytea, (request->'delay')::bigint);
    else
      reply := case op
        when 'counts' then 'null'
        when 'find' then mtaio._find(q, ids, (request->'is_full')::boolean)
        when 'list' then mtaio._list(q, request)
        else mtaio._list_groups(q, request)
      end;
      return;
  end case;
  q := done.q;
  reply := done.reply;
end $$;

-- Stores the state of a queue as a new version. A call that changes nothing writes nothing.
create or replace function mtaio._store_queue(q mtaio.queue_state, stored mtaio.queue_state) returns void
language plpgsql as $$
begin
  q.now := null;
  if q is distinct from stored then
    q.version := q.version + 1;
    delete from mtaio.queue_state where queue = q.queue and version = stored.version;
    insert into mtaio.queue_state select (q).*;
  end if;
  if mtaio._read_gauge(q.queue) <> mtaio._job_count(q) then
    perform mtaio._set_gauge(q.queue, mtaio._job_count(q));
  end if;
end $$;

-- Runs a call on a locked queue. Returns null if the call has to be run again, after more of the inbox has been admitted.
create or replace function mtaio._run_locked(queue_id int, request jsonb) returns bytea language plpgsql as $$
declare
  ids bytea[] := '{}';
  -- A schedule looks up a job with a push that has no room.
  is_probe constant boolean := request->'settings'->'max_jobs' = '0';
  stored constant mtaio.queue_state := mtaio._queue_state(queue_id);
  q mtaio.queue_state := stored;
  reply bytea;
  done record;
  summarized record;
begin
  -- Reads and admin actions may come from a process that doesn't know the queue's settings.
  if request->>'op' in ('push', 'take', 'update') and not is_probe then
    q := jsonb_populate_record(q, request->'settings');
  end if;
  q.now := mtaio.now_micros();
  if request ? 'ids' then
    ids := array(select value::bytea from jsonb_array_elements_text(request->'ids'));
  end if;

  if q.backlog > 0 or (q.inbox_epoch = mtaio._epoch()) is not true
    or exists(select from mtaio.job_inbox where queue = q.name and number >= q.first_inbox)
    or exists(select from mtaio._new_in_inbox(q.name, q.inbox_snapshot::pg_snapshot))
  then
    q := mtaio._drain_inbox(q, ids);
    if q.backlog > 0 and mtaio._needs_more_of_inbox(q, ids, (request->'is_write')::boolean and not is_probe) then
      perform mtaio._store_queue(q, stored);
      return null;
    end if;
  end if;
  -- The row of the group '' has jobs throughout the plain state, so this deletes only others.
  if q.plain_ready is not null and q.first_group_expiry <= q.now then
    q := case when mtaio._may_be_plain(q) then mtaio._advance_groups(q) else q end;
  end if;
  if request->>'op' = 'take' then
    if request->'outcomes' = '[]' and q.clock = stored.clock and mtaio._is_empty_take(q, request) then
      -- This usually writes nothing, and then the call doesn't wait for the disk.
      perform mtaio._store_queue(q, stored);
      return convert_to(format('{"value":{"jobs":[],"overruled":[]},"summary":%s}', mtaio._summary(q, null)), 'UTF8');
    end if;
    reply := mtaio._take_plain(q, stored, request);
    if reply is not null then
      return reply;
    end if;
  end if;

  if q.plain_ready is null or request->>'op' not in ('push', 'counts') or not mtaio._may_be_plain(q) then
    q := mtaio._advance(q);
  end if;
  if is_probe then
    q.max_jobs := 0;
  end if;
  done := mtaio._dispatch(q, request, ids);
  q := done.q;
  if is_probe then
    q.max_jobs := stored.max_jobs;
  end if;
  q := mtaio._forget(q);
  -- Bounds that ignored the unwritten rows would lose their leases.
  if q.plain_ready is null then
    q := mtaio._tighten_bounds(q);
  end if;
  summarized := mtaio._summarize(q);
  perform mtaio._store_queue(summarized.q, stored);
  if q.clock <> stored.clock then
    perform mtaio._wake_after_call(q, stored);
  end if;
  return convert_to(json_build_object('value', done.reply, 'summary', summarized.summary)::text, 'UTF8');
end $$;

-- Locks the queue, and runs a call.
--
-- A migration can commit while this waits for the lock, and then this body goes on with the new routines. So it never
-- touches the queue itself. In version 1 it had the body of `_run_locked`, whose callees must keep their signatures.
--
-- The settings pin every plan to the index that was made for it. A plan that was cached while the tables were tiny would
-- otherwise scan them whole once they have grown.
create or replace function mtaio._run_call(client_version bigint, request jsonb) returns bytea language plpgsql
security definer set search_path = pg_catalog, pg_temp set lock_timeout = '3s' set bytea_output = hex
set enable_seqscan = off set enable_bitmapscan = off set enable_sort = off set enable_hashjoin = off
set enable_mergejoin = off set enable_material = off set enable_memoize = off
set jit = off set plan_cache_mode = force_generic_plan as $$
declare
  locked mtaio.queue;
  reply bytea;
begin
  -- Even a call that only reads may have to write, and a standby's reply would be stale.
  if current_setting('transaction_read_only')::boolean then
    raise 'the server is a standby, or is read-only' using errcode = 'read_only_sql_transaction';
  end if;
  locked := mtaio._lock_queue((request->>'queue')::bytea);
  perform mtaio.require_version(client_version);
  reply := mtaio._run_locked(locked.id, request);
  if request ? 'rearms' and reply is not null then
    -- This adds a key without parsing the reply, which may be large.
    return convert_to(format('{"silent_commits":%s,', coalesce(mtaio._rearm()::text, 'null')), 'UTF8') || substr(reply, 2);
  end if;
  return reply;
end $$;

-- Runs one call of the store. As a procedure it commits before it replies, so a client that stalls holds no lock.
create or replace procedure mtaio.call(client_version bigint, request bytea, inout reply bytea) language plpgsql as $$
declare
  parsed constant jsonb := convert_from(request, 'UTF8');
  must_flush boolean;
begin
  loop
    -- Statements have to see what the previous holder of the lock has committed.
    if current_setting('transaction_isolation') <> 'read committed' then
      commit;
      set transaction isolation level read committed;
    end if;
    -- This commit doesn't wait for the disk, so it frees the lock early. The last one waits, and covers this one.
    perform set_config('synchronous_commit', 'off', true);
    reply := mtaio._run_call(client_version, parsed);
    -- A retried call may find its work done by a commit that is not durable yet.
    must_flush := pg_current_xact_id_if_assigned() is not null or (parsed->'is_write')::boolean;
    commit;
    exit when reply is not null;
    if clock_timestamp() > statement_timestamp() + '3s' then
      raise 'earlier pushes of the same job are still being admitted' using errcode = 'lock_not_available';
    end if;
  end loop;
  if must_flush then
    if current_setting('synchronous_commit') = 'off' then
      perform set_config('synchronous_commit', 'on', true);
    end if;
    perform mtaio._flush();
  end if;
end $$;

-- Returns the version of each queue, or null if it may have pushes to admit. It waits for no lock and writes no row.
-- With a `horizon`, it also says which queues have a job to take within that time, and whether wakeups are armed.
-- Before version 4, the request was just the array of names.
create or replace function mtaio.poll(client_version bigint, queues bytea) returns bytea language plpgsql
security definer set search_path = pg_catalog, pg_temp
set enable_seqscan = off set enable_bitmapscan = off set enable_sort = off
set jit = off set plan_cache_mode = force_generic_plan as $$
declare
  request constant jsonb := convert_from(queues, 'UTF8');
  epoch constant bigint := mtaio._epoch();
  soon constant bigint := mtaio.now_micros() + (request->'horizon')::bigint;
  -- Read before the check below, which shows that these commits have ended.
  silent_commits constant bigint := mtaio._silent_commits();
  is_armed boolean := false;
  polled record;
begin
  perform mtaio.require_version(client_version);
  if request->'listens' = 'true' then
    perform mtaio._request_wakeup();
    is_armed := mtaio._is_wakeup_armed();
  end if;

  select coalesce(json_agg(state.clock), '[]') as versions, coalesce(json_agg(has_work is true), '[]') as has_work into polled
  from jsonb_array_elements_text(coalesce(request->'queues', request)) left join lateral (
    select mtaio._has_ready_jobs(q.plain_ready, q.eligible) or mtaio._next_timer(q) <= soon as has_work, case
      when q.inbox_epoch = epoch
        and (select true from mtaio.job_inbox where queue = q.name and number >= q.first_inbox limit 1) is null
        and (select true from mtaio._new_in_inbox(q.name, q.inbox_snapshot::pg_snapshot) limit 1) is null
      then q.clock
    end as clock
    from mtaio.queue_state q where q.queue = (select id from mtaio.queue where name = value::bytea)
    order by version desc limit 1) state on true;
  return convert_to(case
    when soon is null then polled.versions
    else json_build_object('versions', polled.versions, 'has_work', polled.has_work, 'is_armed', is_armed,
      'silent_commits', silent_commits)
  end::text, 'UTF8');
end $$;
