//! `BrokerSource`, against a broker in memory.

#![allow(clippy::unwrap_used, reason = "a test may fail")]

mod errors;
mod fake;
mod leases;
mod model;
mod outcomes;
mod sizes;
mod stopping;
mod surplus;

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, join};
use mtaio::pipeline::{Batch, BrokerSource, Parallel, ServeReport, pipeline};
use mtaio::{CancellationToken, Runtime, RuntimeExt};
use mtaio_runtime::DynRuntime;
use mtaio_test::ms;

use self::fake::{Fake, Message};

const LEASE: Duration = secs(4);
const DRAIN: Duration = secs(10);

const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// How long a message's work takes, and its result.
type Work = fn(&Message) -> (Duration, anyhow::Result<()>);

const QUICK: Work = |_| (ms(10), Ok(()));

/// Runs concurrent calls and a batched insert. The type shows that a run can be spawned.
fn serve(
    fake: &Fake,
    source: &BrokerSource<Fake>,
    stop: &CancellationToken,
    work: Work,
) -> BoxFuture<'static, ServeReport<anyhow::Error>> {
    let broker = fake.clone();
    let call = move |message: Arc<Message>| {
        let (time, result) = work(&message);
        broker.started(&message, result.is_err());
        broker.rt.sleep(time).map(|()| result.map(|()| message))
    };
    let broker = fake.clone();
    let insert = move |batch: Vec<Arc<Message>>| {
        let broker = broker.clone();
        async move {
            broker.rt.sleep(broker.insert_time).await;
            batch.iter().for_each(|message| broker.state().entries[message.id].inserts += 1);
            anyhow::Ok(())
        }
    };
    let orders = pipeline::<anyhow::Error>()
        .map_async(Parallel::unordered(8), call)
        .batch(Batch::size(8).within(ms(20)), insert)
        .build()
        .unwrap();

    let rt = fake.rt.clone();
    let source = source.clone();
    let stop = stop.clone();
    async move { orders.serve(&rt, &source).until(&stop).drain_within(DRAIN).await }.boxed()
}

/// Serves until `is_over`, and stops gracefully.
async fn serve_until(
    fake: &Fake,
    source: &BrokerSource<Fake>,
    work: Work,
    is_over: &dyn Fn() -> bool,
) -> ServeReport<anyhow::Error> {
    let stop = CancellationToken::new();
    let watch = async {
        wait_until(&fake.rt, is_over).await;
        stop.cancel();
    };
    let (report, ()) = join(fake.rt.spawn(serve(fake, source, &stop, work)), watch).await;

    wait_until(&fake.rt, &|| fake.alive.now() == 0).await;
    let stats = source.stats();
    let ended = stats.finished + stats.retried + stats.dead + stats.released + stats.lost;
    assert_eq!((ended, stats.in_flight), (stats.fetched, 0));
    assert_eq!(fake.state().violations, [""; 0]);
    report.unwrap().into_result().unwrap()
}

async fn serve_all(
    fake: &Fake,
    source: &BrokerSource<Fake>,
    work: Work,
) -> ServeReport<anyhow::Error> {
    serve_until(fake, source, work, &|| fake.is_empty()).await
}

async fn wait_until(rt: &DynRuntime, holds: &dyn Fn() -> bool) {
    let deadline = rt.now() + secs(600);
    while !holds() {
        assert!(rt.now() < deadline, "the consumer is stuck");
        rt.sleep(ms(100)).await;
    }
}
