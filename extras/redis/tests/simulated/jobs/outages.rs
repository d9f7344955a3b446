//! Jobs that wait out an outage of the service that they call.

#[path = "../../../../jobs/tests/jobs/outages/simulated.rs"]
#[allow(clippy::unwrap_used, reason = "a test may fail")]
mod scenarios;

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use mtaio_redis::jobs::RedisJobs;
use mtaio_sim::{Explore, Sim};

use self::scenarios::Connect;
use super::World;

fn check(scenario: impl AsyncFnOnce(&Sim, Connect<'_>) -> Result<()>) {
    let explore = Explore::new().allow_leaks().max_time(Duration::from_hours(24));
    let ran = explore.run_seed(0, async |sim| {
        let world = World::new(&sim);
        scenario(&sim, &|| Arc::new(RedisJobs::new(&world.client()))).await
    });
    ran.expect("the simulation should end").expect("the jobs should wait out the outage");
}

#[test]
fn a_backlog_resumes_within_30_s_and_delays_no_other_group() {
    for (hours, jobs) in [(1, 20), (8, 3)] {
        check(async |sim, connect| {
            let outage = Duration::from_hours(hours);
            scenarios::a_backlog_resumes_within_30_s_and_delays_no_other_group(
                sim, connect, outage, jobs,
            )
            .await
        });
    }
}

#[test]
fn an_instance_that_can_reach_nothing_stalls_no_other() {
    check(async |sim, connect| {
        scenarios::an_instance_that_can_reach_nothing_stalls_no_other(sim, connect).await
    });
}
