//! The slow suites again, behind PgBouncer.
//!
//! The gate leaves these out. `.ci/run postgres-more` runs them.

use mtaio_postgres::PostgresJobs;

use super::conformance::{self, Route};
use super::fleet::Fleet;
use super::wakeups::{Workers, every_kind_of_push_wakes};
use super::{Setup, answers, shortcuts, simulated};
use crate::server::{PgBouncer, Server, deadpool, listener};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and PgBouncer"]
async fn the_store_conforms_behind_pgbouncer() {
    conformance::check_rules(Route::PgBouncer).await;
    let rt = conformance::tokio();
    conformance::matches_the_model(rt, Route::PgBouncer, |url| deadpool(url, 1)).await;
}

#[test]
#[ignore = "needs PostgreSQL and PgBouncer"]
fn the_promises_hold_behind_pgbouncer() {
    let pooler = PgBouncer::start(Server::shared());
    simulated::check_promises(&pooler.url());
}

#[tokio::test]
#[ignore = "needs PostgreSQL and PgBouncer"]
async fn shortcuts_have_the_same_effect_behind_pgbouncer() -> anyhow::Result<()> {
    let pooler = PgBouncer::start(Server::shared());
    assert_eq!(shortcuts::compare(&pooler.url(), None, shortcuts::SEEDS).await?, None);
    Ok(())
}

#[test]
#[ignore = "needs PostgreSQL and PgBouncer"]
fn one_instance_answers_and_calls_for_help_behind_pgbouncer() -> anyhow::Result<()> {
    let pooler = PgBouncer::start(Server::shared());
    Fleet::check_via(&pooler.url(), answers::busy_instance_calls_for_help)?;
    Fleet::check_via(&pooler.url(), answers::leaving_instance_calls_for_help)
}

#[tokio::test]
#[ignore = "needs PostgreSQL and PgBouncer"]
async fn a_direct_listener_wakes_workers_behind_pgbouncer() -> anyhow::Result<()> {
    let pooler = PgBouncer::start(Server::shared());
    let setup = Setup::new();
    let store = PostgresJobs::builder(deadpool(&pooler.url(), 2));
    let store = store.listen_with(listener(&setup.server.url()));
    every_kind_of_push_wakes(&setup, Workers::start(&setup, store)?).await
}
