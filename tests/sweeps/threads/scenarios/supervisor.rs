use std::assert_matches;
use std::future::pending;

use mtaio::supervisor::{Supervisor, Trigger, TriggerError};
use mtaio::{CancellationToken, Runtime};
use mtaio_threads::{Counter, NEVER, Result, Rt, check, on_threads, race};

#[test]
fn a_failed_task_stops_the_others() {
    check(async |rt| {
        let stop = CancellationToken::new();
        let supervisor = Supervisor::new(&rt, &stop);
        supervisor.spawn("waits", move || stop.cancelled());
        supervisor.try_spawn_once("fails", async { Err("down") });

        assert!(supervisor.run_until(pending::<()>(), NEVER).await.is_err());
        Ok(())
    });
}

/// Starts a task that only runs on demand, and counts its runs.
fn on_demand(rt: &Rt, supervisor: &Supervisor) -> Result<(Trigger, Counter)> {
    let runs = Counter::default();
    let counted = runs.clone();
    let job = async move || {
        counted.increment();
        Ok::<_, String>(())
    };
    Ok((supervisor.try_spawn_at_fixed_rate("job", rt.now() + NEVER, NEVER, job)?, runs))
}

#[test]
fn each_trigger_waits_for_a_run_that_begins_after_it() {
    check(async |rt| {
        let supervisor = Supervisor::new(&rt, &CancellationToken::new());
        let (trigger, runs) = on_demand(&rt, &supervisor)?;

        on_threads([(); 2], async |()| {
            let before = runs.get();
            trigger.run_now().await.unwrap();
            assert!(runs.get() > before);
        });
        supervisor.shutdown(NEVER).await?;
        assert!(runs.get() <= 2);
        Ok(())
    });
}

#[test]
fn a_trigger_reports_a_shutdown_only_if_its_run_never_begins() {
    check(async |rt| {
        let stop = CancellationToken::new();
        let supervisor = Supervisor::new(&rt, &stop);
        let (trigger, runs) = on_demand(&rt, &supervisor)?;

        let (result, ()) = race!(trigger.run_now().await, stop.cancel());
        supervisor.shutdown(NEVER).await?;
        let outcome = (result, runs.get());
        assert_matches!(outcome, (Ok(()), 1) | (Err(TriggerError::ShutDown), 0));
        Ok(())
    });
}
