use std::future::pending;

use mtaio::CancellationToken;
use mtaio::supervisor::Supervisor;
use mtaio_threads::{NEVER, check};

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
