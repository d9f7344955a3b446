//! Stops, dropped receipts and cancellation.

use futures::FutureExt;
use mtaio::pipeline::{Outcome, Source};
use mtaio::{CancellationToken, RuntimeExt};
use mtaio_runtime::DynRuntime;
use mtaio_test::{WORKER, done_or_dropped, in_virtual_time, ms, on_every_runtime, survives};

use super::fake::{Call, Fake, Fault};
use super::{LEASE, QUICK, secs, serve, serve_all, serve_until, wait_until};

on_every_runtime! { seeds = 5; a_dropped_receipt_is_released_even_after_its_source }

in_virtual_time! { seeds = 2;
    a_stop_at_any_time_strands_and_repeats_nothing,
    a_drain_timeout_on_the_last_attempt_is_a_release,
    a_cancelled_fetch_releases_its_messages,
    a_cancelled_fetch_that_hangs_is_dropped_before_the_next,
    a_cancelled_acknowledgement_is_completed,
}

async fn a_dropped_receipt_is_released_even_after_its_source(rt: DynRuntime) {
    let fake = Fake::new(&rt, 1, Some(secs(600)));
    let source = fake.source();
    let taken = rt.spawn(async move { source.take().await }).await;
    drop(taken);

    wait_until(&rt, &|| fake.alive.now() == 0).await;
    assert_eq!(fake.outcomes(0), [Call::Release]);
}

/// There is no lease, so a message that isn't released never comes back.
async fn a_stop_at_any_time_strands_and_repeats_nothing(rt: DynRuntime) {
    let mut released = 0;
    for millis in 0..30 {
        let fake = Fake::new(&rt, 30, None);
        let source = fake.source();
        let stop = CancellationToken::new();
        stop.cancel_on(&rt, rt.sleep(ms(millis)));
        assert_eq!(serve(&fake, &source, &stop, QUICK).await.lost, 0);

        let _ = serve_all(&fake, &source, QUICK).await;
        assert_eq!((fake.inserts(), fake.fetching.most()), (vec![1; 30], 1));
        released += source.stats().released;
    }
    assert!(released > 0);
}

async fn a_drain_timeout_on_the_last_attempt_is_a_release(rt: DynRuntime) {
    let fake = Fake::new(&rt, 100, Some(LEASE));
    let source = fake.builder().max_attempts(1).build(&rt).unwrap();
    let report =
        serve_until(&fake, &source, |_| (secs(60), Ok(())), &|| fake.elapsed() > secs(1)).await;

    let stats = source.stats();
    assert!(stats.fetched > 8, "some messages were waiting for the first stage");
    assert_eq!((report.given_back, stats.released), (stats.fetched, stats.fetched));
}

async fn a_cancelled_fetch_releases_its_messages(rt: DynRuntime) {
    let fake = Fake::new(&rt, 3, Some(LEASE));
    let source = fake.source();
    assert!(source.take_batch(3).now_or_never().is_none());

    rt.sleep(ms(10)).await;
    assert_eq!(source.stats().released, 3);
}

async fn a_cancelled_fetch_that_hangs_is_dropped_before_the_next(rt: DynRuntime) {
    let fake = Fake::new(&rt, 1, None).faults(|_, _, time| time.is_zero().then_some(Fault::Hang));
    let source = fake.source();
    assert!(source.take().now_or_never().is_none());

    let _ = serve_all(&fake, &source, QUICK).await;
    assert_eq!(fake.fetching.most(), 1);
    assert!(fake.elapsed() < secs(2));
}

async fn a_cancelled_acknowledgement_is_completed(rt: DynRuntime) {
    let fake = Fake::new(&rt, 1, None).faults(|_, _, _| Some(Fault::Slow(ms(5))));
    let source = fake.source();
    let (_, receipt) = source.take().await.unwrap().unwrap();
    assert!(source.settle(&receipt, &Outcome::Finish).now_or_never().is_none());
    drop(receipt);

    rt.sleep(secs(1)).await;
    assert!(fake.is_empty());
}

#[test]
fn a_run_can_be_cancelled_at_every_await() {
    for lease in [None, Some(ms(200))] {
        survives(async |rt| {
            let fake = Fake::new(&DynRuntime::new(&rt), 4, lease);
            fake.crashed(3, 13);
            let source = fake.source();
            let stop = CancellationToken::new();
            stop.cancel_on(&rt, rt.sleep(ms(150)));
            let run = serve(&fake, &source, &stop, |message| match message.id {
                0 => (ms(1), Err(anyhow::anyhow!("unavailable"))),
                1 => (ms(250), Ok(())),
                _ => (ms(1), Ok(())),
            });
            let _ = done_or_dropped(rt.spawn_named(WORKER, run).await);
            stop.cancel();

            let _ = serve_all(&fake, &source, QUICK).await;
            assert_eq!(fake.inserts(), [1, 1, 1, 0]);
            assert_eq!((source.stats().lost, fake.fetching.most()), (0, 1));
        });
    }
}
