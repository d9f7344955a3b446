-- Wakes idle workers with NOTIFY. Transactions that notify commit one by one, each with its own disk flush, so few may.
--
-- The sequence `job_wakeup` holds a bit for each queue that has notified since a listener last polled. Only a commit that
-- finds its bit unset notifies. All listeners of the schema receive that, and poll again. A notification that is lost or
-- left out only delays a job until the next poll.

-- Asks each queue's next commit that has work for idle workers to notify. The caller looks for work afterwards.
create or replace function mtaio._request_wakeup() returns void language plpgsql as $$
begin
  if pg_sequence_last_value('mtaio.job_wakeup') is distinct from 0 then
    perform setval('mtaio.job_wakeup', 0), set_config('synchronous_commit', 'off', true);
  end if;
end $$;

-- Notifies at commit, if this is the queue's first transaction since a request. The payload is the queue's name in the hex
-- format, and its new version if there is one.
--
-- The advisory lock keeps notifiers from lining up behind one flush: the polls that follow its holder's notification serve
-- for both. They also repeat a request that `setval` overwrites here. A full notification queue would fail the commit, so
-- this stops where the server begins to warn.
create or replace function mtaio._wake(queue_name bytea, version bigint) returns void language plpgsql as $$
declare
  hex constant text := encode(queue_name, 'hex');
  queue_bit constant bigint := 1::bigint << abs(hashtext(hex) % 63);
  -- Null until the first request.
  notified constant bigint := pg_sequence_last_value('mtaio.job_wakeup');
begin
  if notified & queue_bit = 0 then
    if pg_try_advisory_xact_lock('mtaio.job_wakeup'::regclass::oid::int, 0) then
      perform setval('mtaio.job_wakeup', notified | queue_bit);
      if pg_notification_queue_usage() < 0.5 then
        perform pg_notify(left('mtaio_{name}', 63), concat_ws(' ', chr(92) || 'x' || hex, version));
      end if;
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
