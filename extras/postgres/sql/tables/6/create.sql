-- See routines/jobs/wakeups.sql.
create sequence mtaio.job_silent_commits;

-- `pg_dump` fails unless it can read every sequence, so those who could read the others get this one too.
do $$
declare
  reader text;
begin
  for reader in
    select case when grantee = 0 then 'public' else grantee::regrole::text end from pg_catalog.pg_class, aclexplode(relacl)
    where oid = 'mtaio.job_wakeup'::regclass and privilege_type = 'SELECT' and grantee <> relowner
  loop
    execute 'grant select on sequence mtaio.job_silent_commits to ' || reader;
  end loop;
end $$;
