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
begin
  perform pg_advisory_xact_lock(hashtext('mtaio migration'), hashtext('{name}'));

  -- The version is a function and not a row, because the catalog shows what a concurrent migration has committed even
  -- under REPEATABLE READ. Opening a catalog table first refreshes this session's cache.
  perform from pg_catalog.pg_namespace limit 1;
  if to_regnamespace('"{name}"') is null then
    -- IF NOT EXISTS would need the CREATE privilege on the database even if the schema exists.
    create schema "{name}";
  elsif to_regprocedure('mtaio.schema_version()') is not null then
    execute 'select mtaio.schema_version()' into installed;
  end if;
  if installed >= {latest} then
    perform mtaio.require_version({latest});
    return;
  end if;

  -- The routines run as their owner, which therefore has to own the new objects too.
  select pg_get_userbyid(relowner) into owner from pg_catalog.pg_class where oid = to_regclass('mtaio.queue');
  if owner <> current_user then
    perform set_config('role', owner, true);
  end if;

  -- Nobody waits for this part.
{additions}
  execute $sql$

{routines}
create or replace function mtaio.schema_version() returns int language sql stable as 'select {latest}';
$sql$;

  -- This part takes locks. Others would queue up behind a long wait, so it releases them all and tries again.
  deadline := clock_timestamp() + '30s';
  loop
    began := clock_timestamp();
    begin
      -- With the lock of every queue, no call is left halfway through the old routines.
      set local lock_timeout = '2s';
      perform pg_advisory_xact_lock('mtaio.queue'::regclass::oid::int, hashtext(encode(name, 'hex'))) from mtaio.queue;
{alterations}
      set local lock_timeout = '50ms';
      execute $sql$

{view}
$sql$;
      exit;
    exception when lock_not_available or deadlock_detected then
      if clock_timestamp() > deadline then
        raise 'can''t migrate the schema "{name}": other transactions have kept its tables in use for 30 s'
          using errcode = 'lock_not_available', hint = 'Wait for long transactions and dumps to end, and migrate again.';
      end if;
      perform pg_sleep_for(greatest(3 * (clock_timestamp() - began), '200ms'));
    end;
  end loop;
  perform set_config('lock_timeout', caller_lock_timeout, true), set_config('role', caller_role, true);
end
$migrate$;
