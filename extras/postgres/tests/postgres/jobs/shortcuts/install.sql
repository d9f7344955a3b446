-- A clock that stands still until the test sets it.
create or replace function mtaio.now_micros() returns bigint language sql as $$ select current_setting('test.now')::bigint $$;

-- Describes a queue, and changes nothing. The two paths number things differently, so it has the orders and not the numbers.
create function mtaio.snapshot(queue_name bytea) returns bytea language plpgsql as $$
declare
  q mtaio.queue_state := mtaio._queue_state((select id from mtaio.queue where name = queue_name));
  shown constant jsonb := (select jsonb_agg(jobs order by jobs) from mtaio.jobs where queue = convert_from(queue_name, 'UTF8'));
  snapshot jsonb;
begin
  q.now := mtaio.now_micros();
  q := mtaio._write_plain(q);
  snapshot := jsonb_build_object(
    'view', shown,
    'queue', jsonb_build_array(
      q.fence, q.served, q.eligible, q.idle, q.result_bytes, q.last_forgotten_push, mtaio._read_gauge(q.queue)),
    'groups', (
      select jsonb_agg(jsonb_build_array(name, waiting, delayed, running, dead, ready) order by name) from mtaio.job_group
      where queue = q.queue and waiting + delayed + running + dead > 0),
    'ready', (
      select jsonb_agg(id order by group_name, priority, turn) from mtaio.job
      where queue = q.queue and state = 'waiting' and turn is not null),
    'keys', (select jsonb_agg(id order by key, place) from mtaio.job where queue = q.queue and place is not null),
    'jobs', (
      select jsonb_agg(to_jsonb(job) - '{number,turn,place,successor_place}'::text[] - case
        when state in ('waiting', 'dead') then 'at' when state > 'dead' then 'since' else '' end order by state, at, number)
      from mtaio.job where queue = q.queue),
    'attempts', (select jsonb_agg(job_attempt order by fence) from mtaio.job_attempt where queue = q.queue),
    'bodies', (select count(*) from mtaio.job_body),
    'steps', (select count(*) from mtaio.job_step));
  raise sqlstate 'MT999';
exception when sqlstate 'MT999' then
  return convert_to(snapshot::text, 'UTF8');
end $$;
