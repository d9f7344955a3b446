-- The calls of the guide's recipes as steady traffic, in a store that is old enough to forget ids and delete expired rows.
-- It needs install.sql. A step is 100 ms, and the recipes' long times are shortened to a few seconds.

create sequence mtaio.test_step;

-- Returns a request that pushes one job.
create function mtaio.test_job(id text, options jsonb default '{}') returns jsonb language sql as $$
  select mtaio.test_push(jsonb_build_array(id), ('{"remember": 3e6}' || options)::text)
$$;

-- Takes the ready jobs, and ends their attempts with this outcome.
create procedure mtaio.test_run(queue text, outcome jsonb default '{"kind": "succeeded"}') language plpgsql as $$
declare
  taken jsonb;
begin
  call mtaio.test_call(queue, 'take', mtaio.test_take(4), taken);
  if taken->'jobs' <> '[]' then
    call mtaio.test_call(queue, 'end', mtaio.test_take(0, taken, outcome), taken);
  end if;
end $$;

create procedure mtaio.test_list(queue text, state text) language plpgsql as $$
declare
  reply jsonb;
begin
  call mtaio.test_call(queue, 'list ' || state,
    jsonb_build_object('op', 'list', 'state', state, 'after', array[0, 0], 'limit', 100, 'is_full', false), reply);
end $$;

create procedure mtaio.test_job_recipes(step bigint) language plpgsql as $$
declare
  id constant text := step;
  about constant jsonb := jsonb_build_object('ids', array[id], 'is_full', true);
  -- Ids keep expiring, but are remembered for longer than the snapshot has existed.
  debounced constant jsonb := jsonb_build_object('delay', 3e5, 'replaces', true, 'max_postponement', 1e6, 'remember', step * 2e5);
  taken jsonb;
  reply jsonb;
begin
  -- The outbox, with `finish_in`. A cache's invalidation and the webhook's row push like this too.
  perform mtaio.push('outbox', '0', remember => '3s');
  call mtaio.test_record('outbox: push');
  call mtaio.test_call('outbox', 'take', mtaio.test_take(4), taken);
  perform mtaio.finish_in(4, 'outbox', (job->>'id')::bytea, (job->'fence')::bigint, null) from jsonb_array_elements(taken->'jobs') job;
  call mtaio.test_record('outbox: finish_in');
  call mtaio.test_call('outbox', 'end', mtaio.test_take(0, taken), reply);

  -- Mails with ids, and with keys that recur.
  call mtaio.test_call('newsletter', 'push', mtaio.test_job(id, jsonb_build_object('key', (step % 4)::text)), reply);
  call mtaio.test_run('newsletter');

  -- Each page is edited twice, and one page all the time.
  for edit in 1 .. 2 loop
    call mtaio.test_call('debounce', 'push', mtaio.test_job(id, debounced), reply);
  end loop;
  call mtaio.test_run('debounce');
  call mtaio.test_call('one id', 'push', mtaio.test_job('page', debounced), reply);

  -- A job that stores a step and snoozes, until a webhook wakes it. A parent polls its children with the same calls.
  call mtaio.test_call('webhook', 'push', mtaio.test_job(id), reply);
  call mtaio.test_call('webhook', 'take', mtaio.test_take(1), taken);
  call mtaio.test_call('webhook', 'update', mtaio.test_update(taken), reply);
  call mtaio.test_call('webhook', 'end', mtaio.test_take(0, taken, '{"kind": "snoozed", "delay": 2e6}'), reply);
  call mtaio.test_call('webhook', 'find', about || '{"op": "find"}', reply);
  call mtaio.test_call('webhook', 'run_now', about || '{"op": "run_now"}', reply);
  call mtaio.test_run('webhook', '{"kind": "succeeded", "result": "1"}');

  -- A schedule lists the delayed jobs while its run waits.
  call mtaio.test_call('schedule', 'push', mtaio.test_job(id, '{"key": "nightly", "delay": 1e5}'), reply);
  call mtaio.test_list('schedule', 'delayed');
  call mtaio.test_run('schedule');

  -- `remove_dead_after` and `remove_dead_above`.
  call mtaio.test_call('retention', 'push', mtaio.test_job(id), reply);
  call mtaio.test_run('retention', '{"kind": "dead", "error": "no"}');
  call mtaio.test_list('retention', 'dead');
  call mtaio.test_call('retention', 'remove_dead', about || '{"op": "remove_dead"}', reply);

  -- A queue that has been empty for over a second before each of its busy spells.
  if step % 32 < 16 then
    call mtaio.test_call('quiet', 'push', mtaio.test_job(id, '{"group_name": "g"}'), reply);
    call mtaio.test_run('quiet');
  else
    call mtaio.test_call('quiet', 'counts', '{"op": "counts"}', reply);
  end if;
end $$;

create procedure mtaio.test_node_recipes(step bigint) language plpgsql as $$
declare
  second constant bigint := 1000000;
  key constant bytea := convert_to(step::text, 'UTF8');
  -- Every 16th call deletes expired rows. The count starts after a client's first call.
  number constant bigint := step + 1;
  reply bytea;
begin
  call mtaio.cache_write(4, 0, 1, 0, 2, 'insert_if', key, null, 'running', second, reply);
  call mtaio.cache_write(4, 0, 1, 0, number, 'insert_if', key, 'running', 'response', 3 * second, reply);
  call mtaio.test_record('idempotency: request');
  call mtaio.cache_write(4, 0, 1, 0, 2, 'insert', 'hot', null, key, 3 * second, reply);
  call mtaio.cache_get(4, 0, 1, 0, 'hot', reply);
  call mtaio.test_record('one entry: insert and get');

  call mtaio.lease_hold(4, 0, number, 'acquire', key, 'me', 0, 3 * second, 0, 0, reply);
  call mtaio.test_record('once: claim');
  call mtaio.lease_hold(4, 0, 2, 'acquire', 'lock', key, 0, second, second, 3 * second, reply);
  call mtaio.lease_hold(4, 0, 2, 'withdraw', 'lock', key, 0, 0, 0, 3 * second, reply);
  call mtaio.test_record('lock: acquire and release');
  call mtaio.lease_hold(4, 0, 2, 'acquire', 'leader', 'me', 0, 3 * second, 0, 0, reply);
  call mtaio.lease_hold(4, 0, 2, 'acquire', 'leader', 'standby', 0, 3 * second, second, 0, reply);
  call mtaio.test_record('election: renew and poll');
end $$;

create procedure mtaio.test_steps(steps int) language plpgsql as $$
declare
  step bigint;
begin
  set test.batch = 1024;
  call mtaio.test_record(null);
  for i in 1 .. steps loop
    step := nextval('mtaio.test_step');
    perform setval('mtaio.test_clock', mtaio.now_micros() + 100000);
    call mtaio.test_job_recipes(step);
    call mtaio.test_node_recipes(step);
  end loop;
end $$;

-- Fills `test_reads` from enough steps to include every periodic call.
create procedure mtaio.test_measure_steps() language plpgsql as $$
begin
  truncate mtaio.test_totals;
  set test.records = on;
  call mtaio.test_steps(32);
  set test.records = off;
end $$;
