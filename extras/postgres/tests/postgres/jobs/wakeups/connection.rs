//! When the listener's connection is opened and closed.

use mtaio_postgres::PostgresJobs;

use super::{Clock, POLL_INTERVAL, Setup, Workers};
use crate::jobs::{PATIENCE, ms, until};
use crate::server::sqlx_pool;

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn notifications_do_not_keep_an_unused_connection_open() -> anyhow::Result<()> {
    let setup = Setup::new();
    let clock = Clock::new(&setup.rt);
    let store = PostgresJobs::builder(sqlx_pool(&setup.server.url(), 1)).listen();
    let store = store.schema(setup.schema.clone()).timeout(PATIENCE * 100);
    let store = store.poll_interval(POLL_INTERVAL).build(&clock)?;
    let workers = Workers::run(&setup, store.clone(), clock.clone())?;
    workers.go_idle().await;
    drop(workers);

    // Other instances test their connections like this.
    let probe = format!("notify mtaio_{}", setup.schema.name());
    let is_closed = format!("count(*) = 0 {}", setup.listeners());
    until(&setup.rt, "the connection is closed", async || {
        setup.execute(&probe).await.expect("`execute` should succeed");
        clock.advance(POLL_INTERVAL * 6);
        setup.is(&is_closed).await
    })
    .await;

    setup.execute("select setval('mtaio.job_wakeup', 2)").await?;
    let workers = Workers::run(&setup, store, clock)?;
    workers.go_idle().await;
    setup.execute("select mtaio.push('jobs', '1')").await?;
    workers.wake_for(1).await;
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_reconnect_uses_rotated_credentials() -> anyhow::Result<()> {
    let setup = Setup::new();
    let name = setup.schema.name();
    let (old, new) = (format!("{name}_old"), format!("{name}_new"));
    let create = format!("create role {old} superuser login; create role {new} superuser login");
    setup.execute(&create).await?;
    let pool = sqlx_pool(&setup.server.url_as(&old), 1);
    let workers = Workers::start(&setup, PostgresJobs::builder(pool.clone()).listen())?;
    workers.go_idle().await;

    pool.set_connect_options(setup.server.url_as(&new).parse()?);
    let listeners = setup.listeners();
    setup.execute(&format!("alter role {old} nologin")).await?;
    setup.execute(&format!("select pg_terminate_backend(pid) {listeners}")).await?;
    let is_back = format!("count(*) = 1 {listeners} and usename = '{new}'");
    workers.tick_until(ms(50), "it has reconnected", async || setup.is(&is_back).await).await;
    Ok(())
}
