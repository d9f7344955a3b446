-- What needs the routines to exist. Replacing a routine keeps its triggers and its grants.

create constraint trigger enter_inbox after insert on mtaio.job_body deferrable initially deferred
  for each row when (new.queue is not null) execute function mtaio._enter_inbox();

-- These run with the owner's privileges, so other roles need a grant.
revoke execute on function
  mtaio.push, mtaio.try_push, mtaio.push_in, mtaio.finish_in, mtaio.poll, mtaio._run_call, mtaio._flush, mtaio._enter_inbox
  from public;
