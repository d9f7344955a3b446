//! The pool's connections are lost once, and connecting takes longer than callers wait.

use std::pin::pin;

use anyhow::{Context, Result, ensure};
use futures_util::future::{Either, select};
use mtaio::RuntimeExt;
use mtaio::cache::CacheNode;
use mtaio::time::timeout;
use mtaio_postgres::driver::Pool;
use mtaio_postgres::{PostgresNode, Schema};
use mtaio_test::log::Recorder;
use mtaio_test::ms;
use mtaio_test::postgres::unique_name;
use mtaio_tokio::Tokio;
use sqlx::postgres::PgPoolOptions;

use super::instance::Component::{self, Claim, Idempotency, LeaderElection, SharedCache};
use super::instance::Instance;
use super::{DRIVERS, Driver, PATIENCE, check_all, lines, until};
use crate::proxy::{Delays, Proxy};
use crate::server::{Server, deadpool};

/// Each of these waits a second by default.
const COMPONENTS: &[Component] = &[LeaderElection, Claim, Idempotency, SharedCache];

const SLOW_CONNECT: Delays = Delays { connect: ms(1_300), statement: ms(0) };
const SLOW_IN_TOTAL: Delays = Delays { connect: ms(900), statement: ms(200) };
const BOTH: &[Delays] = &[SLOW_CONNECT, SLOW_IN_TOTAL];

/// sqlx's default.
const POOL_SIZE: usize = 10;

#[test]
#[ignore = "needs PostgreSQL"]
fn without_a_remedy_no_call_succeeds_and_a_warning_says_why() {
    check(Remedy::None, COMPONENTS, DRIVERS, BOTH, Outcome::Warns);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_longer_timeout_is_a_remedy() {
    let components = [LeaderElection, Claim, SharedCache];
    check(Remedy::Timeout, &components, DRIVERS, BOTH, Outcome::Recovers);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn one_min_connection_is_a_remedy_if_the_connect_itself_ends_in_time() {
    let components = [LeaderElection, Claim];
    check(Remedy::MinOne, &components, &[Driver::Sqlx], &[SLOW_IN_TOTAL], Outcome::Recovers);
}

/// If an idle connection fails sqlx's test, the caller connects. When that is cancelled, sqlx
/// doesn't refill the pool. This is why we also recommend `test_before_acquire(false)`.
#[test]
#[ignore = "needs PostgreSQL"]
fn one_min_connection_is_no_remedy_if_the_connect_is_cancelled() {
    let components = [LeaderElection, Claim, Idempotency];
    check(Remedy::MinOne, &components, &[Driver::Sqlx], &[SLOW_CONNECT], Outcome::Warns);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_pool_that_sqlx_keeps_full_is_a_remedy() {
    check(Remedy::FullPool, COMPONENTS, &[Driver::Sqlx], BOTH, Outcome::Recovers);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_periodic_ping_is_a_remedy_for_the_idempotency_layer() {
    check(Remedy::Ping, &[Idempotency], DRIVERS, BOTH, Outcome::Recovers);
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Remedy {
    None,
    /// A longer `timeout`, or `node_timeout` for a cache.
    Timeout,
    /// sqlx's `min_connections(1)`.
    MinOne,
    /// sqlx's `min_connections` at the pool's size, with `test_before_acquire(false)`.
    FullPool,
    /// A task that pings the node, and so waits for the node's own `timeout`.
    Ping,
}

#[derive(Clone, Copy, Debug)]
enum Outcome {
    /// The warning is logged before any call succeeds.
    Warns,
    /// A call succeeds. On an overloaded machine, the warning may come first.
    Recovers,
}

#[derive(Debug)]
struct Cell {
    remedy: Remedy,
    component: Component,
    driver: Driver,
    delays: Delays,
    outcome: Outcome,
}

fn check(
    remedy: Remedy,
    components: &[Component],
    drivers: &[Driver],
    delays: &[Delays],
    outcome: Outcome,
) {
    let mut cells = Vec::new();
    for &component in components {
        for &driver in drivers {
            let cell = |&delays| Cell { remedy, component, driver, delays, outcome };
            cells.extend(delays.iter().map(cell));
        }
    }

    let server = Server::start();
    server.sql(&Schema::default().migration_sql());
    check_all(&cells, async |cell, rt, log| {
        let proxy = Proxy::start(rt, server.port()).await?;
        match cell.driver {
            Driver::Deadpool => {
                let pool = deadpool(&proxy.url(), POOL_SIZE);
                let is_idle = || pool.status().available == pool.status().size;
                cell.check(rt, &proxy, pool.clone(), is_idle, log).await
            }
            Driver::Sqlx => {
                let pool = remedy.sqlx_options().connect_lazy(&proxy.url())?;
                let is_idle = || pool.num_idle() == pool.size() as usize;
                cell.check(rt, &proxy, pool.clone(), is_idle, log).await
            }
        }
    });
}

impl Remedy {
    fn sqlx_options(self) -> PgPoolOptions {
        let options = PgPoolOptions::new();
        match self {
            Self::MinOne => options.min_connections(1),
            Self::FullPool => {
                options.max_connections(4).min_connections(4).test_before_acquire(false)
            }
            Self::None | Self::Timeout | Self::Ping => options,
        }
    }
}

impl Cell {
    async fn check(
        &self,
        rt: &Tokio,
        proxy: &Proxy,
        pool: impl Pool + Clone,
        is_idle: impl Fn() -> bool,
        log: &Recorder,
    ) -> Result<()> {
        let limit = (self.remedy == Remedy::Timeout).then_some(PATIENCE);
        let instance = Instance::new(rt, pool, &unique_name("cell"), "value", limit)?;
        let served = || timeout(rt, PATIENCE, instance.until_served(self.component));
        served().await.context("it should work at first")?;
        timeout(rt, PATIENCE, until(rt, is_idle)).await.context("the pool should become idle")?;

        proxy.disconnect_and_delay(self.delays);
        let _pings = (self.remedy == Remedy::Ping)
            .then(|| rt.spawn(keep_pinging(rt.clone(), instance.node.clone())));

        match self.outcome {
            Outcome::Recovers => served().await.context("a call should succeed"),
            Outcome::Warns => {
                let earlier = log.events().len();
                let is_warning = |line: &String| line.contains("may take longer than callers wait");
                let warned = until(rt, || lines(log)[earlier..].iter().any(is_warning));
                if let Either::Left((result, _)) = select(pin!(served()), pin!(warned)).await {
                    ensure!(result.is_err(), "no call should succeed");
                    result.context("it should warn")?;
                }
                Ok(())
            }
        }
    }
}

async fn keep_pinging(rt: Tokio, node: PostgresNode) {
    loop {
        rt.sleep(ms(2_000)).await;
        // The component's own calls show whether it has helped.
        let _ = node.ping().await;
    }
}
