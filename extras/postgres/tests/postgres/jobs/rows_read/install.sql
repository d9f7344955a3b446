-- Calls every routine that reads a table, and records how many rows each operation reads, including deleted ones.

-- Time passes only with calls, so a slow machine has no more to clean up than a fast one.
create sequence mtaio.test_clock;
select setval('mtaio.test_clock', mtaio.now_micros());
create or replace function mtaio.now_micros() returns bigint language sql as $$ select nextval('mtaio.test_clock') $$;

create or replace function mtaio._batch_size() returns int language sql stable as $$ select current_setting('test.batch')::int $$;

create view mtaio.test_tables as
  select oid::regclass as name from pg_class
  where relkind = 'r' and relname not like 'test\_%'
    and relnamespace = (select relnamespace from pg_class where oid = 'mtaio.job'::regclass);

create materialized view mtaio.test_relations as
  select oid, relname from pg_class
  where oid in (table mtaio.test_tables union select indexrelid from pg_index, mtaio.test_tables where indrelid = name);

do $$
declare
  name regclass;
begin
  for name in table mtaio.test_tables loop
    execute format('alter table %s set (autovacuum_enabled = off)', name);
  end loop;
end $$;

-- Running totals. The session doesn't reset its counters while a statement runs, even if that commits.
create table mtaio.test_totals (step serial, operation text, relation name, rows bigint);
create view mtaio.test_reads as
  select operation, relation, max(rows) as rows from (
    select operation, relation, rows - lag(rows) over (partition by relation order by step) as rows from mtaio.test_totals) steps
  where operation is not null group by operation, relation;

create procedure mtaio.test_record(operation text) language plpgsql as $$
begin
  if current_setting('test.records', true) = 'on' then
    insert into mtaio.test_totals (operation, relation, rows)
      select operation, relname, pg_stat_get_xact_tuples_returned(oid) from mtaio.test_relations;
  end if;
  commit;
end $$;

create procedure mtaio.test_analyze(as_if_emptied boolean) language plpgsql as $$
declare
  name regclass;
begin
  for name in table mtaio.test_tables loop
    if as_if_emptied then
      execute format('delete from %s', name);
    end if;
    execute format('analyze %s', name);
    -- The rows come back, but `analyze` has overwritten their count in place.
    if as_if_emptied then rollback; else commit; end if;
  end loop;
end $$;

create procedure mtaio.test_call(queue text, operation text, request jsonb, inout value jsonb) language plpgsql as $$
declare
  settings constant jsonb := '{"lease": 60000000, "max_jobs": 1e6, "max_dead": 1e6, "max_remembered": 1e6, "max_result_bytes": 1}';
  reply bytea;
begin
  request := jsonb_build_object('queue', queue, 'is_write', true, 'settings', settings) || request;
  call mtaio.call(4, convert_to(request::text, 'UTF8'), reply);
  value := convert_from(reply, 'UTF8')::jsonb->'value';
  call mtaio.test_record(format('%s: %s', queue, operation));
end $$;

create function mtaio.test_ids(prefix text, size int) returns jsonb language sql as $$
  select jsonb_agg(prefix || ' ' || i) from generate_series(1, size) i
$$;

-- Returns a request that pushes these ids. A `*` in an option stands for the job's id.
create function mtaio.test_push(ids jsonb, options text) returns jsonb language sql as $$
  select jsonb_build_object('op', 'push', 'ids', ids, 'jobs', jsonb_agg(
    '{"group_name": "", "priority": 2, "size": 1, "remember": 1e12, "replaces": false, "delay": 0, "payload": "0",
      "attributes": "", "caller": 0}'::jsonb || jsonb_build_object('id', id) || replace(options, '*', id)::jsonb))
  from jsonb_array_elements_text(ids) id
$$;

-- Returns a request that ends the attempts of `taken` with this outcome, and takes more jobs.
create function mtaio.test_take(wanted int, taken jsonb default null, outcome jsonb default '{"kind": "succeeded"}')
returns jsonb language sql as $$
  select jsonb_build_object('op', 'take', 'limit', wanted, 'wants_overruled', true, 'outcomes',
    coalesce(jsonb_agg(jsonb_build_object('id', job->'id', 'fence', job->'fence') || outcome), '[]'))
  from jsonb_array_elements(taken->'jobs') job
$$;

-- Returns a request that renews the leases of `taken`, and stores a step for each.
create function mtaio.test_update(taken jsonb) returns jsonb language sql as $$
  select jsonb_build_object('op', 'update', 'updates', jsonb_agg(jsonb_build_object(
    'id', job->'id', 'fence', job->'fence', 'renews', true, 'is_last', false, 'steps', '[{"name": "a", "value": "b"}]'::jsonb)))
  from jsonb_array_elements(taken->'jobs') job
$$;

-- Takes jobs and lets them succeed, until none is ready.
create procedure mtaio.test_work(queue text, operation text, size int) language plpgsql as $$
declare
  taken jsonb;
begin
  loop
    call mtaio.test_call(queue, operation, mtaio.test_take(size, taken), taken);
    exit when taken->'jobs' = '[]';
  end loop;
end $$;

-- Pushes in every way, and runs the jobs. The queue `plain` stays on the shortcuts.
create procedure mtaio.test_pushes(queue text, round text, size int) language plpgsql as $$
declare
  reply jsonb;
begin
  call mtaio.test_call(queue, 'push', mtaio.test_push(mtaio.test_ids(round || ' direct', size), '{}'), reply);
  call mtaio.test_call(queue, 'push with keys', mtaio.test_push(mtaio.test_ids(round || ' first', size), '{"key": "*"}'), reply);
  perform mtaio.push(queue, '0', key => round || ' first ' || i, remember => '0') from generate_series(1, size) i;
  call mtaio.test_record(queue || ': push from SQL');
  perform mtaio.push_in(4, convert_to((
    mtaio.test_push(mtaio.test_ids(round || ' in_tx', size), '{}') || jsonb_build_object('queue', queue, 'settings', '{}'::jsonb)
  )::text, 'UTF8'));
  call mtaio.test_record(queue || ': push_in');
  perform mtaio.poll(4, convert_to(jsonb_build_array(queue)::text, 'UTF8'));
  call mtaio.test_record(queue || ': poll before admitting');
  call mtaio.test_call(queue, 'admit', '{"op": "counts"}', reply);
  call mtaio.test_work(queue, 'take', size);

  perform mtaio.poll(4, convert_to(jsonb_build_object('queues', array[queue], 'horizon', 0)::text, 'UTF8'));
  call mtaio.test_record(queue || ': idle poll');
  call mtaio.test_call(queue, 'counts', '{"op": "counts"}', reply);
end $$;

-- Leads jobs through every state and command. It leaves dead, delayed, remembered and paused jobs behind.
create procedure mtaio.test_states(round text, size int) language plpgsql as $$
declare
  ids constant jsonb := mtaio.test_ids(round || ' state', size);
  about constant jsonb := jsonb_build_object('ids', ids);
  keyed constant text := '{"key": "*", "group_name": "busy", "replaces": true}';
  taken jsonb;
  reply jsonb;
  op text;
begin
  call mtaio.test_call('jobs', 'push to a group', mtaio.test_push(ids, keyed), reply);
  call mtaio.test_call('jobs', 'replace', mtaio.test_push(ids, keyed), reply);
  call mtaio.test_call('jobs', 'take from a group', mtaio.test_take(size), taken);
  call mtaio.test_call('jobs', 'update', mtaio.test_update(taken), reply);
  call mtaio.test_call('jobs', 'fail', mtaio.test_take(0, taken, '{"kind": "failed", "delay": 1e12, "error": "no"}'), reply);
  call mtaio.test_call('jobs', 'run_now', about || '{"op": "run_now"}', reply);
  call mtaio.test_call('jobs', 'take with steps', mtaio.test_take(size), taken);
  perform setval('mtaio.test_clock', mtaio.now_micros() + 61000000);
  call mtaio.test_call('jobs', 'expire leases', mtaio.test_take(size), taken);
  call mtaio.test_call('jobs', 'give up', mtaio.test_take(0, taken, '{"kind": "dead", "error": "no"}'), reply);
  call mtaio.test_call('jobs', 'find', about || '{"op": "find", "is_full": true}', reply);
  call mtaio.test_call('jobs', 'restart', about || '{"op": "restart"}', reply);
  call mtaio.test_call('jobs', 'take again', mtaio.test_take(size), taken);
  call mtaio.test_call('jobs', 'push successors', mtaio.test_push(ids, keyed), reply);
  perform mtaio.finish_in(4, 'jobs', (job->>'id')::bytea, (job->'fence')::bigint, null) from jsonb_array_elements(taken->'jobs') job;
  call mtaio.test_record('jobs: finish_in');
  call mtaio.test_call('jobs', 'hand over', mtaio.test_take(size, taken), taken);
  call mtaio.test_call('jobs', 'evict results', mtaio.test_take(0, taken, '{"kind": "succeeded", "result": "12"}'), reply);

  foreach op in array array['cancel', 'cancel_if', 'remove', 'remove_if'] loop
    call mtaio.test_call('jobs', 'push to new groups',
      mtaio.test_push(mtaio.test_ids(round || op, size), '{"group_name": "*", "priority": 3}'), reply);
    if op = 'remove' then
      call mtaio.test_call('jobs', 'take from new groups', mtaio.test_take(size), taken);
      call mtaio.test_call('jobs', 'push successors', mtaio.test_push(mtaio.test_ids(round || op, size), '{"replaces": true}'), reply);
    end if;
    call mtaio.test_call('jobs', op, jsonb_build_object('op', op, 'state', 'waiting', 'ids', mtaio.test_ids(round || op, size)), reply);
  end loop;
  call mtaio.test_call('jobs', 'release', mtaio.test_take(0, taken, '{"kind": "released"}'), reply);

  call mtaio.test_call('jobs', 'delay_group', '{"op": "delay_group", "group_name": "busy", "delay": 1e6}', reply);
  call mtaio.test_call('jobs', 'delay', mtaio.test_push(mtaio.test_ids(round || ' soon', size), '{"key": "*", "delay": 1e6}'), reply);
  perform setval('mtaio.test_clock', mtaio.now_micros() + 2000000);
  call mtaio.test_work('jobs', 'take due jobs', size);

  call mtaio.test_call('jobs', 'push', mtaio.test_push(mtaio.test_ids(round || ' dead', size), '{}'), reply);
  call mtaio.test_call('jobs', 'take', mtaio.test_take(size), taken);
  call mtaio.test_call('jobs', 'give up', mtaio.test_take(0, taken, '{"kind": "dead", "error": "no"}'), reply);
  call mtaio.test_call('jobs', 'delay', mtaio.test_push(mtaio.test_ids(round || ' later', size), '{"delay": 1e12}'), reply);
  call mtaio.test_call('jobs', 'pause_group', '{"op": "pause_group", "group_name": "paused"}', reply);
  -- Each of these calls rewrites the row of a group that no worker serves.
  for i in 1 .. size loop
    call mtaio.test_call('jobs', 'push to a paused group',
      mtaio.test_push(mtaio.test_ids(round || ' paused ' || i, 1), '{"group_name": "paused", "key": "k"}'), reply);
    call mtaio.test_call('unserved', 'push',
      mtaio.test_push(mtaio.test_ids(round || ' ' || i, 1), format('{"group_name": "g", "priority": %s}', 1 + i % 3)), reply);
  end loop;

  foreach op in array array['waiting', 'running', 'delayed', 'dead', 'succeeded', 'cancelled'] loop
    call mtaio.test_call('jobs', 'list ' || op, jsonb_build_object(
      'op', 'list', 'state', op, 'after', array[0, 0], 'limit', 2, 'is_full', true), reply);
  end loop;
  call mtaio.test_call('jobs', 'list a group', '{"op": "list", "group_name": "busy", "after": [0, 0], "limit": 2, "is_full": false}', reply);
  foreach op in array array['named_group', 'busiest_groups', 'blocked_groups'] loop
    call mtaio.test_call('jobs', op, jsonb_build_object('op', op, 'group_name', 'busy', 'limit', 2), reply);
  end loop;
end $$;

-- Runs short jobs one by one, while a job of another group runs throughout all rounds.
create procedure mtaio.test_long_job(round text, size int) language plpgsql as $$
declare
  settings constant jsonb := '{"settings": {"lease": 1e12, "max_running_per_group": 1}}';
  taken jsonb;
begin
  call mtaio.test_call('long', 'push', mtaio.test_push('["long", "next"]', '{"group_name": "slow"}') || settings, taken);
  call mtaio.test_call('long', 'take', mtaio.test_take(1) || settings, taken);
  call mtaio.test_call('long', 'push', mtaio.test_push(mtaio.test_ids(round, size), format('{"group_name": "%s"}', round)) || settings, taken);
  taken := null;
  for i in 0 .. size loop
    call mtaio.test_call('long', 'take', mtaio.test_take(2, taken) || settings, taken);
  end loop;
end $$;

-- Replaces jobs in a queue that has no cancelled job, and then lets an id expire.
create procedure mtaio.test_debounce(round text, size int) language plpgsql as $$
declare
  reply jsonb;
begin
  for i in 1 .. 2 loop
    call mtaio.test_call('debounce', 'replace', mtaio.test_push(mtaio.test_ids(round, size), '{"delay": 1e12, "replaces": true}'), reply);
  end loop;
  call mtaio.test_call('debounce', 'push', mtaio.test_push(mtaio.test_ids(round || ' kept', 1), '{"remember": 1e11}'), reply);
  call mtaio.test_call('debounce', 'push', mtaio.test_push(mtaio.test_ids(round || ' brief', 1), '{"remember": 0}'), reply);
  call mtaio.test_work('debounce', 'forget', 2);
end $$;

-- Pushes more than one call admits, so that the next ones find a backlog in the inbox.
create procedure mtaio.test_backlog(round text, size int) language plpgsql as $$
declare
  pushes constant int := size + 40;
  reply jsonb;
begin
  set test.batch = 16;
  perform mtaio.push('backlog', '0', id => round || ' ' || i, key => 'key ' || i % 2, group_name => 'group ' || i % 2)
    from generate_series(1, pushes) i;
  call mtaio.test_record('backlog: push from SQL');
  call mtaio.test_call('backlog', 'find', jsonb_build_object('op', 'find', 'is_full', false, 'ids', array[round || ' ' || pushes]), reply);
  call mtaio.test_call('backlog', 'push', mtaio.test_push(mtaio.test_ids(round || ' direct', 1), '{"key": "key 0", "delay": 1}'), reply);
  while exists(select from mtaio.queue_state where name = 'backlog' and backlog > 0) loop
    call mtaio.test_record(null);
    call mtaio.test_call('backlog', 'admit', '{"op": "counts"}', reply);
  end loop;
  call mtaio.test_record(null);
end $$;

-- Fills the tables that are empty between rounds.
create procedure mtaio.test_fill(size int) language plpgsql as $$
declare
  taken jsonb;
begin
  set test.batch = 1024;
  call mtaio.test_call('full', 'push', mtaio.test_push(mtaio.test_ids('running', size), '{"group_name": "*"}'), taken);
  call mtaio.test_call('full', 'take', mtaio.test_take(size), taken);
  call mtaio.test_call('full', 'update', mtaio.test_update(taken), taken);
  perform mtaio.push('full', '0', key => 'k', group_name => 'g') from generate_series(1, size);
end $$;

-- Uses cache entries and leases, of which half expire. A call with the number 17 deletes expired rows.
create procedure mtaio.test_node(round text, size int) language plpgsql as $$
declare
  hour constant bigint := 3600000000;
  key bytea;
  ttl bigint;
  reply bytea;
begin
  for i in 1 .. 2 * size loop
    key := convert_to(round || ' ' || i, 'UTF8');
    ttl := case when i % 2 = 0 then 1000 * hour else 100 end;
    call mtaio.cache_write(4, 0, 1, 0, 2, 'insert', key, null, 'a', ttl, reply);
    call mtaio.cache_write(4, 0, 1, 0, 2, 'insert', key, 'a', 'b', ttl, reply);
    call mtaio.test_record('cache: write');
    call mtaio.cache_get(4, 0, mtaio.now_micros(), 1, key, reply);
    call mtaio.test_record('cache: get from a new client');
    call mtaio.lease_hold(4, 0, 2, 'acquire', key, 'me', 0, ttl, 0, 0, reply);
    call mtaio.test_record('lease: acquire');
    call mtaio.lease_hold(4, 0, 2, 'acquire', 'leader', 'me', 0, 1000 * hour, 0, 0, reply);
    call mtaio.lease_hold(4, 0, 2, 'acquire', 'leader', 'standby', 0, hour, 1000, 0, reply);
    call mtaio.test_record('lease: renew and poll');
  end loop;
  call mtaio.cache_write(4, 0, 1, 0, 2, 'remove', key, null, null, null, reply);
  call mtaio.test_record('cache: remove');
  call mtaio.lease_hold(4, 0, 2, 'withdraw', key, 'me', 0, 0, 0, 0, reply);
  call mtaio.test_record('lease: release');
  call mtaio.cache_clear(4, 0, 1, 0, 2, 'none', '\xffff', reply);
  call mtaio.test_record('cache: clear');

  perform setval('mtaio.test_clock', mtaio.now_micros() + 1000);
  call mtaio.cache_write(4, 0, 1, 0, 17, 'remove', key, null, null, null, reply);
  call mtaio.test_record('cache: delete expired rows');
  call mtaio.lease_hold(4, 0, 17, 'withdraw', key, 'me', 0, 0, 0, 0, reply);
  call mtaio.test_record('lease: delete expired rows');
end $$;

-- Does everything once, with `size` jobs at a time.
create procedure mtaio.test_round(size int) language plpgsql as $$
declare
  round constant text := mtaio.now_micros();
begin
  set test.batch = 1024;
  call mtaio.test_record(null);
  call mtaio.test_pushes('plain', round, size);
  call mtaio.test_pushes('jobs', round, size);
  call mtaio.test_states(round, size);
  call mtaio.test_debounce(round, size);
  call mtaio.test_long_job(round, size);
  call mtaio.test_backlog(round, size);
  call mtaio.test_node(round, size);
end $$;

-- Fills `test_reads` from a small round.
create procedure mtaio.test_measure() language plpgsql as $$
begin
  truncate mtaio.test_totals;
  set test.records = on;
  call mtaio.test_round(3);
end $$;
