-- Every table gets a replica identity. Without one, PostgreSQL rejects updates and deletes once the table is published.

-- A subscriber would otherwise scan all jobs for each change. No query filters by these columns, so no plan can use the
-- index. Building it holds up only the stores' calls.
create unique index job_identity on mtaio.job (body, pushed_at);

-- Users' transactions read `queue` first, so none of them holds a later table while it waits for this one.
lock table mtaio.queue, mtaio.queue_state, mtaio.job_group, mtaio.job_inbox, mtaio.job;

alter table mtaio.job replica identity using index job_identity;
alter table mtaio.job_group replica identity full;
alter table mtaio.job_inbox replica identity full;

alter table mtaio.queue_state
  add inbox_epoch bigint,                        -- The epoch for which the inbox's other columns are valid.
  add inbox_counted bigint not null default 0;   -- `backlog` includes the rows with lower numbers.

-- Version 1 created a sequence for each queue. They stay, since a transaction with an old snapshot may still use them.
update mtaio.queue set gauge = null;
