-- Reasons for delays, successors that keep their places, compensation and history.
--
-- The composite types stay as they are: a subscriber that has been migrated first couldn't read the publisher's values.

-- From now on, `since` of a dead job is when it died.
alter table mtaio.job
  add anchor bigint,                                   -- Null unless it has inherited one.
  add delay_reason text,                               -- Why its last outcome delayed it, if that is known.
  add was_postponed boolean,                           -- Whether `error` is the reason of a postponement.
  add history bytea,
  add compensates boolean not null default false,      -- It runs again if it is cancelled while it has steps.
  add is_compensating boolean not null default false,
  add is_displaced boolean not null default false,
  add is_woken boolean not null default false,
  add revoked_fence bigint,                            -- This attempt can't use `finish_in`, even if it regains its lease.
  add successor_anchor bigint,
  add successor_place bigint,                          -- See successors.sql.
  add successor_joins_at bigint;

create index job_with_joining_successor on mtaio.job (queue, key, successor_joins_at) where successor_joins_at is not null;
