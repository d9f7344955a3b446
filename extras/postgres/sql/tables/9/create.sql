-- See routines/sweep.sql. They outlast a `pg_restore --clean` of an older version's dump.
create sequence if not exists mtaio.cache_swept;
create sequence if not exists mtaio.lease_swept;

-- `pg_dump` fails unless it can read every sequence, so those who could read the others get these too.
do $$
declare
  reader text;
begin
  for reader in
    select case when grantee = 0 then 'public' else grantee::regrole::text end from pg_catalog.pg_class, aclexplode(relacl)
    where oid = 'mtaio.job_wakeup'::regclass and privilege_type = 'SELECT' and grantee <> relowner
  loop
    execute 'grant select on sequence mtaio.cache_swept, mtaio.lease_swept to ' || reader;
  end loop;
end $$;
