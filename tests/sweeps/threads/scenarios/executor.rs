use std::future::pending;

use mtaio::TaskExecutor;
use mtaio::executor::Drain;
use mtaio_threads::{NEVER, check, on_threads, race, switch};

#[test]
fn gather_returns_all_results_in_order() {
    check(async |rt| {
        let executor = TaskExecutor::new(&rt).limit(2)?;
        let calls = [1, 2, 3].map(async |number| {
            switch();
            Ok::<_, ()>(number)
        });

        assert_eq!(executor.gather(calls).await.unwrap(), [1, 2, 3]);
        Ok(())
    });
}

#[test]
fn a_shutdown_ends_tasks_that_are_being_spawned() {
    check(async |rt| {
        let executor = TaskExecutor::new(&rt).limit(1)?;

        race!(
            on_threads([(); 2], async |()| executor.spawn(pending::<()>()).await.unwrap_err()),
            {
                let report = executor.shutdown(Drain::now().grace(NEVER)).await;
                assert_eq!((report.stuck.len(), executor.stats().live), (0, 0));
            }
        );
        Ok(())
    });
}

#[test]
fn the_report_lists_a_task_that_the_shutdown_made_fail() {
    check(async |rt| {
        let executor = TaskExecutor::new(&rt).limit(1)?;
        let own = executor.clone();
        // An accept loop at its limit, which only the shutdown can end.
        executor.spawn_background("accept", async move {
            own.spawn_when_ready(async {}).await.map(drop)
        });

        let report = executor.shutdown(Drain::complete()).await;
        assert_eq!((report.finished, report.failed.len()), (1, 1));
        Ok(())
    });
}
