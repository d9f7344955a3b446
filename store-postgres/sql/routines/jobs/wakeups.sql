-- Wakes idle workers with NOTIFY. Transactions that notify commit one by one, each with its own disk flush, so few may.
--
-- A listener's poll sets the sequence `job_wakeup` to 0, and only the transaction that then draws 1 notifies. All listeners
-- of the schema receive that, and poll again. A notification that is lost or left out only delays a job until the next poll.

-- Asks the next commit that has work for idle workers to notify. The caller looks for work afterwards.
create or replace function mtaio._request_wakeup() returns void language plpgsql as $$
begin
  if pg_sequence_last_value('mtaio.job_wakeup') is distinct from 0 then
    perform setval('mtaio.job_wakeup', 0), set_config('synchronous_commit', 'off', true);
  end if;
end $$;

-- Notifies at commit, if this is the first transaction since a request. The payload is the queue's name in the hex
-- format, and its new version if there is one.
--
-- The advisory lock keeps frequent requests from lining up notifiers behind one flush: its holder's notification serves for
-- both. And a full notification queue would fail the commit, so it stops where the server begins to warn.
create or replace function mtaio._wake(queue_name bytea, version bigint) returns void language plpgsql as $$
begin
  if nextval('mtaio.job_wakeup') = 1 then
    if pg_notification_queue_usage() < 0.5 and pg_try_advisory_xact_lock('mtaio.job_wakeup'::regclass::oid::int, 0) then
      perform pg_notify(left('mtaio_{name}', 63), concat_ws(' ', chr(92) || 'x' || encode(queue_name, 'hex'), version));
    end if;
  end if;
end $$;

-- Wakes workers if a call has left a job that they can take, or has moved a timer forward.
create or replace function mtaio._wake_after_call(q mtaio.queue_state, stored mtaio.queue_state) returns void
language plpgsql as $$
begin
  if not q.is_paused and (
    coalesce(q.plain_ready > 0, q.eligible <> '{0,0,0}') and (q.running >= q.max_running) is not true
    or least(q.first_due, q.first_unblock, stored.first_due, stored.first_unblock)
      is distinct from least(stored.first_due, stored.first_unblock))
  then
    perform mtaio._wake(q.name, q.clock);
  end if;
end $$;
