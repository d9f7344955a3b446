-- This blocks no queries. It stops autovacuum, which only yields to a longer wait than alter.sql can afford.
lock table mtaio.queue, mtaio.queue_state, mtaio.job_group, mtaio.job_inbox, mtaio.job in share update exclusive mode;

-- The sequences of routines/jobs/counters.sql. There is a fixed set, because DDL outside a migration would halt logical
-- replication, and conflict with a schema that was made from a dump.

create sequence mtaio.job_server;
create sequence mtaio.job_epoch;
do $$
begin
  for number in 0 .. 63 loop
    execute format('create sequence mtaio.gauge_%s', number);
  end loop;
end $$;
