-- The state of `Lease` and `Once`.

-- Executes a `LeaseRequest`. The reply is the caller's fencing token, or else the negated time that the lease has left.
create or replace procedure mtaio.lease_hold(
  version bigint, timeout_ms bigint, number bigint,
  action bytea, key_ bytea, holder_ bytea, fence_ bigint, ttl_ bigint, queue_for bigint, retention bigint,
  inout reply bytea default null
) language plpgsql as $$
declare
  max_waiters constant int := 32;
  max_queue_for constant bigint := 10000000;
  delete_slack constant bigint := least(retention, 60000000);
  caller text := encode(holder_, 'escape');
  newest record;
  stored mtaio.lease;
  it mtaio.lease;
  now_ bigint;
  joined_at bigint;
  others int;
  ahead int;
  is_granted bool := false;
  keep_until bigint;
begin
  call mtaio.node_begin(version, timeout_ms);
  -- A call that changes nothing would succeed on a standby, with a stale reply.
  if current_setting('transaction_read_only')::boolean then
    raise 'the server is a standby, or is read-only' using errcode = 'read_only_sql_transaction';
  end if;
  -- A row lock wouldn't cover a key that has no row yet.
  perform pg_advisory_xact_lock(hashtextextended(encode(key_, 'hex'), 'mtaio.lease'::regclass::oid::bigint));
  now_ := mtaio.now_micros();
  -- An old snapshot keeps every version of the row. A backward scan usually meets the newest first. With `=`, the planner
  -- would ignore the order.
  select ctid, lease into newest from mtaio.lease where key between key_ and key_ order by key desc limit 1;
  if found then
    stored := newest.lease;
  else
    stored := row(key_, 0, '', 0, 0, '{}', 0);
  end if;
  it := stored;

  -- Take the caller out of the queue, and drop the waiters that are gone. An expiry far ahead means that the clock went
  -- back.
  joined_at := coalesce((it.waiters -> caller ->> 0)::bigint, now_);
  select coalesce(jsonb_object_agg(name, times), '{}'), count(*), count(*) filter (where (times ->> 0)::bigint < joined_at)
    into it.waiters, others, ahead
    from jsonb_each(stored.waiters) as waiter(name, times)
    where name <> caller and (times ->> 1)::bigint between now_ and now_ + max_queue_for;
  -- If the clock went back, a crashed holder must not keep the lease until it has caught up.
  it.ends_at := least(it.ends_at, now_ + it.ttl);

  case action
  when 'acquire' then
    if it.holder = caller and it.ends_at > now_ then
      -- The reply to the first call was lost.
      is_granted := true;
    elsif it.ends_at <= now_ and (queue_for = 0 or ahead = 0) then
      -- The time keeps tokens growing even if the row was deleted, or lost in a failover.
      it.fence := greatest(it.fence + 1, now_);
      is_granted := true;
    elsif queue_for > 0 and others < max_waiters then
      it.waiters := it.waiters || jsonb_build_object(caller, array[joined_at, now_ + queue_for]);
    end if;
  when 'renew' then
    is_granted := it.holder = caller and it.fence = fence_;
  when 'release', 'withdraw' then
    if it.holder = caller and (action = 'withdraw' or it.fence = fence_) then
      it.ends_at := least(it.ends_at, now_);
    end if;
  end case;

  if is_granted then
    it.holder := caller;
    it.ends_at := now_ + ttl_;
    it.ttl := ttl_;
  end if;
  if it is distinct from stored then
    -- The row stays until the clock has passed its token.
    keep_until := greatest(it.ends_at, it.fence) + retention;
    -- A change to this indexed column adds an entry to the primary key, whose check reads every version of the row. So it
    -- is set a little late, and most updates leave it alone.
    if it.delete_at not between keep_until and keep_until + 2 * delete_slack then
      it.delete_at := keep_until + delete_slack;
    end if;
    -- An upsert would read every version, and so would a lookup by the key, which `is true` prevents. The key is compared
    -- because a sweep may have deleted the row meanwhile, and another key's row may have taken its place.
    if newest.ctid is not null then
      update mtaio.lease
        set fence = it.fence, holder = it.holder, ends_at = it.ends_at, ttl = it.ttl, waiters = it.waiters, delete_at = it.delete_at
        where ctid = newest.ctid and (key = key_) is true;
    end if;
    if newest.ctid is null or not found then
      insert into mtaio.lease select (it).*;
    end if;
  end if;
  reply := int8send(case when is_granted then it.fence else least(now_ - it.ends_at, 0) end);

  if mtaio.node_cleanup_size(number) > 0 then
    {sweep of lease}
  end if;
end $$;
