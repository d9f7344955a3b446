//! Renewals and expired leases.

use futures::FutureExt;
use mtaio::pipeline::{Failure, Outcome, Source};
use mtaio::{Runtime, RuntimeExt};
use mtaio_runtime::DynRuntime;
use mtaio_sim::{Explore, Sim};
use mtaio_test::{in_virtual_time, ms, on_every_runtime};
use mtaio_tokio::CurrentTokio;

use super::fake::{Call, Fake, Fault};
use super::{LEASE, QUICK, secs, serve_all};

on_every_runtime! { seeds = 2; a_lease_that_is_not_renewed_is_lost }

in_virtual_time! { seeds = 5;
    messages_that_wait_for_a_slow_stage_keep_their_leases,
    a_renewal_that_hangs_is_retried_in_time,
    an_outcome_waits_for_a_renewal_in_flight,
    a_poll_may_take_longer_than_the_lease,
    only_done_is_sent_after_the_expiry,
}

fn without_renewals(fake: Fake) -> Fake {
    fake.faults(|call, _, _| (call == Call::Working).then_some(Fault::Error))
}

async fn a_lease_that_is_not_renewed_is_lost(rt: DynRuntime) {
    let fake = without_renewals(Fake::new(&rt, 1, Some(ms(100))));
    let source = fake.source();
    let (_, receipt) = source.take().await.unwrap().unwrap();

    source.lost(&receipt).await;
    assert!(fake.elapsed() >= ms(100));
    drop(receipt);
    rt.sleep(ms(10)).await;
    assert_eq!((source.stats().lost, fake.outcomes(0)), (1, vec![]));
}

async fn messages_that_wait_for_a_slow_stage_keep_their_leases(rt: DynRuntime) {
    let mut fake = Fake::new(&rt, 40, Some(LEASE));
    fake.insert_time = 2 * LEASE;
    let source = fake.source();
    let _ = serve_all(&fake, &source, QUICK).await;

    assert_eq!((source.stats().fetched, fake.inserts()), (40, vec![1; 40]));
}

#[test]
fn one_task_renews_all_leases() {
    let explored = Sim::explore(Explore::new().seeds(0..1), async |rt| {
        let source = Fake::new(&DynRuntime::new(&rt), 100, Some(LEASE)).source();
        let taken = source.take_batch(100).await.unwrap();
        rt.sleep(2 * LEASE).await;

        assert!((500..=800).contains(&source.stats().renewals), "{source:?}");
        for (_, receipt) in taken {
            source.settle(&receipt, &Outcome::Finish).await.unwrap();
        }
    });
    assert!(explored.tasks() <= 2 * explored.runs(), "{explored:?}");
}

#[test]
fn a_source_may_be_built_outside_a_runtime_and_outlive_one() {
    let rt = DynRuntime::new(&CurrentTokio);
    let source = Fake::new(&rt, 2, Some(ms(400))).builder().max_attempts(1_000).build(&rt).unwrap();

    for _ in 0..2 {
        let tokio = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        tokio.block_on(async {
            let before = source.stats().renewals;
            let deadline = rt.now() + secs(30);
            // A stalled thread can miss a lease, so this takes as many as it needs.
            while source.stats().renewals == before {
                assert!(rt.now() < deadline, "no lease is renewed");
                let _taken = source.take().await.unwrap();
                rt.sleep(ms(250)).await;
            }
        });

        drop(tokio);
        assert_eq!(source.stats().in_flight, 0, "the last release had no time to run");
    }
}

async fn a_renewal_that_hangs_is_retried_in_time(rt: DynRuntime) {
    let fake = Fake::new(&rt, 1, Some(LEASE))
        .faults(|call, _, time| (call == Call::Working && time < secs(2)).then_some(Fault::Hang));
    let source = fake.source();
    let _ = serve_all(&fake, &source, |_| (secs(9), Ok(()))).await;

    assert_eq!((source.stats().fetched, source.stats().errors), (1, 1));
}

async fn an_outcome_waits_for_a_renewal_in_flight(rt: DynRuntime) {
    let fake = Fake::new(&rt, 1, Some(LEASE))
        .faults(|call, _, _| (call == Call::Working).then_some(Fault::Slow(secs(1))));
    let source = fake.source();
    let (_, receipt) = source.take().await.unwrap().unwrap();

    rt.sleep(ms(1_700)).await;
    source.settle(&receipt, &Outcome::Retry(Failure::new("failed"))).await.unwrap();
    rt.sleep(2 * LEASE).await;

    let state = fake.state();
    assert_eq!(state.entries[0].deliveries[0].replies, [Call::Working, Call::Retry(ms(50))]);
    assert_eq!(state.violations, [""; 0]);
}

async fn a_poll_may_take_longer_than_the_lease(rt: DynRuntime) {
    let fake = Fake::new(&rt, 1, Some(LEASE))
        .faults(|call, _, _| (call == Call::Fetch).then_some(Fault::Slow(secs(20))));
    let report = serve_all(&fake, &fake.source(), |_| (secs(9), Ok(()))).await;

    assert_eq!((report.finished, report.lost), (1, 0));
}

async fn only_done_is_sent_after_the_expiry(rt: DynRuntime) {
    let failure = || Failure::new("failed");
    for (outcome, sent) in [
        (Outcome::Finish, vec![Call::Done]),
        (Outcome::Retry(failure()), vec![]),
        (Outcome::GiveUp(failure()), vec![]),
        (Outcome::GiveBack, vec![]),
    ] {
        let fake = without_renewals(Fake::new(&rt, 1, Some(LEASE)));
        let source = fake.source();
        let (_, receipt) = source.take().await.unwrap().unwrap();

        rt.sleep(LEASE).await;
        assert!(source.lost(&receipt).now_or_never().is_some());
        source.settle(&receipt, &outcome).await.unwrap_err();
        drop(receipt);

        rt.sleep(secs(1)).await;
        assert_eq!((source.stats().lost, fake.outcomes(0)), (1, sent));
    }
}
