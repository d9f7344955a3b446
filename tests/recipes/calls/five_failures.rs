//! A breaker that opens after five failures in a row.

use mtaio::policy::{BreakerState, PolicyError};
use tokio::time::sleep;

use super::rt;
use crate::support::callers::leave;
use crate::support::sweeps::{assert_survives_bad_items, assert_survives_callers};
use crate::support::{Fault, SECOND, Service, finish};

recipe!("examples/recipes/breaker_five_failures.rs", charge);

const PROVIDER: Service = Service("provider");

async fn charge(order: u64) -> anyhow::Result<()> {
    PROVIDER.call(order).await
}

/// Makes `calls` calls, and returns how many of them the breaker admitted.
async fn admitted(policy: &Policy<anyhow::Error>, calls: usize) -> usize {
    let mut admitted = 0;
    for _ in 0..calls {
        let result = finish(policy.run(|_| charge(0))).await;
        admitted += usize::from(!matches!(result, Err(PolicyError::Open(_))));
    }
    admitted
}

#[tokio::test(start_paused = true)]
async fn the_sixth_order_is_not_sent() {
    PROVIDER.start_incident(Fault::Fail);
    finish(main()).await.unwrap();
    assert_eq!(PROVIDER.called(), [1, 2, 3, 4, 5]);
}

#[tokio::test(start_paused = true)]
async fn a_success_restarts_the_count() {
    PROVIDER.inject(Fault::Fail, 1..=4);
    PROVIDER.inject(Fault::Fail, 6..=20);
    assert_eq!(admitted(&policy(&rt()).unwrap(), 20).await, 10);
}

#[tokio::test(start_paused = true)]
async fn declined_cards_leave_it_closed() {
    PROVIDER.start_incident(Fault::Reject);
    assert_eq!(admitted(&policy(&rt()).unwrap(), 20).await, 20);
}

#[tokio::test(start_paused = true)]
async fn errors_and_hangs_open_it_until_a_probe_succeeds() {
    let policy = policy(&rt()).unwrap();
    for fault in [Fault::Fail, Fault::Hang] {
        PROVIDER.start_incident(fault);
        assert_eq!(admitted(&policy, 20).await, 5);
        sleep(29 * SECOND).await;
        assert_eq!(admitted(&policy, 20).await, 0);
        sleep(SECOND).await;
        assert_eq!(admitted(&policy, 20).await, 1);

        PROVIDER.recover();
        sleep(30 * SECOND).await;
        // The state only changes with the next call.
        let stats = policy.breaker_stats().unwrap();
        assert_eq!((stats.state, stats.is_rejecting), (BreakerState::Open, false));
        assert_eq!(admitted(&policy, 20).await, 20);
    }
}

#[tokio::test(start_paused = true)]
async fn callers_that_leave_or_hedge_harm_no_others() {
    let policy = policy(&rt()).unwrap();
    assert_survives_callers(PROVIDER, SECOND, async |id| policy.run(|_| charge(id.into())).await)
        .await;
}

#[tokio::test(start_paused = true)]
async fn items_that_always_fail_harm_no_others() {
    let policy = policy(&rt()).unwrap();
    assert_survives_bad_items(PROVIDER, async |id| policy.run(|_| charge(id.into())).await).await;
}

#[tokio::test(start_paused = true)]
async fn a_probe_whose_caller_leaves_makes_room_for_the_next() {
    let policy = policy(&rt()).unwrap();
    PROVIDER.inject(Fault::Fail, 1..=5);
    assert_eq!(admitted(&policy, 20).await, 5);

    sleep(30 * SECOND).await;
    PROVIDER.hang_once();
    assert!(leave(policy.run(|_| charge(0))).await.is_none());
    assert_eq!(admitted(&policy, 20).await, 20);
}
