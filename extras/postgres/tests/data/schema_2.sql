-- `Schema::migration_sql` of commit e46bc8e1, which installs version 2. Never regenerate it.
-- Creates or updates the schema of mtaio-postgres. It can run any number of times, also concurrently.
-- If you run it in a transaction, commit immediately afterwards: pushes may have to wait until then.
do $migrate$
declare
  caller_role constant text := current_setting('role');
  caller_lock_timeout constant text := current_setting('lock_timeout');
  installed int := 0;
  owner name;
  deadline timestamptz;
  began timestamptz;
  wait_ms int := 50;
  blockers text[];
begin
  -- The first look takes no lock, so that a restart doesn't wait for a later release's migration.
  for look in 1 .. 2 loop
    -- The version is a function and not a row, because the catalog shows what a concurrent migration has committed even
    -- under REPEATABLE READ. Opening a catalog table first refreshes this session's cache, unless the transaction has
    -- opened it before.
    execute format('select from pg_catalog.%I limit 1', (array['pg_namespace', 'pg_language'])[look]);
    if to_regnamespace('"mtaio"') is not null then
      if to_regprocedure('"mtaio".schema_version()') is not null then
        execute 'select "mtaio".schema_version()' into installed;
      end if;
    end if;
    if installed >= 2 then
      perform "mtaio".require_version(2);
      return;
    end if;
    perform pg_advisory_xact_lock(hashtext('mtaio migration'), hashtext('mtaio'));
  end loop;
  -- IF NOT EXISTS would need the CREATE privilege on the database even if the schema exists.
  if to_regnamespace('"mtaio"') is null then
    create schema "mtaio";
  end if;

  -- The routines run as their owner, which therefore has to own the new objects too.
  select pg_get_userbyid(relowner) into owner from pg_catalog.pg_class where oid = to_regclass('"mtaio".queue');
  if owner <> current_user then
    perform set_config('role', owner, true);
  end if;

  -- Nobody waits for this part.
  deadline := clock_timestamp() + '30s';
  set local lock_timeout = '30s';
if installed < 1 then execute $sql$

-- The tables of leases, claims and cache entries.

create table "mtaio".lease (
  key bytea primary key,
  fence bigint not null,     -- The last fencing token,
  holder text not null,      -- who got it,
  ends_at bigint not null,   -- when that lease ends,
  ttl bigint not null,       -- and how long it was granted for.
  waiters jsonb not null,    -- For each waiter, when it joined the queue and when it loses its place.
  delete_at bigint not null
);
create index on "mtaio".lease (delete_at);

create table "mtaio".cache (
  key_hash bytea primary key,   -- SHA-256, because an index entry has a size limit.
  key bytea not null,
  value bytea not null,
  expires_at bigint not null
);
create index on "mtaio".cache (expires_at);

create table "mtaio".cache_client (
  id bigint primary key,
  revoked bigint not null,      -- Writes up to this number are rejected.
  delete_at bigint not null
);
create index on "mtaio".cache_client (delete_at);

-- The tables of the job store. They are private: use the view `jobs` and the functions `push` and `try_push`. Later
-- steps add to them.
--
-- A user's transaction only appends, so it never waits for anyone. Everything else happens in the procedure `call`, under
-- one advisory lock per queue.
--
-- | table       | written by                                                      |
-- | ----------- | --------------------------------------------------------------- |
-- | job_body    | the pusher inserts, the lock holder deletes                     |
-- | job_inbox   | a deferred trigger inserts at commit, the lock holder deletes   |
-- | job_attempt | the lock holder; `finish_in` marks a row. Both skip locked rows |
-- | all others  | the lock holder                                                 |
--
-- Two rules keep the cost per job flat:
--
-- 1. No hot scan walks over deleted rows, which stay in the indexes for as long as any old transaction is open. Scans
--    start at a stored lower bound, and rows that change all the time are found from their newest version.
-- 2. Plans don't depend on statistics, since a queue grows from nothing to millions of rows in seconds. Each index is
--    partial, if only by `is not null`, so that a query can use only the index that was made for it. That is why some
--    columns that always have a value lack `not null`. And rows are looked up one by one and then deleted by `ctid`,
--    because the planner may apply `queue = .. and id = any(..)` or a join as a mere filter.
--
-- Names, ids, keys and errors are `bytea`, because `text` rejects NUL. Jobs without a group have the group ''. Priorities
-- are 1 (low) to 3 (high), and arrays of three numbers are indexed by priority.

create type "mtaio".job_state as enum ('waiting', 'delayed', 'running', 'dead', 'succeeded', 'cancelled');

-- A pushed job that has no row in `job` yet.
create type "mtaio".new_job as (
  id bytea,
  key bytea,
  group_name bytea,
  priority int,
  body bigint,
  size bigint,             -- Of the body, in bytes.
  remember bigint,         -- How long the id is kept after the job has ended.
  replaces boolean,
  max_postponement bigint,
  pushed_at bigint,
  due_at bigint,
  arrived_at bigint,       -- When the push committed. In `job_body`, when its transaction began.
  inbox_number bigint,     -- Null unless it came through the inbox.
  caller int               -- Pushes of several callers share a call. A caller's first rejected job rejects the rest.
);

-- How an attempt ended.
create type "mtaio".job_outcome as (
  id bytea,
  fence bigint,
  kind text,               -- succeeded, failed, postponed, snoozed, dead, released or expired
  delay bigint,
  error bytea,
  result bytea
);

create table "mtaio".queue (
  id int generated always as identity primary key,
  name bytea not null unique,
  gauge regclass                                 -- Unused.
);

-- One row per queue. Functions pass it around as `q`, and `_store_queue` stores it as a new version.
create table "mtaio".queue_state (
  queue int not null,
  version bigint not null default 0,
  name bytea not null,
  now bigint,                                    -- The time of the current call. It isn't stored.
  clock bigint not null default 0,               -- Issues numbers, places and turns. Idle workers watch it.
  fence bigint not null default 0,
  is_paused boolean not null default false,

  -- The settings of the latest caller that pushed or ran jobs.
  lease bigint,
  max_jobs bigint,
  max_dead bigint,
  max_remembered bigint,
  max_result_bytes bigint,
  max_running bigint,
  max_running_per_group bigint,
  max_jobs_per_group bigint,
  max_dead_per_group bigint,
  rate_interval bigint,
  rate_window bigint,                            -- (burst - 1) * rate_interval
  max_priority_wait bigint,

  -- Counts.
  waiting bigint not null default 0,
  delayed bigint not null default 0,
  running bigint not null default 0,
  dead bigint not null default 0,
  remembered bigint not null default 0,
  result_bytes bigint not null default 0,
  groups bigint not null default 0,
  blocked_groups bigint not null default 0,
  eligible bigint[] not null default '{0,0,0}',  -- Groups that have a turn.
  idle bigint[] not null default '{0,0,0}',      -- Those of them without a running job.
  served bigint[] not null default '{0,0,0}',    -- The fencing token of the last job taken.

  -- Lower bounds for scans. Null if there is nothing to find.
  first_due bigint,
  first_lease bigint,
  first_forget bigint,
  first_result bigint,
  first_unblock bigint,
  first_group_expiry bigint,
  first_active_group bigint,
  first_idle_turn bigint[] not null default '{null,null,null}',

  -- See inbox.sql.
  backlog bigint not null default 0,             -- Committed pushes that are still in the inbox.
  first_inbox bigint not null default 0,
  inbox_snapshot text not null,                  -- A `pg_snapshot`, which has no equality.
  inbox_group bytea not null default '',
  inbox_priority int not null default 0,

  primary key (queue, version)
);

create sequence "mtaio".job_body_number;
create table "mtaio".job_body (
  number bigint primary key,
  payload bytea not null,
  attributes bytea not null,
  -- What the trigger copies to the inbox. Null unless the job was pushed in a user's transaction.
  queue bytea,
  push "mtaio".new_job
);

create sequence "mtaio".job_inbox_number;
create table "mtaio".job_inbox (
  queue bytea not null,
  number bigint,
  xid xid8,
  push "mtaio".new_job
);
create index job_inbox_by_number on "mtaio".job_inbox (queue, number) where number is not null;
create index job_inbox_by_xid on "mtaio".job_inbox (queue, xid) where xid is not null;
-- These three serve only while there is a backlog.
create index job_inbox_by_id on "mtaio".job_inbox (queue, ((push).id), number) where (push).id is not null;
create index job_inbox_by_key on "mtaio".job_inbox (queue, ((push).key), number) where (push).key is not null;
create index job_inbox_by_group on "mtaio".job_inbox (queue, ((push).group_name), ((push).priority), number)
  where (push).group_name is not null;

-- | state                | `at`                  | `turn`                                          |
-- | -------------------- | --------------------- | ----------------------------------------------- |
-- | waiting              | its position in lists | set if it is ready, null behind its key's head  |
-- | delayed              | the due time          |                                                 |
-- | running              | the end of the lease  | its group's next turn, if it was just taken     |
-- | dead                 | the order of deaths   |                                                 |
-- | succeeded, cancelled | when it is forgotten  |                                                 |
--
-- `place` orders the jobs of a key. A delayed job gets one when it is first due. The first live job of a key is its head,
-- and all others wait without a turn. A head keeps its place after it has died or ended, as a marker that the key is free.
create table "mtaio".job (
  queue int not null,
  id bytea,
  number bigint not null,                        -- The order of pushes.
  state "mtaio".job_state not null,
  at bigint,
  turn bigint,
  place bigint,
  since bigint,                                  -- When it became ready, or was taken.
  key bytea,
  group_name bytea not null,
  priority int not null,
  body bigint not null,
  size bigint not null,                          -- Of the body and the steps.
  pushed_at bigint not null,
  remember bigint not null,
  attempts bigint not null,
  fence bigint,                                  -- Of the attempt that may report an outcome, even after its lease.
  progress int,
  has_steps boolean not null,
  is_cancelling boolean not null,
  is_removed boolean not null,
  is_result_evicted boolean not null,
  error bytea,
  result bytea,
  successor "mtaio".new_job,
  pending "mtaio".job_outcome                      -- An outcome that waits for the transaction of a `finish_in`.
);
create unique index job_by_id on "mtaio".job (queue, id) where id is not null;
create index job_by_state on "mtaio".job (queue, state, at, number) where at is not null;
create index job_ready on "mtaio".job (queue, group_name, priority, turn) where state = 'waiting' and turn is not null;
create index job_by_key on "mtaio".job (queue, key, place) where place is not null;
create index job_scheduled on "mtaio".job (queue, key, at) where state = 'delayed' and place is null and key is not null;
create index job_by_group on "mtaio".job (queue, group_name, number) where group_name <> '' and state <= 'dead';
create index job_with_result on "mtaio".job (queue, at, number) where result is not null;

-- One row per running job. Whoever locks it decides how the attempt ends: see outcomes.sql. The free space lets
-- `finish_in` update a row without touching the index, which would fail unrelated SERIALIZABLE transactions.
create table "mtaio".job_attempt (
  queue int not null,
  fence bigint not null,
  id bytea not null,
  status text not null default 'open',           -- open, finished or revoked
  result bytea,
  primary key (queue, fence)
) with (fillfactor = 50);

create table "mtaio".job_step (
  body bigint not null,
  name bytea not null,
  value bytea not null,
  primary key (body, name)
);

create table "mtaio".job_group (
  queue int not null,
  name bytea,
  version bigint not null,
  waiting bigint not null,
  delayed bigint not null,
  running bigint not null,
  dead bigint not null,
  ready bigint[] not null,
  first_ready bigint[] not null,                 -- A lower bound for the turns of its ready jobs.
  turns bigint[] not null,                       -- Set where it has a ready job, unless it is blocked.
  is_paused boolean not null,
  not_before bigint not null,
  is_blocked boolean not null,
  timer bigint                                   -- When it is unblocked, or else deleted because it is empty.
);
create index job_group_by_name on "mtaio".job_group (queue, name, version) where name is not null;
create index job_group_active on "mtaio".job_group (queue, version) where running > 0;
create index job_group_idle_low on "mtaio".job_group (queue, (turns[1])) where running = 0 and turns[1] is not null;
create index job_group_idle_normal on "mtaio".job_group (queue, (turns[2])) where running = 0 and turns[2] is not null;
create index job_group_idle_high on "mtaio".job_group (queue, (turns[3])) where running = 0 and turns[3] is not null;
create index job_group_by_timer on "mtaio".job_group (queue, is_blocked, timer) where timer is not null;
create index job_group_by_size on "mtaio".job_group (queue, (waiting + delayed + running + dead))
  where waiting + delayed + running + dead > 0;

-- To shrink a table's file, autovacuum would lock out the users' transactions that touch it.
alter table "mtaio".queue_state set (vacuum_truncate = off);
alter table "mtaio".job_body set (vacuum_truncate = off, toast.vacuum_truncate = off);
alter table "mtaio".job_inbox set (vacuum_truncate = off);
alter table "mtaio".job_attempt set (vacuum_truncate = off, toast.vacuum_truncate = off);
alter table "mtaio".job_group set (vacuum_truncate = off);

-- Setting it makes a commit wait for the disk.
create sequence "mtaio".job_flush;

$sql$; end if;
if installed < 2 then execute $sql$

-- This blocks no queries. It stops autovacuum, which only yields to a longer wait than alter.sql can afford.
lock table "mtaio".queue, "mtaio".queue_state, "mtaio".job_group, "mtaio".job_inbox, "mtaio".job in share update exclusive mode;

-- The sequences of routines/jobs/counters.sql. There is a fixed set, because DDL outside a migration would halt logical
-- replication, and conflict with a schema that was made from a dump.

create sequence "mtaio".job_server;
create sequence "mtaio".job_epoch;
do $$
begin
  for number in 0 .. 63 loop
    execute format('create sequence "mtaio".gauge_%s', number);
  end loop;
end $$;

$sql$; end if;

  execute $sql$

-- What jobs, leases and caches share.

-- Raises unless the schema serves a client that was written for this version.
create or replace function "mtaio".require_version(client bigint) returns void language plpgsql stable as $$
declare
  oldest_client constant int := 1;
begin
  if client not between oldest_client and "mtaio".schema_version() then
    raise 'the schema has version %, expected %', "mtaio".schema_version(), client
      using errcode = case when client < oldest_client then 'MT002' else 'MT001' end;
  end if;
end $$;

-- All times are microseconds since 1970, by the server's clock.
create or replace function "mtaio".now_micros() returns bigint language sql as $$
  select (date_part('epoch', clock_timestamp()) * 1e6)::bigint
$$;

-- Makes the current transaction wait at its commit until all earlier commits are durable.
--
-- A commit that has to be durable is never a `commit` statement, but the implicit one after the procedure has returned.
-- Inside the procedure, `statement_timeout` would end the wait for a synchronous standby with a mere warning.
create or replace function "mtaio"._flush() returns void language plpgsql
security definer set search_path = pg_catalog, pg_temp as $$
begin
  perform setval('"mtaio".job_flush', 1);
end $$;

-- What leases and cache entries share. Each of their calls is one statement, so a client that stalls holds no lock,
-- and nothing depends on the session. None of them ends with a `commit`: see `_flush`.

-- Commits, and starts a transaction that doesn't depend on the database's defaults.
create or replace procedure "mtaio".node_begin(version bigint, timeout_ms bigint) language plpgsql as $$
begin
  commit;
  set transaction isolation level read committed;
  perform "mtaio".require_version(version);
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
-- Deleting comes last in a call and skips locked rows, so it can't deadlock.
create or replace function "mtaio".node_cleanup_size(number bigint) returns int language sql immutable as $$
  select case when number % 16 = 1 then 64 else 0 end
$$;

-- The state of `Lease` and `Once`.

-- Executes a `LeaseRequest`. The reply is the caller's fencing token, or else the negated time that the lease has left.
create or replace procedure "mtaio".lease_hold(
  version bigint, timeout_ms bigint, number bigint,
  action bytea, key_ bytea, holder_ bytea, fence_ bigint, ttl_ bigint, queue_for bigint, retention bigint,
  inout reply bytea default null
) language plpgsql as $$
declare
  max_waiters constant int := 32;
  max_queue_for constant bigint := 10000000;
  caller text := encode(holder_, 'escape');
  stored "mtaio".lease;
  it "mtaio".lease;
  now_ bigint;
  joined_at bigint;
  others int;
  ahead int;
  is_granted bool := false;
begin
  call "mtaio".node_begin(version, timeout_ms);
  -- A row lock wouldn't cover a key that has no row yet.
  perform pg_advisory_xact_lock(hashtextextended(encode(key_, 'hex'), '"mtaio".lease'::regclass::oid::bigint));
  now_ := "mtaio".now_micros();
  select * into stored from "mtaio".lease where key = key_;
  if not found then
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
    insert into "mtaio".lease
      values (it.key, it.fence, it.holder, it.ends_at, it.ttl, it.waiters, greatest(it.ends_at, it.fence) + retention)
      on conflict (key) do update set
        fence = excluded.fence, holder = excluded.holder, ends_at = excluded.ends_at, ttl = excluded.ttl,
        waiters = excluded.waiters, delete_at = excluded.delete_at;
  end if;
  reply := int8send(case when is_granted then it.fence else least(now_ - it.ends_at, 0) end);

  delete from "mtaio".lease where key = any (array(
    select key from "mtaio".lease where delete_at < now_
    order by delete_at limit "mtaio".node_cleanup_size(number) for update skip locked));
end $$;

-- The entries of a `CacheNode`.
--
-- A write that its client has abandoned, after a timeout or a lost connection, must not take effect after a later call
-- of that client, which may use another connection. So a client numbers its writes, and each call names the highest
-- number that it has abandoned. The call first waits for the client's running writes, and revokes those that have yet to
-- arrive.

-- Starts the transaction of a call, once no write up to the number `abandoned` can take effect anymore.
create or replace procedure "mtaio".cache_begin(version bigint, timeout_ms bigint, client bigint, abandoned bigint)
language plpgsql as $$
declare
  day constant bigint := 86400000000;
  now_ bigint;
begin
  call "mtaio".node_begin(version, timeout_ms);
  if abandoned = 0 or exists (select from "mtaio".cache_client where id = client and revoked >= abandoned) then
    return;
  end if;
  perform pg_advisory_xact_lock(client);
  now_ := "mtaio".now_micros();
  insert into "mtaio".cache_client as old values (client, abandoned, now_ + day)
    on conflict (id) do update set revoked = greatest(old.revoked, abandoned), delete_at = excluded.delete_at;
  delete from "mtaio".cache_client where id = any (array(
    select id from "mtaio".cache_client where delete_at < now_ order by delete_at limit 16 for update skip locked));
  call "mtaio".node_begin(version, timeout_ms);
end $$;

-- Returns whether a write may run. If so, it can't be revoked until its transaction ends.
create or replace function "mtaio".cache_admit(client bigint, number bigint) returns bool language plpgsql as $$
begin
  perform pg_advisory_xact_lock_shared(client);
  return not exists (select from "mtaio".cache_client where id = client and revoked >= number);
end $$;

create or replace procedure "mtaio".cache_get(
  version bigint, timeout_ms bigint, client bigint, abandoned bigint,
  key_ bytea,
  inout reply bytea default null
) language plpgsql as $$
begin
  call "mtaio".cache_begin(version, timeout_ms, client, abandoned);
  select value into reply from "mtaio".cache where key_hash = sha256(key_) and expires_at > "mtaio".now_micros();
end $$;

-- Inserts or removes an entry. The reply is one byte that says whether it did, or null if the write was revoked. A null
-- `ttl` never expires.
create or replace procedure "mtaio".cache_write(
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
  call "mtaio".cache_begin(version, timeout_ms, client, abandoned);
  if not "mtaio".cache_admit(client, number) then
    return;
  end if;
  now_ := "mtaio".now_micros();
  ends_at := coalesce(now_ + ttl, never);

  if action = 'remove' then
    delete from "mtaio".cache where key_hash = hash and expires_at > now_;
  elsif expected is not null then
    update "mtaio".cache set value = value_, expires_at = ends_at
      where key_hash = hash and expires_at > now_ and value = expected;
  else
    insert into "mtaio".cache as old values (hash, key_, value_, ends_at)
      on conflict (key_hash) do update set value = excluded.value, expires_at = excluded.expires_at
      where action = 'insert' or old.expires_at <= now_;
  end if;
  is_done := found;
  if is_done and ttl = 0 then
    delete from "mtaio".cache where key_hash = hash;
  elsif not is_done then
    -- A retried call may find its work done by a commit that is not durable yet.
    perform "mtaio"._flush();
  end if;
  reply := boolsend(is_done);

  delete from "mtaio".cache where key_hash = any (array(
    select key_hash from "mtaio".cache where expires_at <= now_
    order by expires_at limit "mtaio".node_cleanup_size(number) for update skip locked));
end $$;

-- Visits up to 1,000 entries whose hash is greater than `after`, and removes those whose key has the prefix. The reply is
-- the last hash that it visited, empty if there was none, or null if the write was revoked.
create or replace procedure "mtaio".cache_clear(
  version bigint, timeout_ms bigint, client bigint, abandoned bigint, number bigint,
  prefix bytea, after bytea,
  inout reply bytea default null
) language plpgsql as $$
declare
  visited bytea[];
begin
  call "mtaio".cache_begin(version, timeout_ms, client, abandoned);
  if "mtaio".cache_admit(client, number) then
    visited := array(select key_hash from "mtaio".cache where key_hash > after order by key_hash limit 1000);
    delete from "mtaio".cache where key_hash = any (visited) and substring(key for length(prefix)) = prefix;
    reply := coalesce(visited[cardinality(visited)], '');
    perform "mtaio"._flush();
  end if;
end $$;

-- The sequences. Unlike rows, users' transactions can read and raise them without locks or serialization failures. But
-- logical replication and partial restores leave them behind, so they repair themselves.

-- Identifies this copy of the schema and this run of the server.
create or replace function "mtaio"._server_id() returns bigint language sql stable as $$
  select (date_part('epoch', pg_postmaster_start_time()) * 1e6)::bigint + '"mtaio".job_inbox'::regclass::oid::bigint
$$;

-- Returns the current epoch, or null if none has begun on this server.
--
-- Within an epoch, transaction ids are comparable and the counters only grow. The epoch is also the counters' first value.
create or replace function "mtaio"._epoch() returns bigint language sql as $$
  select case
    when pg_sequence_last_value('"mtaio".job_server') = "mtaio"._server_id() then pg_sequence_last_value('"mtaio".job_epoch')
  end
$$;

-- Returns the current epoch, and begins one after a restart, a failover, a restore or a move. `known` is the epoch
-- that a queue has stored: a later one shows that another server has been the primary since this one's epoch began.
--
-- The counters jump to the time in microseconds. That exceeds every number that another server has issued, and needs no
-- look at the tables, which could fail a SERIALIZABLE transaction.
create or replace function "mtaio"._ensure_epoch(known bigint) returns bigint language plpgsql as $$
declare
  epoch bigint;
begin
  loop
    epoch := "mtaio"._epoch();
    exit when epoch >= coalesce(known, 0);
    begin
      if not pg_try_advisory_xact_lock('"mtaio".job_epoch'::regclass::oid::int, 0) then
        perform pg_sleep(0.001);
      elsif "mtaio"._epoch() is not distinct from epoch then
        epoch := 1 + greatest(
          "mtaio".now_micros(), known,
          pg_sequence_last_value('"mtaio".job_body_number'), pg_sequence_last_value('"mtaio".job_inbox_number'));
        perform setval('"mtaio".job_body_number', epoch), setval('"mtaio".job_inbox_number', epoch), setval('"mtaio".job_epoch', epoch);
        perform setval('"mtaio".job_server', "mtaio"._server_id());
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
create or replace function "mtaio"._gauge(queue_id int) returns regclass language sql stable as $$
  select ('"mtaio".gauge_' || (queue_id % 64)::text)::regclass
$$;

-- Returns the number of jobs by a queue's gauge, or null if the gauge is unset or measures another queue.
create or replace function "mtaio"._read_gauge(queue_id int) returns bigint language plpgsql as $$
declare
  value constant bigint := pg_sequence_last_value("mtaio"._gauge(queue_id));
begin
  return case when value >> 32 = queue_id then value & 4294967295 end;
end $$;

create or replace function "mtaio"._set_gauge(queue_id int, jobs bigint) returns void language plpgsql as $$
begin
  perform setval("mtaio"._gauge(queue_id), (queue_id::bigint << 32) + jobs);
end $$;

-- Returns the number of jobs that `max_jobs` limits.
create or replace function "mtaio"._job_count(q "mtaio".queue_state) returns bigint language sql immutable as $$
  select q.waiting + q.delayed + q.running + q.backlog
$$;

-- Groups: their rows, and which of them is served next.

-- Returns a group, which is empty if it has no row.
create or replace function "mtaio"._group(queue_id int, group_name bytea) returns "mtaio".job_group language plpgsql as $$
declare
  g "mtaio".job_group;
begin
  select * into g from "mtaio".job_group where queue = queue_id and name = group_name order by version desc limit 1;
  if not found then
    g := row(queue_id, group_name, 0, 0, 0, 0, 0, '{0,0,0}', '{0,0,0}', '{null,null,null}', false, 0, false, null);
  end if;
  return g;
end $$;

-- Replaces the rows `olds` by `news`, after deriving their turns and timers, and updates the queue's counts of groups.
create or replace function "mtaio"._put_groups(inout q "mtaio".queue_state, olds "mtaio".job_group[], news "mtaio".job_group[])
language plpgsql as $$
declare
  -- An empty group stays for a moment. Otherwise, each lookup of a group that is often empty would walk its deleted rows.
  grace constant bigint := 1000000;
  never constant bigint := 9223372036854775807;
  was "mtaio".job_group;
  g "mtaio".job_group;
  has_jobs boolean;
  settled "mtaio".job_group[] := '{}';
begin
  for i in 1 .. cardinality(news) loop
    was := olds[i];
    g := news[i];
    has_jobs := g.waiting + g.delayed + g.running + g.dead > 0;
    g.is_blocked := g.is_paused or g.not_before > q.now;
    if g.is_blocked then
      g.timer := case when g.is_paused then never else g.not_before end;
      q.first_unblock := least(q.first_unblock, nullif(g.timer, never));
    elsif has_jobs then
      g.timer := null;
    else
      g.timer := greatest(q.now + grace, g.not_before + q.rate_window);
      q.first_group_expiry := least(q.first_group_expiry, g.timer);
    end if;

    for p in 1 .. 3 loop
      continue when g.ready[p] = 0 and was.turns[p] is null;
      if g.is_blocked or g.ready[p] = 0 then
        g.turns[p] := null;
      elsif g.turns[p] is null then
        q.clock := q.clock + 1;
        g.turns[p] := q.clock;
      end if;
      q.eligible[p] := q.eligible[p] + (g.turns[p] is not null)::int - (was.turns[p] is not null)::int;
      q.idle[p] := q.idle[p] + (g.turns[p] is not null and g.running = 0)::int
        - (was.turns[p] is not null and was.running = 0)::int;
      if q.idle[p] = 0 then
        q.first_idle_turn[p] := null;
      elsif g.running = 0 then
        q.first_idle_turn[p] := least(q.first_idle_turn[p], g.turns[p]);
      end if;
    end loop;

    if g.name <> '' then
      q.groups := q.groups + has_jobs::int - (was.waiting + was.delayed + was.running + was.dead > 0)::int;
      q.blocked_groups := q.blocked_groups + g.is_blocked::int - was.is_blocked::int;
    end if;
    q.clock := q.clock + 1;
    g.version := q.clock;
    if g.running > 0 then
      q.first_active_group := least(q.first_active_group, g.version);
    end if;
    settled := settled || g;
  end loop;

  delete from "mtaio".job_group where ctid = any(array(
    select (select ctid from "mtaio".job_group where queue = q.queue and name = stale.name and version = stale.version)
    from unnest(olds) stale where stale.version > 0));
  insert into "mtaio".job_group select * from unnest(settled);
end $$;

-- Returns the first eligible groups of a priority, by running jobs and then by turn.
create or replace function "mtaio"._next_groups(q "mtaio".queue_state, p int, wanted bigint) returns "mtaio".job_group[]
language plpgsql as $$
declare
  idle bigint := least(wanted, q.idle[p]);
  active bigint := least(wanted - idle, q.eligible[p] - q.idle[p]);
  groups "mtaio".job_group[] := '{}';
begin
  if idle > 0 then
    groups := array(
      (select g from "mtaio".job_group g
        where p = 1 and queue = q.queue and running = 0 and turns[1] >= q.first_idle_turn[1] order by turns[1] limit idle)
      union all
      (select g from "mtaio".job_group g
        where p = 2 and queue = q.queue and running = 0 and turns[2] >= q.first_idle_turn[2] order by turns[2] limit idle)
      union all
      (select g from "mtaio".job_group g
        where p = 3 and queue = q.queue and running = 0 and turns[3] >= q.first_idle_turn[3] order by turns[3] limit idle));
  end if;
  -- There are no more active groups than workers, so these can be sorted.
  if active > 0 then
    groups := groups || array(
      select g from "mtaio".job_group g
      where queue = q.queue and running > 0 and version >= q.first_active_group
        and turns[p] is not null and (running >= q.max_running_per_group) is not true
      order by running, turns[p] limit active);
  end if;
  return groups;
end $$;

-- Returns when the next job of a group became ready.
create or replace function "mtaio"._ready_since(g "mtaio".job_group, p int) returns bigint language plpgsql as $$
begin
  return (
    select since from "mtaio".job
    where queue = g.queue and state = 'waiting' and group_name = g.name and priority = p and turn >= g.first_ready[p]
    order by turn limit 1);
end $$;

-- Unblocks the groups whose "not before" time has come, and deletes those that have been empty for long enough.
create or replace function "mtaio"._advance_groups(inout q "mtaio".queue_state) language plpgsql as $$
declare
  groups "mtaio".job_group[];
begin
  if q.first_unblock <= q.now then
    groups := array(
      select g from "mtaio".job_group g
      where queue = q.queue and is_blocked and timer between q.first_unblock and q.now
      order by timer limit "mtaio"._batch_size());
    q := "mtaio"._put_groups(q, groups, groups);
  end if;
  if q.first_group_expiry <= q.now then
    delete from "mtaio".job_group where ctid = any(array(
      select ctid from "mtaio".job_group
      where queue = q.queue and not is_blocked and timer between q.first_group_expiry and q.now
      order by timer limit "mtaio"._batch_size()));
    q.first_group_expiry := (
      select timer from "mtaio".job_group
      where queue = q.queue and not is_blocked and timer >= q.first_group_expiry order by timer limit 1);
  end if;
end $$;

-- The state transitions of jobs. They work on arrays, because a statement costs several times as much as a row.

-- How many jobs or groups one call moves for each reason, so that a backlog doesn't hold the lock for long.
--
-- A call that `statement_timeout` cancels leaves the same work to the next one. So there is a job for every 2 ms of it.
create or replace function "mtaio"._batch_size() returns int language sql stable as $$
  select greatest(least(nullif(date_part('epoch', current_setting('statement_timeout')::interval), 0) * 500, 1024), 16)::int
$$;

-- How many jobs of a batch take as long as a step that needs statements of its own.
create or replace function "mtaio"._slow_step_cost() returns int language sql immutable as 'select 16';

-- Stores jobs in place of those with the same ids, and updates the counts and bounds of the queue and the groups.
-- Every change of a job's state goes through here.
create or replace function "mtaio"._put_jobs(inout q "mtaio".queue_state, jobs "mtaio".job[]) language plpgsql as $$
declare
  previous "mtaio".job[];
  change record;
  p int;
  g "mtaio".job_group;
  olds "mtaio".job_group[] := '{}';
  news "mtaio".job_group[] := '{}';
begin
  if cardinality(jobs) = 0 then
    return;
  end if;
  with deleted as (
    delete from "mtaio".job where ctid = any(array(
      select (select ctid from "mtaio".job where queue = q.queue and id = changed.id) from unnest(jobs) changed))
    returning job
  )
  select array_agg(job) into previous from deleted;
  insert into "mtaio".job select * from unnest(jobs);

  for change in
    select group_name, priority,
      sum(sign * (state = 'waiting')::int) as waiting,
      sum(sign * (state = 'delayed')::int) as delayed,
      sum(sign * (state = 'running')::int) as running,
      sum(sign * (state = 'dead')::int) as dead,
      sum(sign * (state > 'dead')::int) as remembered,
      sum(sign * (state = 'waiting' and turn is not null)::int) as ready,
      sum(sign * coalesce(length(result), 0)) as result_bytes,
      count(turn) filter (where sign = 1 and state = 'running') as taken,
      max(turn) filter (where sign = 1 and state = 'running') as next_turn,
      max(turn) filter (where sign = -1 and state = 'waiting') as last_taken,
      min(turn) filter (where sign = 1 and state = 'waiting') as first_ready,
      min(at) filter (where sign = 1 and state = 'delayed') as first_due,
      min(at) filter (where sign = 1 and state > 'dead') as first_forget,
      min(at) filter (where sign = 1 and result is not null) as first_result
    from (select 1 as sign, * from unnest(jobs) union all select -1, * from unnest(previous)) changed
    group by group_name, priority
    order by group_name
  loop
    q.waiting := q.waiting + change.waiting;
    q.delayed := q.delayed + change.delayed;
    q.running := q.running + change.running;
    q.dead := q.dead + change.dead;
    q.remembered := q.remembered + change.remembered;
    q.result_bytes := q.result_bytes + change.result_bytes;
    q.first_due := least(q.first_due, change.first_due);
    q.first_forget := least(q.first_forget, change.first_forget);
    q.first_result := least(q.first_result, change.first_result);

    if g.name is distinct from change.group_name then
      g := "mtaio"._group(q.queue, change.group_name);
      olds := olds || g;
    end if;
    p := change.priority;
    g.waiting := g.waiting + change.waiting;
    g.delayed := g.delayed + change.delayed;
    g.running := g.running + change.running;
    g.dead := g.dead + change.dead;
    if change.taken > 0 then
      g.turns[p] := change.next_turn;
      g.first_ready[p] := change.last_taken + 1;
      if q.rate_interval is not null then
        g.not_before := greatest(g.not_before, q.now - q.rate_window) + change.taken * q.rate_interval;
      end if;
    elsif g.ready[p] = 0 and change.ready > 0 then
      g.turns[p] := change.first_ready;
      g.first_ready[p] := change.first_ready;
    end if;
    g.ready[p] := g.ready[p] + change.ready;
    news[cardinality(olds)] := g;
  end loop;
  q := "mtaio"._put_groups(q, olds, news);
end $$;

-- Makes jobs wait, in this order. A job without a place joins the end of its key's queue; one with a place is the head.
create or replace function "mtaio"._enqueue(inout q "mtaio".queue_state, jobs "mtaio".job[]) language plpgsql as $$
declare
  entry record;
  j "mtaio".job;
  waiting "mtaio".job[] := '{}';
begin
  for entry in
    select j_, case when (j_).key is not null and (j_).place is null then
        row_number() over (partition by (j_).key order by i) > 1 or (
          select state < 'dead' from "mtaio".job
          where queue = q.queue and key = (j_).key and place is not null order by place desc limit 1)
      end as is_key_busy
    from (select unnest(jobs) as j_, generate_subscripts(jobs, 1) as i) numbered
    order by i
  loop
    j := entry.j_;
    q.clock := q.clock + 1;
    j.state := 'waiting';
    j.at := q.clock;
    j.since := q.now;
    j.turn := case when entry.is_key_busy is not true then q.clock end;
    j.place := case when j.key is not null then coalesce(j.place, q.clock) end;
    waiting := waiting || j;
  end loop;
  q := "mtaio"._put_jobs(q, waiting);
end $$;

-- Stores jobs whose `state` was just changed to anything but running, with all that follows: the next job of the key
-- becomes ready, an ended job loses its body, and a successor takes over the id.
--
-- A job that ends behind the head of its key must have no place, and must not be passed together with that head.
create or replace function "mtaio"._move(inout q "mtaio".queue_state, jobs "mtaio".job[]) language plpgsql as $$
declare
  entry record;
  j "mtaio".job;
  moved "mtaio".job[] := '{}';
  bodies bigint[] := '{}';
  with_steps bigint[] := '{}';
  successor "mtaio".new_job;
  successors "mtaio".new_job[] := '{}';
begin
  for entry in
    select j_, case when (j_).state >= 'dead' and (j_).place is not null then (
        select job from "mtaio".job
        where queue = q.queue and key = (j_).key and place > (j_).place order by place limit 1)
      end as next_of_key
    from (select unnest(jobs) as j_) listed
  loop
    j := entry.j_;
    q.clock := q.clock + 1;
    j.turn := null;
    j.pending := null;
    if j.state >= 'dead' and (j.successor).id is not null then
      successor := j.successor;
      successor.arrived_at := q.now;
      successor.inbox_number := null;
      successors := successors || successor;
      j.state := 'cancelled';
    end if;

    if j.state = 'waiting' then
      j.at := q.clock;
      j.turn := q.clock;
      j.since := q.now;
    elsif j.state = 'dead' then
      j.at := q.clock;
    elsif j.state > 'dead' then
      j.at := q.now + j.remember;
      j.fence := null;
      j.error := null;
      j.progress := null;
      bodies := bodies || j.body;
      if j.has_steps then
        with_steps := with_steps || j.body;
      end if;
    end if;
    moved := moved || j;

    if (entry.next_of_key).id is not null then
      j := entry.next_of_key;
      j.turn := q.clock;
      j.since := q.now;
      moved := moved || j;
    end if;
  end loop;

  q := "mtaio"._put_jobs(q, moved);
  if cardinality(bodies) > 0 then
    delete from "mtaio".job_body where number = any(bodies);
  end if;
  if cardinality(with_steps) > 0 then
    delete from "mtaio".job_step where body = any(with_steps);
  end if;
  q := "mtaio"._insert_jobs(q, successors);
end $$;

-- Ends jobs that are not running, and have no successors, as cancelled.
create or replace function "mtaio"._cancel_jobs(inout q "mtaio".queue_state, jobs "mtaio".job[]) language plpgsql as $$
declare
  j "mtaio".job;
  heads "mtaio".job[] := '{}';
  others "mtaio".job[] := '{}';
  is_head boolean;
begin
  foreach j in array jobs loop
    is_head := j.place is not null and (j.state = 'delayed' or j.turn is not null);
    j.state := 'cancelled';
    if is_head then
      heads := heads || j;
    else
      j.place := null;
      others := others || j;
    end if;
  end loop;
  q := "mtaio"._move(q, others);
  q := "mtaio"._move(q, heads);
end $$;

-- New jobs: deduplication, limits, replacements and successors.

-- Stores jobs under distinct ids that are free, or whose jobs have ended.
create or replace function "mtaio"._insert_jobs(inout q "mtaio".queue_state, pushes "mtaio".new_job[]) language plpgsql as $$
declare
  n "mtaio".new_job;
  j "mtaio".job;
  delayed "mtaio".job[] := '{}';
  due "mtaio".job[] := '{}';
  inbox_numbers bigint[] := '{}';
  parked "mtaio".job[] := '{}';
  ready "mtaio".job[] := '{}';
begin
  if cardinality(pushes) = 0 then
    return;
  end if;
  j.queue := q.queue;
  j.state := 'delayed';
  j.attempts := 0;
  j.has_steps := false;
  j.is_cancelling := false;
  j.is_removed := false;
  j.is_result_evicted := false;
  foreach n in array pushes loop
    q.clock := q.clock + 1;
    j.number := q.clock;
    j.id := n.id;
    j.key := n.key;
    j.group_name := n.group_name;
    j.priority := n.priority;
    j.body := n.body;
    j.size := n.size;
    j.pushed_at := n.pushed_at;
    j.remember := n.remember;
    j.at := greatest(n.due_at, n.arrived_at);
    if n.due_at > n.arrived_at then
      delayed := delayed || j;
    else
      due := due || j;
      inbox_numbers := inbox_numbers || n.inbox_number;
    end if;
  end loop;
  q := "mtaio"._put_jobs(q, delayed);

  -- A job must not overtake an earlier one of its key that is still in the inbox, or is due but still delayed. It is
  -- parked among the delayed jobs instead, which join their keys in the order of their times.
  if q.backlog > 0 or q.first_due <= q.now then
    for i in 1 .. cardinality(due) loop
      j := due[i];
      if j.key is not null and "mtaio"._has_earlier_job(q, j, inbox_numbers[i]) then
        parked := parked || j;
      else
        ready := ready || j;
      end if;
    end loop;
    q := "mtaio"._put_jobs(q, parked);
    due := ready;
  end if;
  q := "mtaio"._enqueue(q, due);
end $$;

create or replace function "mtaio"._has_earlier_job(q "mtaio".queue_state, j "mtaio".job, inbox_number bigint) returns boolean
language plpgsql as $$
begin
  if q.first_due <= j.at then
    if j.at >= (
      select at from "mtaio".job
      where queue = q.queue and state = 'delayed' and place is null and key = j.key and at >= q.first_due order by at limit 1)
    then
      return true;
    end if;
  end if;
  -- A job from the front of the inbox has nothing before it.
  if q.backlog = 0 or inbox_number < q.first_inbox then
    return false;
  end if;
  return exists(
    select from (
      select number from "mtaio".job_inbox
      where queue = q.name and (push).key = j.key and number >= q.first_inbox order by number limit 1) first
    where inbox_number is null or first.number < inbox_number);
end $$;

-- Returns the limit that rejects one more job, as {"what", "found", "limit"}, or null. `jobs` is the queue's number of jobs,
-- and `more_in_group` is how many of them the group's row doesn't count yet.
create or replace function "mtaio"._reached_limit(q "mtaio".queue_state, jobs bigint, group_name bytea, more_in_group bigint)
returns json language plpgsql as $$
declare
  max_dead bigint := q.max_dead;
  g "mtaio".job_group;
  in_group bigint;
begin
  if q.max_dead_per_group is not null then
    max_dead := max_dead + greatest(q.max_jobs - jobs, 0);
  end if;
  if jobs >= q.max_jobs then
    return json_build_object('what', 'jobs', 'found', jobs, 'limit', q.max_jobs);
  elsif q.dead >= max_dead then
    return json_build_object('what', 'dead jobs', 'found', q.dead, 'limit', max_dead);
  elsif q.max_jobs_per_group is null and q.max_dead_per_group is null then
    return null;
  end if;
  g := "mtaio"._group(q.queue, group_name);
  in_group := g.waiting + g.delayed + g.running + more_in_group;
  if in_group >= q.max_jobs_per_group then
    return json_build_object('what', 'jobs in the group', 'found', in_group, 'limit', q.max_jobs_per_group);
  elsif g.dead >= q.max_dead_per_group then
    return json_build_object('what', 'dead jobs in the group', 'found', g.dead, 'limit', q.max_dead_per_group);
  end if;
  return null;
end $$;

-- Makes `n` replace `j`, which is waiting, delayed or running, or makes it the successor of `j`.
create or replace function "mtaio"._replace(inout q "mtaio".queue_state, j "mtaio".job, n "mtaio".new_job) language plpgsql as $$
declare
  has_started boolean := j.state = 'running' or j.attempts > 0 or j.has_steps or (j.successor).id is not null;
  inherited bigint := case when has_started then (j.successor).pushed_at else j.pushed_at end;
begin
  if inherited is not null then
    n.pushed_at := inherited;
    n.due_at := least(n.due_at, inherited + n.max_postponement);
  end if;
  if has_started then
    delete from "mtaio".job_body where number = (j.successor).body;
    update "mtaio".job set successor = n where queue = q.queue and id = j.id;
  -- A job that is due has its position in its key, even if it is still parked behind a backlog.
  elsif (j.state = 'waiting' or j.at <= q.now) and n.due_at <= q.now
    and (j.key, j.group_name, j.priority) is not distinct from (n.key, n.group_name, n.priority)
  then
    delete from "mtaio".job_body where number = j.body;
    update "mtaio".job set body = n.body, size = n.size, remember = n.remember, error = null, progress = null
      where queue = q.queue and id = j.id;
  else
    q := "mtaio"._cancel_jobs(q, array[j]);
    q := "mtaio"._insert_jobs(q, array[n]);
  end if;
end $$;

-- Pushes jobs in order. Returns {"is_new", "state"} or {"full"} for each, or null after a rejected job of the same caller.
-- Limits don't apply to jobs from the inbox, whose transactions have committed.
create or replace function "mtaio"._push_jobs(inout q "mtaio".queue_state, pushes "mtaio".new_job[], out results json[])
language plpgsql as $$
declare
  entry record;
  n "mtaio".new_job;
  holder "mtaio".job;
  reached json;
  rejected_caller int;
  -- Jobs are collected for as long as nothing depends on them.
  accepted "mtaio".new_job[] := '{}';
  accepted_ids bytea[] := '{}';
  accepted_groups bytea[] := '{}';
  has_group_limit boolean := q.max_jobs_per_group is not null;
  earlier "mtaio".new_job;
begin
  results := '{}';
  for entry in
    select n_, row_number() over (partition by (n_).id order by i) > 1 as is_repeated,
      (select job from "mtaio".job where queue = q.queue and id = (n_).id) as holder
    from (select unnest(pushes) as n_, generate_subscripts(pushes, 1) as i) numbered
    order by i
  loop
    n := entry.n_;
    holder := entry.holder;
    if n.caller = rejected_caller then
      results := array_append(results, null);
      continue;
    end if;
    if n.replaces and (entry.is_repeated or holder.id is not null) then
      q := "mtaio"._insert_jobs(q, accepted);
      accepted := '{}';
      accepted_ids := '{}';
      accepted_groups := '{}';
      holder := "mtaio"._job(q, n.id);
    elsif entry.is_repeated then
      holder := "mtaio"._job(q, n.id);
    end if;
    earlier := case when entry.is_repeated then accepted[array_position(accepted_ids, n.id)] end;

    -- A restore under version 1 has put this push into the inbox again. Its first copy is stored, or has been replaced.
    if n.inbox_number is not null then
      continue when n.body in (earlier.body, holder.body, (holder.successor).body);
      if n.replaces and holder.id is not null then
        continue when not exists(select from "mtaio".job_body where number = n.body);
      end if;
    end if;

    if earlier.id is not null or not n.replaces and "mtaio"._is_known(holder, q.now) then
      results := results || json_build_object('is_new', false, 'state', case
        when earlier.id is null then "mtaio"._shown_state(holder)
        when earlier.due_at > q.now then 'delayed' else 'waiting'
      end);
      if n.inbox_number is not null then
        delete from "mtaio".job_body where number = n.body;
      end if;
      continue;
    elsif holder.state < 'dead' then
      q := "mtaio"._replace(q, holder, n);
      results := results || json_build_object('is_new', true, 'state', "mtaio"._shown_state("mtaio"._job(q, n.id)));
      continue;
    end if;

    if n.inbox_number is null then
      reached := "mtaio"._reached_limit(
        q, "mtaio"._job_count(q) + cardinality(accepted), n.group_name,
        case when has_group_limit then cardinality(array_positions(accepted_groups, n.group_name)) else 0 end);
      if reached is not null then
        results := results || json_build_object('full', reached);
        rejected_caller := n.caller;
        continue;
      end if;
      accepted_groups := accepted_groups || n.group_name;
      results := results || json_build_object(
        'is_new', true, 'state', case when n.due_at > q.now then 'delayed' else 'waiting' end);
    end if;
    if holder.state = 'dead' then
      q := "mtaio"._cancel_jobs(q, array[holder]);
    end if;
    accepted := accepted || n;
    accepted_ids := accepted_ids || n.id;
  end loop;
  q := "mtaio"._insert_jobs(q, accepted);
end $$;

-- Reads a job of a request, whose due time is either `due_at` or `delay` from now, and gives it a body number.
create or replace function "mtaio"._parse_push(request jsonb, pushed_at bigint) returns "mtaio".new_job language plpgsql as $$
declare
  n "mtaio".new_job := jsonb_populate_record(null::"mtaio".new_job, request);
begin
  n.body := nextval('"mtaio".job_body_number');
  n.pushed_at := pushed_at;
  n.arrived_at := pushed_at;
  n.due_at := coalesce(n.due_at, pushed_at + (request->'delay')::bigint);
  return n;
end $$;

-- The call `push`.
create or replace function "mtaio"._push(inout q "mtaio".queue_state, jobs jsonb, out reply json) language plpgsql as $$
declare
  pushes "mtaio".new_job[] := array(select "mtaio"._parse_push(value, q.now) from jsonb_array_elements(jobs));
  done record := "mtaio"._push_jobs(q, pushes);
begin
  q := done.q;
  reply := to_json(done.results);
  -- Only the jobs that are still there get their bodies, so a rejected push writes nothing.
  insert into "mtaio".job_body (number, payload, attributes)
    select (n).body, (request->>'payload')::bytea, (request->>'attributes')::bytea
    from (select unnest(pushes) as n, jsonb_array_elements(jobs) as request) pushed
    where (select (n).body in (body, (successor).body) from "mtaio".job where queue = q.queue and id = (n).id);
end $$;

-- The inbox: pushes that users' transactions have committed, and that the lock holder has yet to admit.
--
-- Rows are numbered at commit, so their order is that of the commits. But a transaction can draw its numbers and become
-- visible only after later ones. So the queue stores the snapshot of its last look, and the next look starts by finding
-- the transactions that this snapshot couldn't see.

-- Returns the numbers of the rows that have become visible since a snapshot. Rows that were restored from another server
-- may have ids of transactions that are yet to come.
create or replace function "mtaio"._new_in_inbox(queue_name bytea, seen pg_snapshot) returns setof bigint
language sql stable as $$
  select number from "mtaio".job_inbox
  where queue = queue_name and xid >= pg_snapshot_xmax(seen) and xid < pg_snapshot_xmax(pg_current_snapshot())
  union all
  select number from "mtaio".job_inbox where queue = queue_name and xid = any(array(select pg_snapshot_xip(seen)))
$$;

-- How many rows of the inbox one call counts.
create or replace function "mtaio"._max_counted() returns int language sql stable as 'select 64 * "mtaio"._batch_size()';

-- Admits a batch of committed pushes, and in any case some with the ids that the call is about.
create or replace function "mtaio"._drain_inbox(inout q "mtaio".queue_state, ids bytea[]) language plpgsql as $$
declare
  epoch constant bigint := "mtaio"._ensure_epoch(q.inbox_epoch);
  batch_size constant int := "mtaio"._batch_size();
  max_counted constant int := "mtaio"._max_counted();
  front record;
  admitted int;
  last bigint;
begin
  -- The stored snapshot may be another server's, so start over.
  if q.inbox_epoch is distinct from epoch then
    q.inbox_epoch := epoch;
    q.inbox_snapshot := pg_current_snapshot();
    q.first_inbox := 0;
    q.inbox_counted := 0;
    q.backlog := 0;
  end if;

  -- This must be one statement. With two snapshots, the second could see a commit whose predecessor the first had missed.
  select arrived.*, batch.*, pg_current_snapshot()::text as snapshot,
    case when batch.pushes is not null then (
      select number from "mtaio".job_inbox where queue = q.name and number >= 0 order by number desc limit 1)
    end as newest
  into front
  from (
    select count(*) = max_counted as is_cut_short, min(number) as first,
      count(*) filter (where number between epoch and q.inbox_counted - 1) as late
    from (select number from "mtaio"._new_in_inbox(q.name, q.inbox_snapshot::pg_snapshot) number limit max_counted) unseen
  ) arrived, lateral (
    select array_agg(ctid) as rows, array_agg(push) as pushes from (
      select ctid, push from "mtaio".job_inbox
      where queue = q.name and number >= case when is_cut_short then 0 else least(q.first_inbox, arrived.first) end
      order by number limit batch_size) first
  ) batch;
  if front.pushes is null then
    q.backlog := 0;
    q.inbox_counted := 0;
    return;
  end if;

  q.inbox_snapshot := front.snapshot;
  admitted := "mtaio"._fitting_pushes(q, front.pushes);
  last := (front.pushes[admitted]).inbox_number;
  if last = front.newest and admitted = cardinality(front.pushes) then
    q.backlog := 0;
    q.inbox_counted := 0;
    q.first_inbox := greatest(q.first_inbox, last + 1);
    q := "mtaio"._admit(q, front.rows, front.pushes);
    return;
  end if;

  q.backlog := case when front.is_cut_short then 0 else q.backlog + front.late end;
  q := "mtaio"._count_backlog(
    q, greatest(case when not front.is_cut_short then q.inbox_counted end, (front.pushes[1]).inbox_number), front.newest);
  q.first_inbox := last;
  q := "mtaio"._admit(q, front.rows[:admitted], front.pushes[:admitted]);
  q := "mtaio"._admit_early(q, ids, front.newest);
end $$;

-- Adds rows with numbers from `first` to `newest` to the backlog. A huge transaction takes several calls to count.
create or replace function "mtaio"._count_backlog(inout q "mtaio".queue_state, first bigint, newest bigint)
language plpgsql as $$
declare
  counted record;
begin
  select count(*) as rows, max(number) + 1 as next into counted from (
    select number from "mtaio".job_inbox where queue = q.name and number between first and newest
    order by number limit "mtaio"._max_counted()) uncounted;
  q.backlog := greatest(q.backlog + counted.rows, 1);
  q.inbox_counted := coalesce(counted.next, first);
end $$;

-- Returns how many of the first pushes fit into one batch. Replacing a job costs as much as many new ones.
create or replace function "mtaio"._fitting_pushes(q "mtaio".queue_state, pushes "mtaio".new_job[]) returns int
language plpgsql as $$
declare
  room int := "mtaio"._batch_size();
  n "mtaio".new_job;
  ids bytea[] := '{}';
begin
  foreach n in array pushes loop
    room := room - case
      when n.replaces and (n.id = any(ids) or ("mtaio"._job(q, n.id)).id is not null) then "mtaio"._slow_step_cost() else 1
    end;
    exit when room < 0;
    ids := ids || n.id;
  end loop;
  return cardinality(ids);
end $$;

-- Moves rows from the inbox to the queue. A backlog stays above zero until a call finds the inbox empty.
create or replace function "mtaio"._admit(inout q "mtaio".queue_state, rows tid[], pushes "mtaio".new_job[])
language plpgsql as $$
begin
  delete from "mtaio".job_inbox where ctid = any(rows);
  if q.backlog > 0 then
    q.backlog := greatest(q.backlog - (select count(*) from unnest(pushes) where inbox_number < q.inbox_counted), 1);
  end if;
  q := ("mtaio"._push_jobs(q, pushes)).q;
end $$;

-- Admits pushes ahead of a backlog, so that the call sees its own ids, and other groups and priorities go ahead.
-- A row after `newest` has to wait, since the call may have missed the commit before it.
create or replace function "mtaio"._admit_early(inout q "mtaio".queue_state, ids bytea[], newest bigint)
language plpgsql as $$
declare
  lanes constant record := "mtaio"._first_of_each_lane(q);
  -- One id may have been pushed any number of times.
  rows_per_id constant int := greatest("mtaio"._batch_size() / greatest(cardinality(ids), 1), 1);
  chosen record;
  fitting int;
begin
  q := lanes.q;
  select array_agg(row order by rank, number) as rows, array_agg(push order by rank, number) as pushes into chosen
  from (
    select distinct on (early.row) early.row, push, number, first_rank + nth as rank
    from (select unnest(ids), 0, rows_per_id union all select unnest(lanes.ids), 1, 1) wanted(id, first_rank, max_rows),
      lateral (
        select ctid as row, push, number, row_number() over (order by number) as nth from "mtaio".job_inbox
        where queue = q.name and (push).id = wanted.id and number >= q.first_inbox
        order by number limit wanted.max_rows) early
    where number <= newest
    order by early.row, rank
  ) ranked;
  if chosen.rows is not null then
    fitting := "mtaio"._fitting_pushes(q, chosen.pushes);
    q := "mtaio"._admit(
      q, chosen.rows[:fitting], array(select n from unnest(chosen.pushes[:fitting]) n order by n.inbox_number));
  end if;
end $$;

-- Returns whether a call has to wait for pushes of its ids. A change must come after all of them, and a read needs the first.
create or replace function "mtaio"._needs_more_of_inbox(q "mtaio".queue_state, ids bytea[], is_write boolean) returns boolean
language plpgsql as $$
declare
  wanted bytea;
begin
  foreach wanted in array ids loop
    continue when not is_write and "mtaio"._is_known("mtaio"._job(q, wanted), q.now);
    if exists(select from "mtaio".job_inbox where queue = q.name and (push).id = wanted and number >= q.first_inbox) then
      return true;
    end if;
  end loop;
  return false;
end $$;

-- Returns the first ids in the inbox for each combination of group and priority, taking turns if there are many.
create or replace function "mtaio"._first_of_each_lane(inout q "mtaio".queue_state, out ids bytea[]) language plpgsql as $$
declare
  max_lanes constant int := 32;
  ids_per_lane constant int := greatest("mtaio"._batch_size() / (2 * max_lanes), 1);
  lane "mtaio".new_job;
begin
  ids := '{}';
  for i in 1 .. max_lanes loop
    lane := (
      select push from "mtaio".job_inbox
      where queue = q.name and (push).group_name is not null and number >= q.first_inbox
        and ((push).group_name, (push).priority) >= (q.inbox_group, q.inbox_priority + 1)
      order by (push).group_name, (push).priority limit 1);
    q.inbox_group := coalesce(lane.group_name, '');
    q.inbox_priority := coalesce(lane.priority, 0);
    exit when lane.id is null;
    ids := ids || array(
      select (push).id from "mtaio".job_inbox
      where queue = q.name and (push).group_name = lane.group_name and (push).priority = lane.priority and number >= q.first_inbox
      order by number limit ids_per_lane);
  end loop;
end $$;

-- Returns the time up to which delayed jobs may join their keys without overtaking a job in the inbox.
create or replace function "mtaio"._due_until(q "mtaio".queue_state) returns bigint language plpgsql as $$
begin
  if q.backlog = 0 then
    return q.now;
  end if;
  return least(q.now, (
    select (push).arrived_at - 1 from "mtaio".job_inbox
    where queue = q.name and number >= q.first_inbox order by number limit 1));
end $$;

-- What happens with time: leases expire, jobs become due, and ids and results are forgotten. Calls do this on their way.

create or replace function "mtaio"._advance(inout q "mtaio".queue_state) language plpgsql as $$
declare
  due_until bigint;
begin
  q := "mtaio"._advance_groups(q);
  if q.first_lease <= q.now then
    q := "mtaio"._end_attempts(q, array(
      select row(id, fence, 'expired', null, null, null)::"mtaio".job_outcome from "mtaio".job
      where queue = q.queue and state = 'running' and at between q.first_lease and q.now
      order by at, number limit "mtaio"._batch_size()));
  end if;
  if q.first_due <= q.now then
    due_until := "mtaio"._due_until(q);
    q := "mtaio"._enqueue(q, array(
      select job from "mtaio".job
      where queue = q.queue and state = 'delayed' and at between q.first_due and due_until
      order by at, number limit "mtaio"._batch_size()));
    q.first_due := "mtaio"._first_at(q, 'delayed', q.first_due);
  end if;
end $$;

-- Returns the lowest `at` of the jobs in a state, given a lower bound.
create or replace function "mtaio"._first_at(q "mtaio".queue_state, in_state "mtaio".job_state, bound bigint) returns bigint
language plpgsql as $$
begin
  return (select at from "mtaio".job where queue = q.queue and state = in_state and at >= bound order by at limit 1);
end $$;

-- Deletes the ended jobs whose time is over, and those closest to it if there are too many. Likewise for results.
create or replace function "mtaio"._forget(inout q "mtaio".queue_state) language plpgsql as $$
declare
  -- More than a call can end.
  max_rows constant int := 4 * "mtaio"._batch_size();
  entry record;
  doomed tid[] := '{}';
begin
  if q.first_forget <= q.now or q.remembered > q.max_remembered then
    for entry in
      select * from (
        (select ctid, at, number, length(result) as result_bytes from "mtaio".job
          where queue = q.queue and state = 'succeeded' and at >= q.first_forget order by at, number)
        union all
        (select ctid, at, number, length(result) from "mtaio".job
          where queue = q.queue and state = 'cancelled' and at >= q.first_forget order by at, number)
      ) ended order by at, number limit max_rows
    loop
      q.first_forget := entry.at;
      exit when entry.at > q.now and q.remembered <= q.max_remembered;
      doomed := doomed || entry.ctid;
      q.remembered := q.remembered - 1;
      q.result_bytes := q.result_bytes - coalesce(entry.result_bytes, 0);
    end loop;
    delete from "mtaio".job where ctid = any(doomed);
    if q.remembered = 0 then
      q.first_forget := null;
    end if;
  end if;

  if q.result_bytes > q.max_result_bytes then
    doomed := '{}';
    for entry in
      select ctid, at, length(result) as result_bytes from "mtaio".job
      where queue = q.queue and result is not null and at >= greatest(q.first_result, q.first_forget)
      order by at, number limit max_rows
    loop
      q.first_result := entry.at;
      exit when q.result_bytes <= q.max_result_bytes;
      doomed := doomed || entry.ctid;
      q.result_bytes := q.result_bytes - entry.result_bytes;
    end loop;
    update "mtaio".job set result = null, is_result_evicted = true where ctid = any(doomed);
  end if;
end $$;

-- Raises the lower bounds to the first live rows, so that the next call needn't look, or needn't look far.
create or replace function "mtaio"._tighten_bounds(inout q "mtaio".queue_state) language plpgsql as $$
begin
  q.first_due := case when q.delayed > 0 then "mtaio"._first_at(q, 'delayed', q.first_due) end;
  if q.running = 0 then
    q.first_lease := null;
    q.first_active_group := null;
  else
    q.first_lease := "mtaio"._first_at(q, 'running', q.first_lease);
    q.first_active_group := (
      select version from "mtaio".job_group
      where queue = q.queue and running > 0 and version >= q.first_active_group order by version limit 1);
  end if;
  if q.first_unblock is not null then
    q.first_unblock := (
      select case when not is_paused then timer end from "mtaio".job_group
      where queue = q.queue and is_blocked and timer >= q.first_unblock order by timer limit 1);
  end if;
end $$;

-- Taking jobs, in the order that `GroupLimits` specifies.

-- Returns the next ready jobs of a priority from `groups`, which are the first eligible ones.
--
-- Each job goes to the group with the fewest running jobs, and a group that was served goes behind the others. So a
-- group's job number k (from 0) is taken in the order of (running + k, k, turn).
create or replace function "mtaio"._next_jobs(q "mtaio".queue_state, groups "mtaio".job_group[], p int, wanted bigint)
returns "mtaio".job[] language plpgsql as $$
begin
  return array(
    with slot as (
      select name, running, turns[p] as turn, first_ready[p] as first_ready
      from unnest(groups), generate_series(0, least(
        wanted,
        ready[p],
        q.max_running_per_group - running,
        -- An eligible group gets a job even if the clock has gone back since.
        greatest(q.now - greatest(not_before, q.now - q.rate_window), 0) / q.rate_interval + 1
      ) - 1) k
      order by running + k, k, turns[p] limit wanted
    ),
    share as (select name, running, turn, first_ready, count(*) as jobs from slot group by 1, 2, 3, 4)
    select chosen.job from share, lateral (
      select job, row_number() over (order by turn) as k from (
        select job, job.turn from "mtaio".job
        where queue = q.queue and state = 'waiting' and group_name = share.name and priority = p
          and job.turn >= share.first_ready
        order by job.turn limit share.jobs) first
    ) chosen
    order by share.running + chosen.k, chosen.k, share.turn);
end $$;

-- Starts attempts for up to `wanted` jobs, and returns them.
create or replace function "mtaio"._take(inout q "mtaio".queue_state, wanted bigint, out reply json) language plpgsql as $$
declare
  -- A reply must be complete long before any timeout.
  bytes_left bigint := 4096 * "mtaio"._batch_size();
  rounds_left int := "mtaio"._batch_size() / "mtaio"._slow_step_cost();
  groups "mtaio".job_group[];
  candidates int;
  chosen int;
  chosen_groups "mtaio".job_group[];
  j "mtaio".job;
  batch "mtaio".job[];
  taken "mtaio".job[] := '{}';
  were_interrupted boolean[] := '{}';
  unusable "mtaio".job_outcome[];
begin
  wanted := case when q.is_paused then 0 else least(wanted, q.max_running - q.running, "mtaio"._batch_size()) end;
  while wanted > 0 and bytes_left > 0 and rounds_left > 0 loop
    rounds_left := rounds_left - 1;
    candidates := 0;
    for p in reverse 3 .. 1 loop
      continue when q.eligible[p] = 0;
      groups := "mtaio"._next_groups(q, p, case when candidates = 0 then wanted else 1 end);
      continue when cardinality(groups) = 0;
      continue when candidates > 0 and q.now - "mtaio"._ready_since(groups[1], p) < q.max_priority_wait;
      if candidates = 0 or q.served[p] < q.served[chosen] then
        chosen := p;
        chosen_groups := groups;
      end if;
      candidates := candidates + 1;
    end loop;
    exit when candidates = 0;

    -- Priorities that compete take turns job by job.
    batch := '{}';
    foreach j in array "mtaio"._next_jobs(q, chosen_groups, chosen, case when candidates = 1 then wanted else 1 end) loop
      were_interrupted := were_interrupted || (j.fence is not null);
      -- Based on the time, a token also exceeds those that were lost in a crash or a failover.
      q.fence := greatest(q.fence + 1, q.now);
      q.clock := q.clock + 1;
      j.state := 'running';
      j.at := q.now + q.lease;
      j.turn := q.clock;
      j.since := q.now;
      j.fence := q.fence;
      j.attempts := j.attempts + 1;
      batch := batch || j;
      bytes_left := bytes_left - j.size;
      exit when bytes_left <= 0;
    end loop;
    if cardinality(batch) = 0 then
      raise 'a group of the queue lacks the ready jobs that it counts' using errcode = 'data_corrupted';
    end if;
    q.served[chosen] := q.fence;
    q := "mtaio"._start_attempts(q, batch);
    taken := taken || batch;
    wanted := wanted - cardinality(batch);
  end loop;

  select coalesce(json_agg(started) filter (where payload is not null), '[]'),
    array_agg(row(id, fence, 'dead', null, 'the job''s payload is missing from the database', null)::"mtaio".job_outcome)
      filter (where payload is null)
  into reply, unusable from (
    select id, fence, attempts, key, group_name, priority, pushed_at, q.now - pushed_at as age, error,
      were_interrupted[ordinality] as was_interrupted, content.payload, content.attributes,
      case when has_steps then "mtaio"._steps(body) end as steps
    from unnest(taken) with ordinality
    left join lateral (select payload, attributes from "mtaio".job_body where job_body.number = body limit 1) content on true
    order by ordinality
  ) started;
  if unusable is not null then
    q := "mtaio"._end_attempts(q, unusable);
  end if;
end $$;

-- Stores jobs that have just become running, with leases that start now.
create or replace function "mtaio"._start_attempts(inout q "mtaio".queue_state, jobs "mtaio".job[]) language plpgsql as $$
begin
  q := "mtaio"._put_jobs(q, jobs);
  q.first_lease := least(q.first_lease, q.now + q.lease);
  insert into "mtaio".job_attempt (queue, fence, id) select queue, fence, id from unnest(jobs);
end $$;

-- What attempts report: renewals, progress, steps and outcomes.

-- Ends attempts, because of their outcomes or because their leases have expired.
--
-- An attempt ends by deleting its row in `job_attempt`, and `finish_in` needs that row. So the job either has succeeded
-- in the user's transaction, whatever the outcome says, or can no longer do so. While that transaction is open, nobody
-- knows which: the job stays running and keeps its key, and its outcome is tried again shortly.
create or replace function "mtaio"._end_attempts(inout q "mtaio".queue_state, outcomes "mtaio".job_outcome[]) language plpgsql as $$
declare
  retry_at constant bigint := q.now + 100000;
  entry record;
  o "mtaio".job_outcome;
  j "mtaio".job;
  fences bigint[] := '{}';
  attempts tid[] := '{}';
  ended "mtaio".job[] := '{}';
begin
  for entry in
    select o_, holder.job, attempt.ctid, attempt.status, attempt.result
    from (select unnest(outcomes) as o_) listed
    cross join lateral (select job from "mtaio".job where queue = q.queue and id = (o_).id and fence = (o_).fence limit 1) holder
    left join lateral (
      select ctid, status, result from "mtaio".job_attempt where queue = q.queue and fence = (holder.job).fence
      for update skip locked
    ) attempt on true
  loop
    j := entry.job;
    continue when j.fence = any(fences);
    o := case when (j.pending).kind is null then entry.o_ else j.pending end;
    if j.state = 'running' and entry.status is null then
      update "mtaio".job set at = retry_at, pending = case when o.kind <> 'expired' then o end
        where queue = q.queue and id = j.id;
      q.first_lease := least(q.first_lease, retry_at);
      -- Other instances have to know when to look again.
      q.clock := q.clock + (j.at > retry_at)::int;
      continue;
    end if;

    fences := fences || j.fence;
    attempts := attempts || entry.ctid;
    if j.is_removed and entry.status is distinct from 'finished' then
      j.state := 'cancelled';
    elsif o.kind = 'succeeded' or entry.status = 'finished' then
      j.state := 'succeeded';
      j.is_removed := false;
      j.result := coalesce(o.result, entry.result);
    elsif j.is_cancelling then
      j.state := 'cancelled';
    elsif o.kind = 'expired' then
      j.state := 'waiting';
    else
      j.state := case o.kind when 'released' then 'waiting' when 'dead' then 'dead' else 'delayed' end;
      j.at := q.now + o.delay;
      j.error := coalesce(o.error, j.error);
      j.fence := null;
      if o.kind in ('released', 'postponed', 'snoozed') then
        j.attempts := greatest(j.attempts - 1, 0);
      end if;
    end if;
    ended := ended || j;
  end loop;
  if cardinality(ended) > 0 then
    delete from "mtaio".job_attempt where ctid = any(attempts);
    q := "mtaio"._move(q, ended);
  end if;
end $$;

-- The call `update`. Replies with "held", "cancelled" or "lost" for each attempt.
create or replace function "mtaio"._update(inout q "mtaio".queue_state, updates jsonb, out reply json) language plpgsql as $$
declare
  u record;
  step record;
  j "mtaio".job;
  holds text[] := '{}';
begin
  for u in
    select * from jsonb_to_recordset(updates) as (id bytea, fence bigint, renews boolean, progress int, steps jsonb)
  loop
    j := "mtaio"._job(q, u.id);
    if j.fence is distinct from u.fence or j.is_removed or (j.pending).kind is not null
      -- The lease has expired, and another job has the slot.
      or j.state = 'waiting'
        and (q.running >= q.max_running or ("mtaio"._group(q.queue, j.group_name)).running >= q.max_running_per_group)
    then
      holds := holds || 'lost'::text;
      continue;
    end if;
    holds := holds || case when j.is_cancelling then 'cancelled' else 'held' end;
    continue when not u.renews;

    j.at := q.now + q.lease;
    j.progress := coalesce(u.progress, j.progress);
    for step in select * from jsonb_to_recordset(u.steps) as (name bytea, value bytea) loop
      j.size := j.size + length(step.value)
        - coalesce((select length(value) from "mtaio".job_step where body = j.body and name = step.name), 0);
      insert into "mtaio".job_step values (j.body, step.name, step.value)
        on conflict (body, name) do update set value = excluded.value;
      j.has_steps := true;
      j.attempts := 1;
    end loop;
    if j.state = 'waiting' then
      j.state := 'running';
      j.turn := null;
      q := "mtaio"._start_attempts(q, array[j]);
    else
      update "mtaio".job
        set at = j.at, progress = j.progress, size = j.size, has_steps = j.has_steps, attempts = j.attempts
        where queue = q.queue and id = j.id;
      q.first_lease := least(q.first_lease, j.at);
    end if;
  end loop;
  reply := to_json(holds);
end $$;

-- What an operator does: retry, remove, cancel and pause. Each function replies with how many things it changed.

-- Returns the jobs with these ids that have not ended, each once, in the order of the ids.
create or replace function "mtaio"._live_jobs(q "mtaio".queue_state, ids bytea[]) returns "mtaio".job[] language plpgsql as $$
begin
  return array(
    select live.job
    from (select id, min(i) as i from unnest(ids) with ordinality listed(id, i) group by id) wanted,
      lateral (select job from "mtaio".job where queue = q.queue and id = wanted.id and state <= 'dead' limit 1) live
    order by wanted.i);
end $$;

create or replace function "mtaio"._retry(inout q "mtaio".queue_state, ids bytea[], starts_over boolean, out reply json)
language plpgsql as $$
declare
  j "mtaio".job;
  jobs "mtaio".job[] := '{}';
begin
  foreach j in array "mtaio"._live_jobs(q, ids) loop
    continue when j.state <> 'dead';
    j.attempts := 0;
    j.place := null;
    if starts_over then
      delete from "mtaio".job_step where body = j.body;
      j.has_steps := false;
      j.progress := null;
    end if;
    jobs := jobs || j;
  end loop;
  q := "mtaio"._enqueue(q, jobs);
  reply := to_json(cardinality(jobs));
end $$;

-- Cancels or removes jobs. A running job is only marked, and keeps its key and its slot until its attempt ends.
create or replace function "mtaio"._cancel(inout q "mtaio".queue_state, ids bytea[], removes boolean, out reply json)
language plpgsql as $$
declare
  j "mtaio".job;
  jobs "mtaio".job[] := '{}';
  changed int := 0;
begin
  foreach j in array "mtaio"._live_jobs(q, ids) loop
    continue when "mtaio"._shown_state(j) = 'cancelled';
    if (j.successor).id is not null then
      delete from "mtaio".job_body where number = (j.successor).body;
      j.successor := null;
    end if;
    changed := changed + (removes or j.is_removed or not j.is_cancelling)::int;
    if j.state <> 'running' then
      jobs := jobs || j;
      continue;
    end if;
    update "mtaio".job set successor = null, is_cancelling = true, is_removed = is_removed or removes
      where queue = q.queue and id = j.id;
    if removes then
      update "mtaio".job_attempt set status = 'revoked' where ctid = (
        select ctid from "mtaio".job_attempt where queue = q.queue and fence = j.fence and status = 'open'
        for update skip locked);
    end if;
  end loop;
  q := "mtaio"._cancel_jobs(q, jobs);
  reply := to_json(changed);
end $$;

create or replace function "mtaio"._pause(inout q "mtaio".queue_state, pauses boolean, out reply json) language plpgsql as $$
begin
  reply := to_json((q.is_paused <> pauses)::int);
  q.clock := q.clock + (q.is_paused <> pauses)::int;
  q.is_paused := pauses;
end $$;

create or replace function "mtaio"._control_group(inout q "mtaio".queue_state, op text, group_name bytea, delay bigint, out reply json)
language plpgsql as $$
declare
  was constant "mtaio".job_group := "mtaio"._group(q.queue, group_name);
  g "mtaio".job_group := was;
begin
  case op
    when 'pause_group' then
      g.is_paused := true;
    when 'delay_group' then
      g.not_before := greatest(g.not_before, q.now + delay);
    when 'resume_group' then
      g.is_paused := false;
      g.not_before := least(g.not_before, q.now);
  end case;
  reply := to_json((g <> was)::int);
  if g <> was then
    q := "mtaio"._put_groups(q, array[was], array[g]);
  end if;
end $$;

-- Looking up jobs and groups.

-- Returns the row of an id. Its fields are null if there is none.
create or replace function "mtaio"._job(q "mtaio".queue_state, job_id bytea) returns "mtaio".job language plpgsql as $$
declare
  j "mtaio".job;
begin
  select * into j from "mtaio".job where queue = q.queue and id = job_id;
  return j;
end $$;

-- Whether a row holds its id. An ended job's row may outlast its time.
create or replace function "mtaio"._is_known(j "mtaio".job, now_micros bigint) returns boolean language sql immutable as $$
  select (j.state <= 'dead' or j.at > now_micros) is true
$$;

-- A job that was removed while it runs is shown as cancelled, unless its id lives on in a successor.
create or replace function "mtaio"._shown_state(j "mtaio".job) returns "mtaio".job_state language sql immutable as $$
  select case when j.is_removed and (j.successor).id is null then 'cancelled' else j.state end
$$;

create or replace function "mtaio"._steps(body_number bigint) returns json language plpgsql as $$
begin
  return (select json_agg(step) from (select name, value from "mtaio".job_step where body = body_number) step);
end $$;

create or replace function "mtaio"._record(q "mtaio".queue_state, j "mtaio".job, is_full boolean) returns json language plpgsql as $$
declare
  state constant "mtaio".job_state := "mtaio"._shown_state(j);
  content "mtaio".job_body;
begin
  if is_full and state <= 'dead' then
    select * into content from "mtaio".job_body where number = j.body;
  end if;
  return json_build_object(
    'id', j.id,
    'state', state,
    'key', j.key,
    'group_name', j.group_name,
    'priority', j.priority,
    'attempts', j.attempts,
    'age', q.now - j.pushed_at,
    'due_in', case when state = 'delayed' then j.at - q.now end,
    'running_for', case when state = 'running' then q.now - j.since end,
    'dead_number', case when state = 'dead' then j.at end,
    'progress', j.progress,
    'error', j.error,
    'is_cancelling', state = 'running' and j.is_cancelling,
    'has_successor', (j.successor).id is not null,
    'is_result_evicted', j.is_result_evicted,
    'payload', content.payload,
    'attributes', content.attributes,
    'steps', case when content.number is not null and j.has_steps then "mtaio"._steps(j.body) end,
    'result', case when is_full then j.result end);
end $$;

create or replace function "mtaio"._find(q "mtaio".queue_state, ids bytea[], is_full boolean) returns json language plpgsql as $$
declare
  id bytea;
  j "mtaio".job;
  records json[] := '{}';
begin
  foreach id in array ids loop
    j := "mtaio"._job(q, id);
    records := array_append(records, case when "mtaio"._is_known(j, q.now) then "mtaio"._record(q, j, is_full) end);
  end loop;
  return to_json(records);
end $$;

-- Replies with a page of jobs, and with the position `next` if there may be more. A position is [at, number].
create or replace function "mtaio"._list(q "mtaio".queue_state, request jsonb) returns json language plpgsql as $$
declare
  in_group constant bytea := request->>'group_name';
  in_state constant "mtaio".job_state := request->>'state';
  after_at constant bigint := request->'after'->0;
  after_number constant bigint := request->'after'->1;
  page_size constant int := request->'limit';
  is_full constant boolean := request->'is_full';
  -- How many jobs are looked at. Only a group's are filtered by much.
  max_seen constant int := case when in_group is null then page_size + 1 else greatest(page_size + 1, 1000) end;
  seen "mtaio".job[];
  j "mtaio".job;
  shown "mtaio".job_state;
  last bigint[];
  records json[] := '{}';
  has_more boolean;
begin
  if in_group is not null then
    seen := array(
      select job from "mtaio".job
      where queue = q.queue and group_name = in_group and group_name <> '' and state <= 'dead' and number > after_number
      order by number limit max_seen);
  else
    seen := array(
      select job from (
        (select job, at, number from "mtaio".job
          where queue = q.queue and state = in_state and at is not null and (at, number) > (after_at, after_number)
          order by at, number limit max_seen)
        union all
        select job, at, number from "mtaio".job
          where in_state = 'cancelled' and queue = q.queue and state = 'running' and at >= q.first_lease and is_removed
            and (at, number) > (after_at, after_number)
      ) both_kinds order by at, number limit max_seen);
  end if;

  has_more := cardinality(seen) = max_seen;
  foreach j in array seen loop
    shown := "mtaio"._shown_state(j);
    if "mtaio"._is_known(j, q.now) and shown = coalesce(in_state, shown) and (in_group is null or shown <= 'dead') then
      if cardinality(records) = page_size then
        has_more := true;
        exit;
      end if;
      records := records || "mtaio"._record(q, j, is_full);
    end if;
    last := array[j.at, j.number];
  end loop;
  return json_build_object('jobs', records, 'next', case when has_more then last end);
end $$;

create or replace function "mtaio"._list_groups(q "mtaio".queue_state, request jsonb) returns json language plpgsql as $$
declare
  wanted constant int := request->'limit';
  groups "mtaio".job_group[];
begin
  case request->>'op'
    when 'named_group' then
      groups := array["mtaio"._group(q.queue, (request->>'group_name')::bytea)];
    when 'busiest_groups' then
      groups := array(
        select g from "mtaio".job_group g
        where queue = q.queue and waiting + delayed + running + dead > 0 and length(name) > 0
        order by waiting + delayed + running + dead desc limit wanted);
    when 'blocked_groups' then
      groups := array(
        select g from "mtaio".job_group g
        where queue = q.queue and is_blocked and timer > q.now and length(name) > 0
        order by timer limit wanted);
  end case;
  return (
    select coalesce(json_agg(status), '[]') from (
      select name, waiting, running, delayed, dead, is_paused,
        case when not_before > q.now then not_before - q.now end as blocked_for
      from unnest(groups)) status);
end $$;

-- Returns what every reply says about the queue.
create or replace function "mtaio"._summarize(inout q "mtaio".queue_state, out summary json) language plpgsql as $$
declare
  g "mtaio".job_group;
  ready_since bigint;
  next_timer constant bigint := least(q.first_due, q.first_lease, q.first_unblock);
begin
  for p in 1 .. 3 loop
    continue when q.eligible[p] = 0;
    g := ("mtaio"._next_groups(q, p, 1))[1];
    continue when g.name is null;
    ready_since := least(ready_since, "mtaio"._ready_since(g, p));
    if g.running = 0 then
      q.first_idle_turn[p] := g.turns[p];
    end if;
  end loop;
  summary := json_build_object(
    'version', q.clock,
    'waiting', q.waiting + q.backlog,
    'running', q.running,
    'delayed', q.delayed,
    'dead', q.dead,
    'remembered', q.remembered,
    'delay', q.now - ready_since,
    'is_paused', q.is_paused,
    'groups', q.groups,
    'blocked_groups', q.blocked_groups,
    'has_backlog', q.backlog > 0 or (least(next_timer, q.first_forget, q.first_group_expiry) < q.now) is true,
    'next_due', case
      when ready_since is not null and not q.is_paused and (q.running >= q.max_running) is not true then 0
      when next_timer is not null then greatest(next_timer - q.now, 1000)
    end);
end $$;

-- Returns bytes as text, or in the hex format if they are not valid text.
create or replace function "mtaio"._readable(bytes bytea) returns text language plpgsql stable strict as $$
begin
  return convert_from(bytes, 'UTF8');
exception when character_not_in_repertoire or untranslatable_character then
  return '\x' || encode(bytes, 'hex');
end $$;

-- The entry points of the job store. Requests and replies are JSON, with bytes in PostgreSQL's hex format.

-- Returns the newest state of a queue. Its fields are null if there is no such queue.
create or replace function "mtaio"._queue_state(queue_id int) returns "mtaio".queue_state language plpgsql as $$
declare
  q "mtaio".queue_state;
begin
  select * into q from "mtaio".queue_state where queue = queue_id order by version desc limit 1;
  return q;
end $$;

-- Locks a queue until the end of the transaction, and creates it if it is new.
create or replace function "mtaio"._lock_queue(queue_name bytea) returns "mtaio".queue language plpgsql as $$
declare
  locked "mtaio".queue;
begin
  perform pg_advisory_xact_lock('"mtaio".queue'::regclass::oid::int, hashtext(encode(queue_name, 'hex')));
  select * into locked from "mtaio".queue where name = queue_name;
  if not found then
    -- After a move that left the sequences behind, the next ids may be taken.
    while locked.id is null loop
      insert into "mtaio".queue (name) values (queue_name) on conflict (id) do nothing returning * into locked;
    end loop;
    insert into "mtaio".queue_state (queue, name, inbox_snapshot) values (locked.id, queue_name, '3:3:');
  end if;
  return locked;
end $$;

create or replace function "mtaio"._dispatch(inout q "mtaio".queue_state, request jsonb, ids bytea[], out reply json)
language plpgsql as $$
declare
  op constant text := request->>'op';
  done record;
begin
  case op
    when 'push' then
      done := "mtaio"._push(q, request->'jobs');
    when 'take' then
      if request->'outcomes' <> '[]' then
        q := "mtaio"._end_attempts(q, array(
          select o from jsonb_populate_recordset(null::"mtaio".job_outcome, request->'outcomes') o));
      end if;
      done := "mtaio"._take(q, (request->'limit')::bigint);
    when 'update' then
      done := "mtaio"._update(q, request->'updates');
    when 'retry', 'restart' then
      done := "mtaio"._retry(q, ids, op = 'restart');
    when 'cancel', 'remove' then
      done := "mtaio"._cancel(q, ids, op = 'remove');
    when 'pause', 'resume' then
      done := "mtaio"._pause(q, op = 'pause');
    when 'pause_group', 'delay_group', 'resume_group' then
      done := "mtaio"._control_group(q, op, (request->>'group_name')::bytea, (request->'delay')::bigint);
    else
      reply := case op
        when 'counts' then 'null'
        when 'find' then "mtaio"._find(q, ids, (request->'is_full')::boolean)
        when 'list' then "mtaio"._list(q, request)
        else "mtaio"._list_groups(q, request)
      end;
      return;
  end case;
  q := done.q;
  reply := done.reply;
end $$;

-- Stores the state of a queue as a new version. A call that changes nothing writes nothing.
create or replace function "mtaio"._store_queue(q "mtaio".queue_state, stored "mtaio".queue_state) returns void
language plpgsql as $$
begin
  q.now := null;
  if q is distinct from stored then
    q.version := q.version + 1;
    delete from "mtaio".queue_state where queue = q.queue and version = stored.version;
    insert into "mtaio".queue_state select (q).*;
  end if;
  if "mtaio"._read_gauge(q.queue) <> "mtaio"._job_count(q) then
    perform "mtaio"._set_gauge(q.queue, "mtaio"._job_count(q));
  end if;
end $$;

-- Runs a call on a locked queue. Returns null if the call has to be run again, after more of the inbox has been admitted.
create or replace function "mtaio"._run_locked(queue_id int, request jsonb) returns bytea language plpgsql as $$
declare
  ids constant bytea[] := array(select value::bytea from jsonb_array_elements_text(request->'ids'));
  -- A schedule looks up a job with a push that has no room.
  is_probe constant boolean := request->'settings'->'max_jobs' = '0';
  stored constant "mtaio".queue_state := "mtaio"._queue_state(queue_id);
  q "mtaio".queue_state := stored;
  done record;
  summarized record;
begin
  -- Reads and admin actions may come from a process that doesn't know the queue's settings.
  if request->>'op' in ('push', 'take', 'update') and not is_probe then
    q := jsonb_populate_record(q, request->'settings');
  end if;
  q.now := "mtaio".now_micros();

  q := "mtaio"._drain_inbox(q, ids);
  if q.backlog > 0 and "mtaio"._needs_more_of_inbox(q, ids, (request->'is_write')::boolean and not is_probe) then
    perform "mtaio"._store_queue(q, stored);
    return null;
  end if;
  q := "mtaio"._advance(q);
  if is_probe then
    q.max_jobs := 0;
  end if;
  done := "mtaio"._dispatch(q, request, ids);
  q := done.q;
  if is_probe then
    q.max_jobs := stored.max_jobs;
  end if;
  q := "mtaio"._forget(q);
  q := "mtaio"._tighten_bounds(q);
  summarized := "mtaio"._summarize(q);
  perform "mtaio"._store_queue(summarized.q, stored);
  return convert_to(json_build_object('value', done.reply, 'summary', summarized.summary)::text, 'UTF8');
end $$;

-- Locks the queue, and runs a call.
--
-- A migration can commit while this waits for the lock, and then this body goes on with the new routines. So it does
-- nothing else. In version 1 it had the body of `_run_locked`, whose callees must therefore keep their signatures.
--
-- The settings pin every plan to the index that was made for it. A plan that was cached while the tables were tiny would
-- otherwise scan them whole once they have grown.
create or replace function "mtaio"._run_call(client_version bigint, request jsonb) returns bytea language plpgsql
security definer set search_path = pg_catalog, pg_temp set lock_timeout = '3s' set bytea_output = hex
set enable_seqscan = off set enable_bitmapscan = off set enable_sort = off set enable_hashjoin = off
set enable_mergejoin = off set enable_material = off set enable_memoize = off
set jit = off set plan_cache_mode = force_generic_plan as $$
declare
  locked "mtaio".queue;
begin
  -- Even a call that only reads may have to write, and a standby's reply would be stale.
  if current_setting('transaction_read_only')::boolean then
    raise 'the server is a standby, or is read-only' using errcode = 'read_only_sql_transaction';
  end if;
  locked := "mtaio"._lock_queue((request->>'queue')::bytea);
  perform "mtaio".require_version(client_version);
  return "mtaio"._run_locked(locked.id, request);
end $$;

-- Runs one call of the store. As a procedure it commits before it replies, so a client that stalls holds no lock.
create or replace procedure "mtaio".call(client_version bigint, request bytea, inout reply bytea) language plpgsql as $$
declare
  parsed constant jsonb := convert_from(request, 'UTF8');
  must_flush boolean;
begin
  loop
    -- Statements have to see what the previous holder of the lock has committed.
    if current_setting('transaction_isolation') <> 'read committed' then
      commit;
      set transaction isolation level read committed;
    end if;
    -- This commit doesn't wait for the disk, so it frees the lock early. The last one waits, and covers this one.
    perform set_config('synchronous_commit', 'off', true);
    reply := "mtaio"._run_call(client_version, parsed);
    -- A retried call may find its work done by a commit that is not durable yet.
    must_flush := pg_current_xact_id_if_assigned() is not null or (parsed->'is_write')::boolean;
    commit;
    exit when reply is not null;
    if clock_timestamp() > statement_timestamp() + '3s' then
      raise 'earlier pushes of the same job are still being admitted' using errcode = 'lock_not_available';
    end if;
  end loop;
  if must_flush then
    if current_setting('synchronous_commit') = 'off' then
      perform set_config('synchronous_commit', 'on', true);
    end if;
    perform "mtaio"._flush();
  end if;
end $$;

-- Returns the version of each queue, or null if it may have pushes to admit. It takes no lock and writes nothing.
create or replace function "mtaio".poll(client_version bigint, queues bytea) returns bytea language plpgsql
security definer set search_path = pg_catalog, pg_temp
set enable_seqscan = off set enable_bitmapscan = off set enable_sort = off
set jit = off set plan_cache_mode = force_generic_plan as $$
declare
  queue_name bytea;
  q "mtaio".queue_state;
  versions bigint[] := '{}';
begin
  perform "mtaio".require_version(client_version);
  for queue_name in select value::bytea from jsonb_array_elements_text(convert_from(queues, 'UTF8')::jsonb) loop
    q := "mtaio"._queue_state((select id from "mtaio".queue where name = queue_name));
    versions := versions || case
      when q.inbox_epoch = "mtaio"._epoch()
        and not exists(select from "mtaio".job_inbox where queue = queue_name and number >= q.first_inbox)
        and not exists(select from "mtaio"._new_in_inbox(queue_name, q.inbox_snapshot::pg_snapshot))
      then q.clock
    end;
  end loop;
  return convert_to(to_json(versions)::text, 'UTF8');
end $$;

-- What runs inside users' transactions. Nothing here waits for another transaction, or reads a row that one writes.

create or replace function "mtaio"._transaction_began() returns bigint language sql stable as $$
  select (date_part('epoch', transaction_timestamp()) * 1e6)::bigint
$$;

-- Gives a push the next number in the inbox.
create or replace function "mtaio"._put_in_inbox(queue_name bytea, n "mtaio".new_job) returns void language plpgsql as $$
begin
  -- In this order, the time is earlier than that of any push that follows the commit of a higher number.
  n.arrived_at := "mtaio".now_micros();
  n.inbox_number := nextval('"mtaio".job_inbox_number');
  insert into "mtaio".job_inbox values (queue_name, n.inbox_number, pg_current_xact_id(), n);
end $$;

-- The trigger on `job_body`, which fires at commit. It ignores the rows of earlier transactions, which a restore inserts.
create or replace function "mtaio"._enter_inbox() returns trigger language plpgsql
security definer set search_path = pg_catalog, pg_temp as $$
begin
  -- A push that version 1 began before the migration has only its `pushed_at`.
  if (new.push).arrived_at = "mtaio"._transaction_began() or (new.push).pushed_at >= "mtaio"._transaction_began() then
    perform "mtaio"._put_in_inbox(new.queue, new.push);
  end if;
  return null;
end $$;

-- Appends a job, unless the queue is full. Then it returns the limit that was reached, and writes nothing.
-- `settings` override the stored ones.
create or replace function "mtaio"._append(
  queue_name bytea, settings jsonb, n "mtaio".new_job, payload bytea, attributes bytea
) returns json language plpgsql
set enable_seqscan = off set enable_bitmapscan = off set enable_sort = off
set jit = off set plan_cache_mode = force_generic_plan as $$
declare
  queue_id constant int := (select id from "mtaio".queue where name = queue_name);
  q "mtaio".queue_state;
  measured bigint;
  reached json;
begin
  if queue_id is not null then
    q := jsonb_populate_record("mtaio"._queue_state(queue_id), settings);
    measured := "mtaio"._read_gauge(queue_id);
    reached := "mtaio"._reached_limit(q, coalesce(measured, "mtaio"._job_count(q)), n.group_name, 0);
    if reached is not null then
      return reached;
    elsif measured is null then
      perform "mtaio"._set_gauge(queue_id, coalesce("mtaio"._job_count(q), 0) + 1);
    else
      perform nextval("mtaio"._gauge(queue_id));
    end if;
  end if;

  perform "mtaio"._ensure_epoch(q.inbox_epoch);
  n.body := nextval('"mtaio".job_body_number');
  -- The insert takes this lock anyway. It keeps the trigger from being disabled after the check.
  lock table "mtaio".job_body in row exclusive mode;
  if current_setting('session_replication_role') <> 'replica' and exists(
    select from pg_trigger where tgrelid = '"mtaio".job_body'::regclass and tgname = 'enter_inbox' and tgenabled in ('O', 'A'))
  then
    n.arrived_at := "mtaio"._transaction_began();
    insert into "mtaio".job_body values (n.body, payload, attributes, queue_name, n);
  else
    -- The trigger wouldn't fire, so the job takes its position now instead of at the commit.
    insert into "mtaio".job_body values (n.body, payload, attributes);
    perform "mtaio"._put_in_inbox(queue_name, n);
  end if;
  return null;
end $$;

-- `PostgresJobs::push_in` and `push_all_in`. Returns null, or the limit that was reached and how many jobs came before.
create or replace function "mtaio".push_in(client_version bigint, request bytea) returns bytea language plpgsql
security definer set search_path = pg_catalog, pg_temp as $$
declare
  parsed constant jsonb := convert_from(request, 'UTF8');
  jobs constant jsonb := coalesce(parsed->'jobs', jsonb_build_array(parsed->'job'));
  job jsonb;
  reached json;
begin
  perform "mtaio".require_version(client_version);
  for appended in 0 .. jsonb_array_length(jobs) - 1 loop
    job := jobs->appended;
    reached := "mtaio"._append(
      (parsed->>'queue')::bytea, parsed->'settings', "mtaio"._parse_push(job, "mtaio".now_micros()),
      (job->>'payload')::bytea, (job->>'attributes')::bytea);
    if reached is not null then
      return convert_to((reached::jsonb || jsonb_build_object('appended', appended))::text, 'UTF8');
    end if;
  end loop;
  return null;
end $$;

-- `PostgresJobs::finish_in`. It raises if the attempt doesn't hold the job, so that the transaction can't commit.
create or replace function "mtaio".finish_in(client_version bigint, queue_name bytea, job_id bytea, job_fence bigint, job_result bytea)
returns bytea language plpgsql security definer set search_path = pg_catalog, pg_temp
set enable_seqscan = off set enable_bitmapscan = off set jit = off set plan_cache_mode = force_generic_plan as $$
declare
  attempt tid;
begin
  perform "mtaio".require_version(client_version);
  select ctid into attempt from "mtaio".job_attempt
    where queue = (select id from "mtaio".queue where name = queue_name) and fence = job_fence and id = job_id
      and status = 'open'
    for update skip locked;
  if not found then
    raise 'the attempt no longer holds its job' using errcode = 'MT003';
  end if;
  update "mtaio".job_attempt set status = 'finished', result = job_result where ctid = attempt;
  return null;
end $$;

create or replace function "mtaio"._checked_name(field text, name text) returns bytea language plpgsql as $$
declare
  bytes constant bytea := convert_to(name, 'UTF8');
begin
  if length(bytes) not between 1 and 200 then
    raise 'invalid `%`: % bytes, expected 1 to 200 bytes', field, length(bytes) using errcode = 'invalid_parameter_value';
  end if;
  return bytes;
end $$;

-- Checks and appends a job from SQL.
create or replace function "mtaio"._push_sql(
  queue text, payload jsonb, inout id text, key text, group_name text, priority text, run_at timestamptz,
  remember interval, out reached json
) language plpgsql set enable_seqscan = off set enable_bitmapscan = off set jit = off as $$
declare
  max_size constant int := 16 * 1024 * 1024;
  century constant interval := '100 years';
  bytes constant bytea := convert_to(payload::text, 'UTF8');
  queue_name bytea;
  n "mtaio".new_job;
begin
  n.priority := array_position(array['low', 'normal', 'high'], priority);
  if queue is null or payload is null then
    raise 'the queue and the payload must not be null' using errcode = 'null_value_not_allowed';
  elsif n.priority is null then
    raise 'invalid `priority`: %, expected low, normal or high', priority using errcode = 'invalid_parameter_value';
  elsif length(bytes) > max_size then
    raise 'the job has % bytes, expected % or less', length(bytes), max_size using errcode = 'invalid_parameter_value';
  elsif remember < '0' or remember > century then
    raise 'invalid `remember`: %, expected 0 to 100 years', remember using errcode = 'invalid_parameter_value';
  end if;
  -- These are the defaults of a push from Rust.
  remember := coalesce(remember, case when id is null then interval '10 minutes' else interval '1 day' end);
  id := coalesce(id, gen_random_uuid()::text);

  n.id := "mtaio"._checked_name('id', id);
  n.key := "mtaio"._checked_name('key', key);
  n.group_name := coalesce("mtaio"._checked_name('group_name', group_name), '');
  n.size := length(bytes);
  n.remember := date_part('epoch', remember) * 1e6;
  n.replaces := false;
  n.pushed_at := "mtaio".now_micros();
  n.due_at := date_part('epoch', least(greatest(run_at, 'epoch'), now() + century)) * 1e6;
  queue_name := "mtaio"._checked_name('queue', queue);
  -- This is not an error, since a push may precede the first start of the workers.
  if not exists(select from "mtaio".queue known where known.name = queue_name) then
    raise warning 'no program has used the queue % yet, so its jobs may never run', to_json(queue)
      using hint = 'Check the name of the queue.';
  end if;
  reached := "mtaio"._append(queue_name, '{}', n, bytes, '');
end $$;

create or replace function "mtaio".push(
  queue text, payload jsonb, id text default null, key text default null, group_name text default null,
  priority text default 'normal', run_at timestamptz default null, remember interval default null
) returns text language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
  pushed constant record := "mtaio"._push_sql(queue, payload, id, key, group_name, priority, run_at, remember);
begin
  if pushed.reached is not null then
    raise 'the queue is full: % %, expected fewer than %',
      pushed.reached->>'found', pushed.reached->>'what', pushed.reached->>'limit'
      using errcode = 'configuration_limit_exceeded';
  end if;
  return pushed.id;
end $$;
comment on function "mtaio".push is 'Pushes a job when the transaction commits, and returns its id. Raises if the queue is full.';

create or replace function "mtaio".try_push(
  queue text, payload jsonb, id text default null, key text default null, group_name text default null,
  priority text default 'normal', run_at timestamptz default null, remember interval default null
) returns text language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
  pushed constant record := "mtaio"._push_sql(queue, payload, id, key, group_name, priority, run_at, remember);
begin
  return case when pushed.reached is null then pushed.id end;
end $$;
comment on function "mtaio".try_push is 'Pushes a job when the transaction commits, and returns its id, or null if the queue is full.';

create or replace function "mtaio".schema_version() returns int language sql stable as 'select 2';
$sql$;

  -- This part takes locks. Others would queue up behind a long wait, so it releases them all and tries again.
  loop
    began := clock_timestamp();
    begin
      -- With the lock of every queue, no call is left halfway through the old routines.
      set local lock_timeout = '2s';
      perform pg_advisory_xact_lock('"mtaio".queue'::regclass::oid::int, hashtext(encode(name, 'hex'))) from "mtaio".queue;
      perform set_config('lock_timeout', wait_ms::text, true);
if installed < 1 then execute $sql$

-- What needs the routines to exist. Replacing a routine keeps its triggers and its grants.

create constraint trigger enter_inbox after insert on "mtaio".job_body deferrable initially deferred
  for each row when (new.queue is not null) execute function "mtaio"._enter_inbox();

-- These run with the owner's privileges, so other roles need a grant.
revoke execute on function
  "mtaio".push, "mtaio".try_push, "mtaio".push_in, "mtaio".finish_in, "mtaio".poll, "mtaio"._run_call, "mtaio"._flush, "mtaio"._enter_inbox
  from public;

$sql$; end if;
if installed < 2 then execute $sql$

-- Every table gets a replica identity. Without one, PostgreSQL rejects updates and deletes once the table is published.

-- A subscriber would otherwise scan all jobs for each change. No query filters by these columns, so no plan can use the
-- index. Building it holds up only the stores' calls.
create unique index job_identity on "mtaio".job (body, pushed_at);

-- Users' transactions read `queue` first, so none of them holds a later table while it waits for this one.
lock table "mtaio".queue, "mtaio".queue_state, "mtaio".job_group, "mtaio".job_inbox, "mtaio".job;

alter table "mtaio".job replica identity using index job_identity;
alter table "mtaio".job_group replica identity full;
alter table "mtaio".job_inbox replica identity full;

alter table "mtaio".queue_state
  add inbox_epoch bigint,                        -- The epoch for which the inbox's other columns are valid.
  add inbox_counted bigint not null default 0;   -- `backlog` includes the rows with lower numbers.

-- Version 1 created a sequence for each queue. They stay, since a transaction with an old snapshot may still use them.
update "mtaio".queue set gauge = null;

$sql$; end if;

      execute $sql$

-- The view for people.

create or replace view "mtaio".jobs as
select
  "mtaio"._readable(queue) as queue,
  "mtaio"._readable(id) as id,
  state::text,
  "mtaio"._readable(key) as key,
  "mtaio"._readable(nullif(group_name, '')) as group_name,
  (array['low', 'normal', 'high'])[priority] as priority,
  attempts,
  to_timestamp(pushed_at / 1e6) as pushed_at,
  to_timestamp(due_at / 1e6) as run_at,
  progress / 1e6::float8 as progress,
  "mtaio"._readable(error) as last_error,
  "mtaio"._readable((select payload from "mtaio".job_body where number = body)) as payload,
  "mtaio"._readable(result) as result
from (
  select queue.name as queue, job.id, "mtaio"._shown_state(job) as state, key, group_name, priority, attempts, pushed_at,
    case when state = 'delayed' then at end as due_at, progress, error, body, result
  from "mtaio".job join "mtaio".queue on queue.id = job.queue
  -- Schedules keep their own state in two internal queues.
  where not (size = 0 and queue.name like '% (runs of %)' or job.id = 'registration' and queue.name like '% (schedule %)')
  union all
  select queue, (push).id,
    case when (push).due_at > (push).arrived_at then 'delayed' else 'waiting' end::"mtaio".job_state,
    (push).key, (push).group_name, (push).priority, 0, (push).pushed_at,
    case when (push).due_at > (push).arrived_at then (push).due_at end, null, null, (push).body, null
  from "mtaio".job_inbox
) all_jobs;
comment on view "mtaio".jobs is 'The jobs of all queues, as of the last call of a store.';

$sql$;
      exit;
    exception when lock_not_available or deadlock_detected then
      perform pg_sleep_for(greatest(2 * (clock_timestamp() - began), '100ms'));
    end;

    -- Another try is futile until the transactions that use the tables now have ended.
    began := clock_timestamp();
    blockers := null;
    loop
      if clock_timestamp() > deadline then
        raise 'can''t migrate the schema "mtaio": other transactions have kept its tables in use for 30 s'
          using errcode = 'lock_not_available', hint = 'Wait for long transactions and dumps to end, and migrate again.';
      end if;
      select array_agg(virtualtransaction) into blockers from pg_catalog.pg_locks
        where relation = '"mtaio".queue'::regclass and pid is distinct from pg_backend_pid()
          and database = (select oid from pg_catalog.pg_database where datname = current_database())
          and (blockers is null or virtualtransaction = any(blockers));
      exit when blockers is null;
      perform pg_sleep(0.02);
    end loop;
    -- If short transactions overlap, there is no gap between them, and the wait has to be as long as they are.
    if clock_timestamp() - began between wait_ms * interval '1ms' and '1s' then
      wait_ms := least(2 * wait_ms, 1000);
    end if;
  end loop;
  perform set_config('lock_timeout', caller_lock_timeout, true), set_config('role', caller_role, true);
end
$migrate$;
