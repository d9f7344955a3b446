-- The entries of a `CacheNode`.
--
-- A write that its client has abandoned, after a timeout or a lost connection, must not take effect after a later call
-- of that client, which may use another connection. So a client numbers its writes, and each call names the highest
-- number that it has abandoned. The call first waits for the client's running writes, and revokes those that have yet to
-- arrive.

-- Starts the transaction of a call, once no write up to the number `abandoned` can take effect anymore.
create or replace procedure mtaio.cache_begin(version bigint, timeout_ms bigint, client bigint, abandoned bigint)
language plpgsql as $$
declare
  day constant bigint := 86400000000;
  now_ bigint;
begin
  call mtaio.node_begin(version, timeout_ms);
  if abandoned = 0 or exists (select from mtaio.cache_client where id = client and revoked >= abandoned) then
    return;
  end if;
  perform pg_advisory_xact_lock(client);
  now_ := mtaio.now_micros();
  insert into mtaio.cache_client as old values (client, abandoned, now_ + day)
    on conflict (id) do update set revoked = greatest(old.revoked, abandoned), delete_at = excluded.delete_at;
  delete from mtaio.cache_client where id = any (array(
    select id from mtaio.cache_client where delete_at < now_ order by delete_at limit 16 for update skip locked));
  call mtaio.node_begin(version, timeout_ms);
end $$;

-- Returns whether a write may run. If so, it can't be revoked until its transaction ends.
create or replace function mtaio.cache_admit(client bigint, number bigint) returns bool language plpgsql as $$
begin
  perform pg_advisory_xact_lock_shared(client);
  return not exists (select from mtaio.cache_client where id = client and revoked >= number);
end $$;

create or replace procedure mtaio.cache_get(
  version bigint, timeout_ms bigint, client bigint, abandoned bigint,
  key_ bytea,
  inout reply bytea default null
) language plpgsql as $$
begin
  call mtaio.cache_begin(version, timeout_ms, client, abandoned);
  select value into reply from mtaio.cache where key_hash = sha256(key_) and expires_at > mtaio.now_micros();
end $$;

-- Inserts or removes an entry. The reply is one byte that says whether it did, or null if the write was revoked. A null
-- `ttl` never expires.
create or replace procedure mtaio.cache_write(
  version bigint, timeout_ms bigint, client bigint, abandoned bigint, number bigint,
  action bytea, key_ bytea, expected bytea, value_ bytea, ttl bigint,
  inout reply bytea default null
) language plpgsql as $$
declare
  never constant bigint := 9223372036854775807;
  hash bytea := sha256(key_);
  now_ bigint;
  ends_at bigint;
  is_done bool;
begin
  call mtaio.cache_begin(version, timeout_ms, client, abandoned);
  if not mtaio.cache_admit(client, number) then
    return;
  end if;
  now_ := mtaio.now_micros();
  ends_at := coalesce(now_ + ttl, never);

  -- `is true` keeps the planner off the index on `expires_at`, which looks as good after an empty table was analyzed.
  if action = 'remove' then
    delete from mtaio.cache where key_hash = hash and (expires_at > now_) is true;
  elsif expected is not null then
    update mtaio.cache set value = value_, expires_at = ends_at
      where key_hash = hash and (expires_at > now_) is true and value = expected;
  else
    insert into mtaio.cache as old values (hash, key_, value_, ends_at)
      on conflict (key_hash) do update set value = excluded.value, expires_at = excluded.expires_at
      where action = 'insert' or old.expires_at <= now_;
  end if;
  is_done := found;
  if is_done and ttl = 0 then
    delete from mtaio.cache where key_hash = hash;
  elsif not is_done then
    -- A retried call may find its work done by a commit that is not durable yet.
    perform mtaio._flush();
  end if;
  reply := boolsend(is_done);

  if mtaio.node_cleanup_size(number) > 0 then
    {sweep of cache}
  end if;
end $$;

-- Visits up to 1,000 entries whose hash is greater than `after`, and removes those whose key has the prefix. The reply is
-- the last hash that it visited, empty if there was none, or null if the write was revoked.
create or replace procedure mtaio.cache_clear(
  version bigint, timeout_ms bigint, client bigint, abandoned bigint, number bigint,
  prefix bytea, after bytea,
  inout reply bytea default null
) language plpgsql as $$
declare
  visited bytea[];
begin
  call mtaio.cache_begin(version, timeout_ms, client, abandoned);
  if mtaio.cache_admit(client, number) then
    visited := array(select key_hash from mtaio.cache where key_hash > after order by key_hash limit 1000);
    delete from mtaio.cache where key_hash = any (visited) and substring(key for length(prefix)) = prefix;
    reply := coalesce(visited[cardinality(visited)], '');
    perform mtaio._flush();
  end if;
end $$;
