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

create type mtaio.job_state as enum ('waiting', 'delayed', 'running', 'dead', 'succeeded', 'cancelled');

-- A pushed job that has no row in `job` yet.
create type mtaio.new_job as (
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
create type mtaio.job_outcome as (
  id bytea,
  fence bigint,
  kind text,               -- succeeded, failed, postponed, snoozed, dead, released or expired
  delay bigint,
  error bytea,
  result bytea
);

create table mtaio.queue (
  id int generated always as identity primary key,
  name bytea not null unique,
  gauge regclass                                 -- Unused.
);

-- One row per queue. Functions pass it around as `q`, and `_store_queue` stores it as a new version.
create table mtaio.queue_state (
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

create sequence mtaio.job_body_number;
create table mtaio.job_body (
  number bigint primary key,
  payload bytea not null,
  attributes bytea not null,
  -- What the trigger copies to the inbox. Null unless the job was pushed in a user's transaction.
  queue bytea,
  push mtaio.new_job
);

create sequence mtaio.job_inbox_number;
create table mtaio.job_inbox (
  queue bytea not null,
  number bigint,
  xid xid8,
  push mtaio.new_job
);
create index job_inbox_by_number on mtaio.job_inbox (queue, number) where number is not null;
create index job_inbox_by_xid on mtaio.job_inbox (queue, xid) where xid is not null;
-- These three serve only while there is a backlog.
create index job_inbox_by_id on mtaio.job_inbox (queue, ((push).id), number) where (push).id is not null;
create index job_inbox_by_key on mtaio.job_inbox (queue, ((push).key), number) where (push).key is not null;
create index job_inbox_by_group on mtaio.job_inbox (queue, ((push).group_name), ((push).priority), number)
  where (push).group_name is not null;

-- | state                | `at`                  | `turn`                                          |
-- | -------------------- | --------------------- | ----------------------------------------------- |
-- | waiting              | its position in lists | set if it is ready, null behind its key's head  |
-- | delayed              | the due time          |                                                 |
-- | running              | the end of the lease  | its group's next turn, if it was just taken     |
-- | dead                 | the order of deaths   |                                                 |
-- | succeeded, cancelled | when it is forgotten  |                                                 |
--
-- The row of a running job may still say "waiting": see routines/jobs/shortcuts.sql.
--
-- `place` orders the jobs of a key. A delayed job gets one when it is first due. The first live job of a key is its head,
-- and all others wait without a turn. A head keeps its place after it has died or ended, as a marker that the key is free.
create table mtaio.job (
  queue int not null,
  id bytea,
  number bigint not null,                        -- The order of pushes.
  state mtaio.job_state not null,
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
  successor mtaio.new_job,
  pending mtaio.job_outcome                      -- An outcome that waits for the transaction of a `finish_in`.
);
create unique index job_by_id on mtaio.job (queue, id) where id is not null;
create index job_by_state on mtaio.job (queue, state, at, number) where at is not null;
create index job_ready on mtaio.job (queue, group_name, priority, turn) where state = 'waiting' and turn is not null;
create index job_by_key on mtaio.job (queue, key, place) where place is not null;
create index job_scheduled on mtaio.job (queue, key, at) where state = 'delayed' and place is null and key is not null;
create index job_by_group on mtaio.job (queue, group_name, number) where group_name <> '' and state <= 'dead';
create index job_with_result on mtaio.job (queue, at, number) where result is not null;

-- One row per running job. Whoever locks it decides how the attempt ends: see outcomes.sql. The free space lets
-- `finish_in` update a row without touching the index, which would fail unrelated SERIALIZABLE transactions.
create table mtaio.job_attempt (
  queue int not null,
  fence bigint not null,
  id bytea not null,
  status text not null default 'open',           -- open, finished or revoked
  result bytea,
  primary key (queue, fence)
) with (fillfactor = 50);

create table mtaio.job_step (
  body bigint not null,
  name bytea not null,
  value bytea not null,
  primary key (body, name)
);

create table mtaio.job_group (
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
create index job_group_by_name on mtaio.job_group (queue, name, version) where name is not null;
create index job_group_active on mtaio.job_group (queue, version) where running > 0;
create index job_group_idle_low on mtaio.job_group (queue, (turns[1])) where running = 0 and turns[1] is not null;
create index job_group_idle_normal on mtaio.job_group (queue, (turns[2])) where running = 0 and turns[2] is not null;
create index job_group_idle_high on mtaio.job_group (queue, (turns[3])) where running = 0 and turns[3] is not null;
create index job_group_by_timer on mtaio.job_group (queue, is_blocked, timer) where timer is not null;
create index job_group_by_size on mtaio.job_group (queue, (waiting + delayed + running + dead))
  where waiting + delayed + running + dead > 0;

-- To shrink a table's file, autovacuum would lock out the users' transactions that touch it.
alter table mtaio.queue_state set (vacuum_truncate = off);
alter table mtaio.job_body set (vacuum_truncate = off, toast.vacuum_truncate = off);
alter table mtaio.job_inbox set (vacuum_truncate = off);
alter table mtaio.job_attempt set (vacuum_truncate = off, toast.vacuum_truncate = off);
alter table mtaio.job_group set (vacuum_truncate = off);

-- Setting it makes a commit wait for the disk.
create sequence mtaio.job_flush;
