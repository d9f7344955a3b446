-- What jobs, leases and caches share.

-- Raises unless the schema serves a client that was written for this version.
create or replace function mtaio.require_version(client bigint) returns void language plpgsql stable as $$
declare
  oldest_client constant int := 1;
begin
  if client not between oldest_client and mtaio.schema_version() then
    raise 'the schema has version %, expected %', mtaio.schema_version(), client
      using errcode = case when client < oldest_client then 'MT002' else 'MT001' end;
  end if;
end $$;

-- All times are microseconds since 1970, by the server's clock.
create or replace function mtaio.now_micros() returns bigint language sql as $$
  select (date_part('epoch', clock_timestamp()) * 1e6)::bigint
$$;

-- Makes the current transaction wait at its commit until all earlier commits are durable.
--
-- A commit that has to be durable is never a `commit` statement, but the implicit one after the procedure has returned.
-- Inside the procedure, `statement_timeout` would end the wait for a synchronous standby with a mere warning.
create or replace function mtaio._flush() returns void language plpgsql
security definer set search_path = pg_catalog, pg_temp as $$
begin
  perform setval('mtaio.job_flush', 1);
end $$;
