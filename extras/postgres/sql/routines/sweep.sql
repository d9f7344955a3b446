-- Deletes some expired rows. `schema.rs` pastes this block into `cache_write` and `lease_hold`, whose `number` and `now_`
-- it uses. It isn't a routine, because a role that was granted only the earlier routines might not be allowed to call it.
--
-- Under an old snapshot, a scan from the start rereads every row that was deleted since. So a sequence says how far the
-- last sweep got. That is only a hint: a rollback, a slow commit or a restore can leave an expired row behind it. Such a
-- row stays until a sweep starts over, which happens in a client's first call and then at `full_sweep_every`.
declare
  -- How far before the hint a sweep starts, for rows that were locked or not yet committed.
  overlap_micros constant bigint := 2000000;
  -- A multiple of the interval in `node_cleanup_size`.
  full_sweep_every constant bigint := 65536;
  max_rows constant int := mtaio.node_cleanup_size(number);
  -- A role that was granted only the tables always sweeps from the start.
  has_hint constant bool := has_sequence_privilege('mtaio.{table}_swept', 'update');
  start_at bigint := 0;
  reached bigint;
begin
  if has_hint and number % full_sweep_every <> 1 then
    start_at := nextval('mtaio.{table}_swept') - overlap_micros;
    -- The clock went back.
    if start_at > mtaio.now_micros() then
      start_at := 0;
    end if;
  end if;

  with deleted as (
    delete from mtaio.{table} where {key} = any (array(
      select {key} from mtaio.{table} where {expiry} >= start_at and {expiry} < now_
      order by {expiry} limit max_rows for update skip locked))
    returning {expiry})
  select case when count(*) < max_rows then now_ else max({expiry}) end into reached from deleted;
  if has_hint then
    perform setval('mtaio.{table}_swept', greatest(reached, 1));
  end if;
end;
