-- What runs inside users' transactions. Nothing here waits for another transaction, or reads a row that one writes.
-- Only a commit that notifies may wait, for other commits that do: see wakeups.sql.
--
-- What runs for each job assigns to `ignored` instead of using `perform`, which would start a statement.

create or replace function mtaio._transaction_began() returns bigint language sql stable as $$
  select (date_part('epoch', transaction_timestamp()) * 1e6)::bigint
$$;

-- Gives a push the next number in the inbox.
create or replace function mtaio._put_in_inbox(queue_name bytea, n mtaio.new_job) returns void language plpgsql as $$
declare
  ignored text;
begin
  -- In this order, the time is earlier than that of any push that follows the commit of a higher number.
  n.arrived_at := mtaio.now_micros();
  n.inbox_number := nextval('mtaio.job_inbox_number');
  insert into mtaio.job_inbox values (queue_name, n.inbox_number, pg_current_xact_id(), n);
  -- A transaction that has notified can't be prepared.
  if current_setting('max_prepared_transactions') = '0' then
    ignored := mtaio._wake(queue_name, null);
  end if;
end $$;

-- The trigger on `job_body`, which fires at commit. It ignores the rows of earlier transactions, which a restore inserts.
create or replace function mtaio._enter_inbox() returns trigger language plpgsql
security definer set search_path = pg_catalog, pg_temp as $$
declare
  ignored text;
begin
  -- A push that version 1 began before the migration has only its `pushed_at`.
  if (new.push).arrived_at = mtaio._transaction_began() or (new.push).pushed_at >= mtaio._transaction_began() then
    ignored := mtaio._put_in_inbox(new.queue, new.push);
  end if;
  return null;
end $$;

-- Returns the newest state of a queue, or null. It locks `queue` before `queue_state`, as migrations do.
create or replace function mtaio._state_by_name(queue_name bytea) returns mtaio.queue_state language plpgsql as $$
begin
  -- The row is one value, since setting up its 50 columns would take longer than finding it.
  return (
    select (select q from mtaio.queue_state q where q.queue = known.id order by version desc limit 1)
    from mtaio.queue known where known.name = queue_name);
end $$;

-- Appends a job, unless the queue is full. Then it returns the limit that was reached, and writes nothing.
-- `q.queue` is null if no program has used the queue yet. Callers have to set the planner's options, as `push_in` does.
create or replace function mtaio._append_to(
  queue_name bytea, q mtaio.queue_state, n mtaio.new_job, payload bytea, attributes bytea
) returns json language plpgsql as $$
declare
  measured bigint;
  reached json;
  ignored bigint;
begin
  if q.queue is not null then
    measured := mtaio._read_gauge(q.queue);
    reached := mtaio._reached_limit(q, coalesce(measured, mtaio._job_count(q)), n.group_name, 0);
    if reached is not null then
      return reached;
    elsif measured is null then
      perform mtaio._set_gauge(q.queue, mtaio._job_count(q) + 1);
    else
      ignored := nextval(mtaio._gauge(q.queue));
    end if;
  end if;

  ignored := mtaio._ensure_epoch(q.inbox_epoch);
  n.body := nextval('mtaio.job_body_number');
  n.arrived_at := mtaio._transaction_began();
  -- The insert's lock keeps the trigger from being disabled after the check.
  insert into mtaio.job_body select n.body, payload, attributes, queue_name, n
    where current_setting('session_replication_role') <> 'replica' and exists(
      select from pg_trigger where tgrelid = 'mtaio.job_body'::regclass and tgname = 'enter_inbox' and tgenabled in ('O', 'A'));
  if not found then
    -- The trigger wouldn't fire, so the job takes its position now instead of at the commit.
    insert into mtaio.job_body values (n.body, payload, attributes);
    perform mtaio._put_in_inbox(queue_name, n);
  end if;
  return null;
end $$;

-- For pushes of versions 1 to 7 that were running when the migration committed.
create or replace function mtaio._append(
  queue_name bytea, settings jsonb, n mtaio.new_job, payload bytea, attributes bytea
) returns json language plpgsql
set enable_seqscan = off set enable_bitmapscan = off set enable_sort = off
set jit = off set plan_cache_mode = force_generic_plan as $$
begin
  return mtaio._append_to(queue_name, jsonb_populate_record(mtaio._state_by_name(queue_name), settings), n, payload, attributes);
end $$;

-- `PostgresJobs::push_in` and `push_all_in`. Returns null, or the limit that was reached and how many jobs came before.
create or replace function mtaio.push_in(client_version bigint, request bytea) returns bytea language plpgsql
security definer set search_path = pg_catalog, pg_temp
set enable_seqscan = off set enable_bitmapscan = off set enable_sort = off
set jit = off set plan_cache_mode = force_generic_plan as $$
declare
  parsed constant jsonb := convert_from(request, 'UTF8');
  jobs constant jsonb := coalesce(parsed->'jobs', jsonb_build_array(parsed->'job'));
  queue_name constant bytea := parsed->>'queue';
  q mtaio.queue_state;
  job jsonb;
  reached json;
begin
  perform mtaio.require_version(client_version);
  -- The client's settings override the stored ones. The state is read once: the gauge counts this request's own jobs.
  q := jsonb_populate_record(mtaio._state_by_name(queue_name), parsed->'settings');
  for appended in 0 .. jsonb_array_length(jobs) - 1 loop
    job := jobs->appended;
    reached := mtaio._append_to(
      queue_name, q, mtaio._parse_push(job, mtaio.now_micros()), (job->>'payload')::bytea, (job->>'attributes')::bytea);
    if reached is not null then
      return convert_to((reached::jsonb || jsonb_build_object('appended', appended))::text, 'UTF8');
    end if;
  end loop;
  return null;
end $$;

-- `PostgresJobs::finish_in`. It raises if the attempt doesn't hold the job, so that the transaction can't commit.
create or replace function mtaio.finish_in(client_version bigint, queue_name bytea, job_id bytea, job_fence bigint, job_result bytea)
returns bytea language plpgsql security definer set search_path = pg_catalog, pg_temp
set enable_seqscan = off set enable_bitmapscan = off set jit = off set plan_cache_mode = force_generic_plan as $$
declare
  attempt tid;
begin
  perform mtaio.require_version(client_version);
  select ctid into attempt from mtaio.job_attempt
    where queue = (select id from mtaio.queue where name = queue_name) and fence = job_fence and id = job_id
      and status = 'open'
    for update skip locked;
  if not found then
    raise 'the attempt no longer holds its job' using errcode = 'MT003';
  end if;
  update mtaio.job_attempt set status = 'finished', result = job_result where ctid = attempt;
  return null;
end $$;

create or replace function mtaio._checked_name(field text, name text) returns bytea language plpgsql as $$
declare
  bytes constant bytea := convert_to(name, 'UTF8');
begin
  if length(bytes) not between 1 and 200 then
    raise 'invalid `%`: % bytes, expected 1 to 200 bytes', field, length(bytes) using errcode = 'invalid_parameter_value';
  end if;
  return bytes;
end $$;

-- Checks and appends a job from SQL.
create or replace function mtaio._push_sql(
  queue text, payload jsonb, inout id text, key text, group_name text, priority text, run_at timestamptz,
  remember interval, out reached json
) language plpgsql
set enable_seqscan = off set enable_bitmapscan = off set enable_sort = off
set jit = off set plan_cache_mode = force_generic_plan as $$
declare
  max_size constant int := 16 * 1024 * 1024;
  century constant interval := '100 years';
  bytes constant bytea := convert_to(payload::text, 'UTF8');
  -- The encoding's version, and the delay's tag and length: see docs/internals/formats.md.
  delay_prefix constant bytea := decode('01' || '03' || '0008', 'hex');
  attributes bytea := '';
  queue_name bytea;
  q mtaio.queue_state;
  n mtaio.new_job;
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

  n.id := mtaio._checked_name('id', id);
  n.key := mtaio._checked_name('key', key);
  n.group_name := coalesce(mtaio._checked_name('group_name', group_name), '');
  n.size := length(bytes);
  n.remember := date_part('epoch', remember) * 1e6;
  n.replaces := false;
  n.pushed_at := mtaio.now_micros();
  n.due_at := date_part('epoch', least(greatest(run_at, 'epoch'), now() + century)) * 1e6;
  -- `expire_after` counts from the end of the delay, and only workers know whether the queue has it.
  if n.due_at > n.pushed_at then
    attributes := delay_prefix || int8send((n.due_at - n.pushed_at) * 1000);
  end if;
  queue_name := mtaio._checked_name('queue', queue);
  q := mtaio._state_by_name(queue_name);
  -- This is not an error, since a push may precede the first start of the workers.
  if q.queue is null then
    raise warning 'no program has used the queue % yet, so its jobs may never run', to_json(queue)
      using hint = 'Check the name of the queue.';
  end if;
  reached := mtaio._append_to(queue_name, q, n, bytes, attributes);
end $$;

create or replace function mtaio.push(
  queue text, payload jsonb, id text default null, key text default null, group_name text default null,
  priority text default 'normal', run_at timestamptz default null, remember interval default null
) returns text language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
  pushed constant record := mtaio._push_sql(queue, payload, id, key, group_name, priority, run_at, remember);
begin
  if pushed.reached is not null then
    raise 'the queue is full: % %, expected fewer than %',
      pushed.reached->>'found', pushed.reached->>'what', pushed.reached->>'limit'
      using errcode = 'configuration_limit_exceeded';
  end if;
  return pushed.id;
end $$;
comment on function mtaio.push is
  'Pushes a job when the transaction commits, and returns its id. Raises if the queue is full. It changes lastval().';

create or replace function mtaio.try_push(
  queue text, payload jsonb, id text default null, key text default null, group_name text default null,
  priority text default 'normal', run_at timestamptz default null, remember interval default null
) returns text language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
  pushed constant record := mtaio._push_sql(queue, payload, id, key, group_name, priority, run_at, remember);
begin
  return case when pushed.reached is null then pushed.id end;
end $$;
comment on function mtaio.try_push is
  'Pushes a job when the transaction commits, and returns its id, or null if the queue is full. It changes lastval().';
