//! Acquiring a lease: exclusion, the order of waiters, and errors.

use std::assert_matches;
use std::sync::Arc;

use futures::future::join_all;
use mtaio::cache::NodeError;
use mtaio::lease::{Lease, LeaseError};
use mtaio::time::Deadline;
use mtaio::{Retryable, Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{in_virtual_time, ms, on_every_runtime};

use super::store::{Mode, Server};
use super::{DAY, Resource, SECOND, is_free, take};

on_every_runtime!(seeds = 10; instances_take_turns);
in_virtual_time!(seeds = 10; waiters_take_over_in_order_and_within_a_second);

async fn instances_take_turns<R: Runtime>(rt: R) {
    let server = Server::new(&rt);
    let resource = Resource::default();
    let instances = (0..3).map(|_| {
        // No stall is long enough for a lease to expire or a call to time out.
        let builder = Lease::builder(&server.connect(), "index").ttl(DAY).timeout(DAY);
        let lease = builder.build(&rt).expect("valid settings");
        let resource = resource.clone();
        let clock = rt.clone();
        rt.spawn(async move {
            let work = async |fence| {
                let _user = resource.enter(fence);
                clock.sleep(ms(1)).await;
            };
            lease.run(work).await?;
            lease.run(work).await
        })
    });

    for result in join_all(instances).await {
        assert_matches!(result, Ok(Ok(())));
    }
    assert_eq!(resource.uses(), 6);
}

async fn waiters_take_over_in_order_and_within_a_second<R: Runtime>(rt: R) {
    let server = Server::new(&rt);
    let mut held = take(&server.connect().lease()).await;
    let mut waiters = Vec::new();
    for _ in 0..4 {
        let lease = server.connect().lease();
        waiters.push(rt.spawn(async move { lease.acquire().await }));
        rt.sleep(5 * SECOND).await;
    }

    for waiter in waiters {
        held.release().await;
        let next = Deadline::after(&rt, SECOND + ms(1)).run(&rt, waiter).await;
        let Ok(Ok(Ok(next))) = next else { panic!("the first waiter should take over: {next:?}") };
        held = next;
    }
    held.release().await;
}

#[test]
fn a_lease_excludes_every_other_caller_of_the_same_name() {
    Sim::run(0, async |rt| {
        let server = Server::new(&rt);
        let store = server.connect();
        let lease = store.lease();
        let held = take(&lease).await;

        assert!(!is_free(&lease).await, "a lease should not be reentrant");
        assert!(!is_free(&server.connect().lease()).await);
        assert_eq!(server.waiters(), 0);
        assert!(is_free(&Lease::builder(&Arc::new(store), "other").build(&rt).unwrap()).await);
        held.release().await;
    });
}

#[test]
fn a_crashed_waiter_briefly_delays_acquire_but_not_try_acquire() {
    Sim::run(0, async |rt| {
        let server = Server::new(&rt);
        let lease = server.connect().lease();
        let held = take(&lease).await;
        let store = server.connect();
        let crashing = store.lease();
        let waiter = rt.spawn(async move { crashing.acquire().await });
        rt.advance(20 * SECOND).await;

        store.set(Mode::Down);
        held.release().await;
        assert!(is_free(&lease).await);
        assert_eq!(server.waiters(), 1);

        rt.advance(ms(1_500)).await;
        let start = rt.now();
        assert_eq!(lease.run(async |_| rt.now()).await.unwrap(), start);
        assert_matches!(waiter.await, Ok(Err(LeaseError::Server(_))));
    });
}

#[test]
fn a_waiter_leaves_the_queue_at_its_deadline() {
    Sim::run(0, async |rt| {
        let server = Server::new(&rt);
        let lease = server.connect().lease();
        let held = take(&lease).await;

        let start = rt.now();
        let result = Deadline::after(&rt, ms(300)).attach(lease.acquire()).await;
        assert_matches!(result, Err(LeaseError::Server(NodeError::Elapsed(_))));
        assert_eq!(rt.now() - start, ms(300));

        rt.run_until_stalled().await;
        assert_eq!(server.waiters(), 0);
        assert!(lease.stats().is_reachable);
        held.release().await;
    });
}

#[test]
fn a_failed_call_is_reported_and_the_next_one_recovers() {
    for (mode, requests, time, cause) in [
        (Mode::Down, 2, ms(0), "unreachable"),
        (Mode::Rejects, 1, ms(0), "wrong password"),
        (Mode::Hangs, 1, ms(200), "did not answer"),
        // The server has granted these, so the next call must use the same holder name.
        (Mode::LosesReply, 2, ms(0), "unreachable"),
        (Mode::SlowReply(DAY), 1, ms(200), "did not answer"),
    ] {
        Sim::run(0, async |rt| {
            let store = Server::new(&rt).connect();
            let lease = Lease::builder(&store, "index").timeout(ms(200)).build(&rt).unwrap();
            store.set(mode);

            let start = rt.now();
            let error = lease.acquire().await.unwrap_err();
            assert_eq!((store.sent().len(), rt.now() - start), (requests, time), "{mode:?}");
            assert_eq!(error.to_string(), "lease unavailable");
            assert!(format!("{error:#}").contains(cause), "{error:#}");
            assert_eq!(error.is_retryable(), mode != Mode::Rejects, "{mode:?}");
            assert_eq!(error.retry_after(), (cause == "unreachable").then_some(SECOND));
            assert!(!lease.stats().is_reachable, "{mode:?}");

            store.set(Mode::Up);
            assert!(is_free(&lease).await, "{mode:?}");
            assert!(lease.stats().is_reachable, "{mode:?}");
        });
    }
}
