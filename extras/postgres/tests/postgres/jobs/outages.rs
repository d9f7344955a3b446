//! Jobs that wait out an outage of the service that they call.

#[path = "../../../../jobs/tests/jobs/outages/simulated.rs"]
#[allow(clippy::unwrap_used, reason = "a test may fail")]
mod simulated;
#[path = "../../../../jobs/tests/jobs/outages/sockets.rs"]
#[allow(clippy::unwrap_used, reason = "a test may fail")]
mod sockets;

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use mtaio_jobs::store::JobStore;
use mtaio_postgres::PostgresJobs;
use mtaio_tokio::Tokio;

use super::fleet::Fleet;
use crate::server::{Server, deadpool, unique_schema};

fn connect(fleet: &Fleet) -> Arc<dyn JobStore> {
    Arc::new(fleet.listening().build(&fleet.sim).expect("valid settings"))
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_backlog_resumes_within_30_s_and_delays_no_other_group() -> Result<()> {
    Fleet::check(async |fleet| {
        let outage = Duration::from_mins(10);
        let connect = || connect(&fleet);
        simulated::a_backlog_resumes_within_30_s_and_delays_no_other_group(
            &fleet.sim, &connect, outage, 20,
        )
        .await
    })
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_instance_that_can_reach_nothing_stalls_no_other() -> Result<()> {
    Fleet::check(async |fleet| {
        let connect = || connect(&fleet);
        simulated::an_instance_that_can_reach_nothing_stalls_no_other(&fleet.sim, &connect).await
    })
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn only_the_poison_job_dies_behind_a_socket() -> Result<()> {
    let rt = Tokio::current()?;
    let schema = unique_schema();
    Server::shared().sql(&schema.migration_sql());
    let pool = deadpool(&Server::shared().url(), 4);
    let store = PostgresJobs::builder(pool).schema(schema).timeout(super::PATIENCE).build(&rt)?;
    sockets::only_the_poison_job_dies(rt, store).await
}
