-- Wakes idle workers with NOTIFY. Transactions that notify commit one by one, each with its own disk flush, so few may.
--
-- The sequence `job_wakeup` holds a bit for each queue that has notified since a listener last polled. Only a commit that
-- finds its bit unset notifies. All listeners of the schema receive that, and poll again. A notification that is lost or
-- left out only delays a job until the next poll.
--
-- The sequence `job_silent_commits` grows whenever a call or a push leaves work without notifying. While it stands still, the
-- notifications are complete, and the take that follows one can replace the poll.

create or replace function mtaio._silent_commits() returns bigint language sql as $$
  select coalesce(pg_sequence_last_value('mtaio.job_silent_commits'), 0)
$$;

-- Asks each queue's next commit that has work for idle workers to notify. The caller looks for work afterwards.
create or replace function mtaio._request_wakeup() returns void language plpgsql as $$
begin
  if pg_sequence_last_value('mtaio.job_wakeup') is distinct from 0 then
    perform setval('mtaio.job_wakeup', 0), set_config('synchronous_commit', 'off', true);
  end if;
end $$;

-- Returns whether the caller, after its request, can look for work once and then rely on notifications.
--
-- It can't while a commit is in progress that may have missed the request, or if its snapshot predates this check.
create or replace function mtaio._is_wakeup_armed() returns boolean language plpgsql as $$
declare
  locks constant int := 'mtaio.job_wakeup'::regclass::oid::int;
  committing constant int := 1;
begin
  return case
    when current_setting('max_prepared_transactions') <> '0' or current_setting('transaction_isolation') <> 'read committed'
      then false
    when pg_try_advisory_lock(locks, committing) then pg_advisory_unlock(locks, committing)
    else false
  end;
end $$;

-- Notifies at commit, if this is the queue's first transaction since a request. The payload is the queue's name in the hex
-- format, and its new version if there is one.
--
-- The exclusive lock keeps notifiers from lining up behind one flush: the polls that follow its holder's notification serve
-- for both. They also repeat a request that `setval` overwrites here. A full notification queue would fail the commit, so
-- this stops where the server begins to warn.
create or replace function mtaio._wake(queue_name bytea, version bigint) returns void language plpgsql as $$
declare
  hex constant text := encode(queue_name, 'hex');
  queue_bit constant bigint := 1::bigint << abs(hashtext(hex) % 63);
  locks constant int := 'mtaio.job_wakeup'::regclass::oid::int;
  notifying constant int := 0;
  committing constant int := 1;
  -- For `_is_wakeup_armed`, which must see this commit from before it reads the request.
  is_announced constant boolean := pg_try_advisory_xact_lock_shared(locks, committing);
  -- Null until the first request.
  notified constant bigint := pg_sequence_last_value('mtaio.job_wakeup');
  ignored bigint;
begin
  if notified & queue_bit = 0 then
    if pg_try_advisory_xact_lock(locks, notifying) then
      perform setval('mtaio.job_wakeup', notified | queue_bit);
      if pg_notification_queue_usage() < 0.5 then
        perform pg_notify(left('mtaio_{name}', 63), concat_ws(' ', chr(92) || 'x' || hex, version));
        return;
      end if;
    end if;
  end if;
  ignored := nextval('mtaio.job_silent_commits');
end $$;

-- Repeats the request at the end of a take. Returns the count of silent commits, or null unless wakeups are armed.
--
-- A poll reads the count before its check, so it sees the work of every commit that it has counted. This reads it after
-- the check, so it counts every commit that has missed the request. If the two are equal, no work has gone unnoticed.
create or replace function mtaio._rearm() returns bigint language plpgsql as $$
begin
  -- A request is a write, which would make an empty take wait for the disk. Usually the winner of the race has made it.
  if pg_current_xact_id_if_assigned() is not null then
    perform mtaio._request_wakeup();
  elsif pg_sequence_last_value('mtaio.job_wakeup') is distinct from 0 then
    return null;
  end if;
  return case when mtaio._is_wakeup_armed() then mtaio._silent_commits() end;
end $$;

create or replace function mtaio._has_ready_jobs(plain_ready bigint, eligible bigint[]) returns boolean language sql immutable as $$
  select coalesce(plain_ready > 0, eligible <> '{0,0,0}')
$$;

-- Wakes workers if a call has left a job that they can take, or has moved a timer forward.
create or replace function mtaio._wake_after_call(q mtaio.queue_state, stored mtaio.queue_state) returns void
language plpgsql as $$
begin
  if not q.is_paused and (
    mtaio._has_ready_jobs(q.plain_ready, q.eligible) and (q.running >= q.max_running) is not true
    or least(q.first_due, q.first_unblock, stored.first_due, stored.first_unblock)
      is distinct from least(stored.first_due, stored.first_unblock))
  then
    perform mtaio._wake(q.name, q.clock);
  end if;
end $$;
