//! A broker that returns more messages than a fetch asks for.

use mtaio_runtime::DynRuntime;
use mtaio_test::{in_virtual_time, ms};

use super::fake::{Call, Fake};
use super::{LEASE, Work, secs, serve_all, serve_until};

in_virtual_time! { seeds = 1;
    extra_messages_keep_their_leases_and_are_processed_once,
    a_stop_releases_the_extra_messages,
    a_busy_consumer_needs_a_tenth_of_the_fetches,
}

/// A fetch of 100 messages then takes three leases to process.
const SLOW: Work = |_| (secs(1), Ok(()));

fn broker(rt: &DynRuntime, messages: usize, min_fetch: usize) -> Fake {
    let mut fake = Fake::new(rt, messages, Some(LEASE));
    fake.min_fetch = min_fetch;
    fake
}

async fn extra_messages_keep_their_leases_and_are_processed_once(rt: DynRuntime) {
    let fake = broker(&rt, 300, 100);
    let report = serve_all(&fake, &fake.source(), SLOW).await;

    assert_eq!((report.finished, report.lost), (300, 0));
    assert_eq!(fake.inserts(), [1; 300]);
    assert!(fake.state().entries.iter().all(|entry| entry.deliveries.len() == 1));
}

async fn a_stop_releases_the_extra_messages(rt: DynRuntime) {
    let fake = broker(&rt, 300, 100);
    let source = fake.source();
    let report = serve_until(&fake, &source, SLOW, &|| fake.elapsed() > secs(5)).await;
    assert_eq!(source.stats().fetched, 100, "no fetch should start while messages wait");

    let count = |call| (0..100).filter(|&id| fake.outcomes(id) == [call]).count() as u64;
    assert_eq!(count(Call::Done), report.finished);
    assert_eq!(count(Call::Release), 100 - report.finished);
    assert!(report.finished < 70, "a stop should not process them all: {}", report.finished);
}

async fn a_busy_consumer_needs_a_tenth_of_the_fetches(rt: DynRuntime) {
    let uneven: Work = |message| (ms(50 + message.id as u64 * 37 % 100), Ok(()));
    let fetches = async |min_fetch| {
        let fake = broker(&rt, 500, min_fetch);
        assert_eq!(serve_all(&fake, &fake.source(), uneven).await.finished, 500);
        fake.state().fetches
    };

    let exact = fetches(1).await;
    let larger = fetches(25).await;
    assert!(10 * larger <= exact, "{larger} fetches instead of {exact}");
}
