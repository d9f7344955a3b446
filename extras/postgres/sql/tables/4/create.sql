-- See routines/jobs/wakeups.sql. It starts with no request, so that no commit notifies until a listener asks for it.
create sequence mtaio.job_wakeup minvalue 0 start 2;

-- The attempts that one call has started.
create type mtaio.job_take as (first_fence bigint, last_fence bigint, taken_at bigint, lease_end bigint);
