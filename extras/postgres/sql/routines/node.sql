-- What leases and cache entries share. Each of their calls is one statement, so a client that stalls holds no lock,
-- and nothing depends on the session. None of them ends with a `commit`: see `_flush`.

-- Commits, and starts a transaction that doesn't depend on the database's defaults.
create or replace procedure mtaio.node_begin(version bigint, timeout_ms bigint) language plpgsql as $$
begin
  commit;
  set transaction isolation level read committed;
  perform mtaio.require_version(version);
  -- Don't keep waiting for a lock after the client has given up.
  perform set_config('lock_timeout', timeout_ms::text, true);
  -- A lease or claim that was confirmed must survive a crash.
  if current_setting('synchronous_commit') = 'off' then
    perform set_config('synchronous_commit', 'on', true);
  end if;
  -- Plans are cached, maybe while the tables are still tiny.
  perform set_config('enable_seqscan', 'off', true), set_config('enable_bitmapscan', 'off', true);
end $$;

-- How many expired rows a client's call deletes, by the call's number. A call adds at most one row, so this keeps up.
-- `full_sweep_every` in `sweep.sql` must stay a multiple of the interval of 16 calls.
-- Deleting comes last in a call and skips locked rows, so it can't deadlock.
create or replace function mtaio.node_cleanup_size(number bigint) returns int language sql immutable as $$
  select case when number % 16 = 1 then 64 else 0 end
$$;
