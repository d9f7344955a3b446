-- See routines/jobs/wakeups.sql. It starts past 1, so that no commit notifies until a listener asks for it.
create sequence mtaio.job_wakeup minvalue 0 start 2;
