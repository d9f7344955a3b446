//! The cost of a distant server, according to "Jobs".

use anyhow::Result;
use mtaio::{Runtime, RuntimeExt};
use mtaio_test::redis::Network;

use super::{Setup, builder, ms, store};
use crate::server::sqlx_pool;

/// A worker waits for the call in flight and then for its own, so a job costs up to two calls.
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn each_call_through_sqlx_takes_two_round_trips() -> Result<()> {
    let setup = Setup::new();
    let network = Network::to(setup.server.port(), ms(40));
    let url = format!("postgres://postgres@127.0.0.1:{}/postgres", network.port);
    let queue = builder().build(&setup.rt, store(&setup.rt, &setup.schema, sqlx_pool(&url, 1)))?;

    for _ in 0..4 {
        // The pause lets sqlx finish the ping with which it takes the connection back.
        setup.rt.sleep(ms(200)).await;
        let start = setup.rt.now();
        queue.counts().await?;
        assert!(setup.rt.now() - start >= 2 * ms(80));
    }
    Ok(())
}
