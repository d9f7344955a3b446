//! Each driver's pool on a real server, with connects of 100 ms and an outage of 30 s.

use std::time::Duration;

use anyhow::{Result, bail};
use futures_util::future::join;
use mtaio::RuntimeExt;
use mtaio_postgres::Schema;
use mtaio_postgres::driver::Pool;
use mtaio_test::ms;
use mtaio_tokio::Tokio;
use sqlx::postgres::PgPoolOptions;

use super::simulated::Holds;
use super::{keep_paying, secs};
use crate::proxy::Proxy;
use crate::server::{Server, deadpool, diesel_pool, sqlx_pool};

const POOL_SIZE: usize = 10;

const OUTAGE_STARTS: Duration = secs(3);
const OUTAGE_ENDS: Duration = secs(33);
const BACK_BY: Duration = secs(43);

/// A pause of the machine can fail a request, or end a jam. So one round has to go as expected.
const ROUNDS: usize = 5;

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn sqlx_is_back_within_10_seconds() -> Result<()> {
    check(Holds::On, |url| sqlx_pool(url, POOL_SIZE as u32)).await
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn deadpool_is_back_within_10_seconds() -> Result<()> {
    check(Holds::On, |url| deadpool(url, POOL_SIZE)).await
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn diesel_is_back_within_10_seconds() -> Result<()> {
    check(Holds::On, |url| diesel_pool(url, POOL_SIZE)).await
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn sqlx_with_a_short_acquire_timeout_is_back_within_10_seconds() -> Result<()> {
    let options = PgPoolOptions::new().acquire_timeout(ms(800));
    check(Holds::On, |url| options.clone().connect_lazy(url).expect("valid URL")).await
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn without_holds_sqlx_stays_jammed() -> Result<()> {
    check(Holds::Off, |url| sqlx_pool(url, POOL_SIZE as u32)).await
}

/// Looks at the 30 requests from 10 s after the outage. With holds, all have to succeed.
/// Without them, most have to fail.
async fn check<P: Pool>(holds: Holds, pool: impl Fn(&str) -> P) -> Result<()> {
    let rt = &Tokio::current()?;
    let server = Server::start();
    server.sql(&Schema::default().migration_sql());

    let mut tallies = Vec::new();
    for _ in 0..ROUNDS {
        let proxy = Proxy::start(rt, server.port()).await?;
        proxy.delay_arrivals(ms(100));
        let node = holds.node(rt, pool(&proxy.url()));
        let outage = async {
            rt.sleep(OUTAGE_STARTS).await;
            proxy.set_down(true);
            rt.sleep(OUTAGE_ENDS - OUTAGE_STARTS).await;
            proxy.set_down(false);
        };
        let (visits, ()) = join(keep_paying(rt, node, BACK_BY + secs(3)), outage).await;

        let tally = visits.arrived(BACK_BY..);
        println!("until 10 s after the outage: {:?}", visits.arrived(OUTAGE_ENDS..BACK_BY));
        println!("then: {tally:?}");
        let is_expected = match holds {
            Holds::Off => tally.served < tally.total() / 2,
            Holds::On => tally.served == tally.total(),
        };
        if is_expected && visits.arrived(..OUTAGE_STARTS).served > 0 {
            return Ok(());
        }
        tallies.push(tally);
    }
    bail!("no round went as expected: {tallies:?}")
}
