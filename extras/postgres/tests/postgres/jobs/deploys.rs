//! The changes of "Deploying changes" that cost money, on a real server in virtual time.

#![allow(clippy::unwrap_used, reason = "a test may fail")]
#![allow(dead_code, reason = "the other rows use the rest of the harness")]

#[path = "../../../../../tests/sweeps/deploys/app.rs"]
mod app;
#[path = "../../../../../tests/sweeps/deploys/fleet.rs"]
mod fleet;
#[path = "../../../../../tests/sweeps/deploys/journal.rs"]
mod journal;
#[path = "../../../../../tests/sweeps/deploys/payments.rs"]
mod payments;

use std::sync::Arc;

use mtaio_postgres::PostgresJobs;
use mtaio_sim::Sim;

use self::fleet::{Connect, Sweep};
use super::simulated::Lockstep;
use crate::server::{Server, unique_schema};

fn store(sim: &Sim) -> Connect {
    let schema = unique_schema();
    Server::shared().sql(&schema.migration_sql());
    let pool = Lockstep::install(sim, Server::shared(), &schema);
    Arc::new(move |host| {
        let builder = PostgresJobs::builder(pool.clone()).schema(schema.clone());
        Arc::new(builder.listen_with(pool.clone()).build(host).expect("valid settings"))
    })
}

fn check(row: fn(&Sweep<'_>)) {
    row(&Sweep { seeds: 2, store: &store });
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_new_field_needs_one_deploy() {
    check(payments::a_new_field_needs_one_deploy);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_replaced_step_needs_a_version() {
    check(payments::a_replaced_step_needs_a_version);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn jobs_may_be_cancelled_while_on_cancel_is_deployed() {
    check(payments::jobs_may_be_cancelled_while_on_cancel_is_deployed);
}
