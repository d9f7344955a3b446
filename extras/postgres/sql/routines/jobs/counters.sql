-- The sequences. Unlike rows, users' transactions can read and raise them without locks or serialization failures. But
-- logical replication and partial restores leave them behind, so they repair themselves.

-- Identifies this copy of the schema and this run of the server.
create or replace function mtaio._server_id() returns bigint language sql stable as $$
  select (date_part('epoch', pg_postmaster_start_time()) * 1e6)::bigint + 'mtaio.job_inbox'::regclass::oid::bigint
$$;

-- Returns the current epoch, or null if none has begun on this server.
--
-- Within an epoch, transaction ids are comparable and the counters only grow. The epoch is also the counters' first value.
create or replace function mtaio._epoch() returns bigint language sql as $$
  select case
    when pg_sequence_last_value('mtaio.job_server') = mtaio._server_id() then pg_sequence_last_value('mtaio.job_epoch')
  end
$$;

-- Returns the current epoch, and begins one after a restart, a failover, a restore or a move. `known` is the epoch
-- that a queue has stored: a later one shows that another server has been the primary since this one's epoch began.
--
-- The counters jump to the time in microseconds. That exceeds every number that another server has issued, and needs no
-- look at the tables, which could fail a SERIALIZABLE transaction.
create or replace function mtaio._ensure_epoch(known bigint) returns bigint language plpgsql as $$
declare
  epoch bigint;
begin
  loop
    epoch := mtaio._epoch();
    exit when epoch >= coalesce(known, 0);
    begin
      if not pg_try_advisory_xact_lock('mtaio.job_epoch'::regclass::oid::int, 0) then
        perform pg_sleep(0.001);
      elsif mtaio._epoch() is not distinct from epoch then
        epoch := 1 + greatest(
          mtaio.now_micros(), known,
          pg_sequence_last_value('mtaio.job_body_number'), pg_sequence_last_value('mtaio.job_inbox_number'));
        perform setval('mtaio.job_body_number', epoch), setval('mtaio.job_inbox_number', epoch), setval('mtaio.job_epoch', epoch);
        perform setval('mtaio.job_server', mtaio._server_id());
      end if;
      -- Rolling back this block releases the lock, but doesn't undo `setval`.
      raise sqlstate 'MT100';
    exception when sqlstate 'MT100' then
    end;
  end loop;
  return epoch;
end $$;

-- Returns the sequence that holds about the number of a queue's jobs, including pushes that no call has seen yet.
--
-- Queues share 64 gauges. The upper 32 bits of the value are the id of the queue that last had a push in a transaction.
create or replace function mtaio._gauge(queue_id int) returns regclass language sql stable as $$
  select ('mtaio.gauge_' || (queue_id % 64)::text)::regclass
$$;

-- Returns the number of jobs by a queue's gauge, or null if the gauge is unset or measures another queue.
create or replace function mtaio._read_gauge(queue_id int) returns bigint language plpgsql as $$
declare
  value constant bigint := pg_sequence_last_value(mtaio._gauge(queue_id));
begin
  return case when value >> 32 = queue_id then value & 4294967295 end;
end $$;

create or replace function mtaio._set_gauge(queue_id int, jobs bigint) returns void language plpgsql as $$
begin
  perform setval(mtaio._gauge(queue_id), (queue_id::bigint << 32) + jobs);
end $$;

-- Returns the number of jobs that `max_jobs` limits.
create or replace function mtaio._job_count(q mtaio.queue_state) returns bigint language sql immutable as $$
  select q.waiting + q.delayed + q.running + q.backlog
$$;
