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
    if to_regnamespace('"{name}"') is not null then
      if to_regprocedure('mtaio.schema_version()') is not null then
        execute 'select mtaio.schema_version()' into installed;
      end if;
    end if;
    if installed >= {latest} then
      perform mtaio.require_version({required});
      return;
    end if;
    perform pg_advisory_xact_lock(hashtext('mtaio migration'), hashtext('{name}'));
  end loop;
  -- IF NOT EXISTS would need the CREATE privilege on the database even if the schema exists.
  if to_regnamespace('"{name}"') is null then
    create schema "{name}";
  end if;

  -- The routines run as their owner, which therefore has to own the new objects too.
  select pg_get_userbyid(relowner) into owner from pg_catalog.pg_class where oid = to_regclass('mtaio.queue');
  if owner <> current_user then
    {become_owner}
  end if;

  -- Nobody waits for this part.
  deadline := clock_timestamp() + '30s';
  set local lock_timeout = '30s';
{additions}
  execute $sql$

{routines}
create or replace function mtaio.schema_version() returns int language sql stable as 'select {latest}';
$sql$;

  -- This part takes locks. Others would queue up behind a long wait, so it releases them all and tries again.
  loop
    began := clock_timestamp();
    begin
      -- With the lock of every queue, no call is left halfway through the old routines.
      set local lock_timeout = '2s';
      perform pg_advisory_xact_lock('mtaio.queue'::regclass::oid::int, hashtext(encode(name, 'hex'))) from mtaio.queue;
      perform set_config('lock_timeout', wait_ms::text, true);
{preparations}
{alterations}
      if installed < {view_version} then execute $sql$

{view}
$sql$; end if;
      exit;
    exception when lock_not_available or deadlock_detected then
      perform pg_sleep_for(greatest(2 * (clock_timestamp() - began), '100ms'));
    end;

    -- Another try is futile until the transactions that use the tables now have ended.
    began := clock_timestamp();
    blockers := null;
    loop
      if clock_timestamp() > deadline then
        raise 'can''t migrate the schema "{name}": other transactions have kept its tables in use for 30 s'
          using errcode = 'lock_not_available', hint = 'Wait for long transactions and dumps to end, and migrate again.';
      end if;
      select array_agg(virtualtransaction) into blockers from pg_catalog.pg_locks
        where relation = 'mtaio.queue'::regclass and pid is distinct from pg_backend_pid()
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
