//! An access token, on a machine that can be suspended.

use std::cell::Cell;

use futures::future::join_all;
use mtaio_test::{Hooked, Hooks};
use mtaio_tokio::StrictTokio;
use tokio::time::sleep;

use crate::support::sweeps::assert_survives_callers;
use crate::support::{Fault, MINUTE, SECOND, Service, finish};

recipe!("examples/recipes/cache_access_token.rs", fetch_token);

const PROVIDER: Service = Service("provider");
const RT: Hooked<StrictTokio, Suspendable> = Hooked { rt: StrictTokio, hooks: Suspendable };

thread_local! {
    static LIFETIME: Cell<Duration> = const { Cell::new(Duration::from_hours(1)) };
    static SUSPENDED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// A wall clock that follows virtual time, plus the time that the machine was suspended.
#[derive(Clone)]
struct Suspendable;

impl Hooks for Suspendable {
    fn wall_clock(&self, rt: &impl Runtime) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_nanos(rt.now().as_nanos()) + SUSPENDED.get()
    }
}

/// The secret is the token's expiry, in seconds on the wall clock.
async fn fetch_token() -> anyhow::Result<(String, Duration)> {
    let expiry = wall_seconds() + LIFETIME.get().as_secs();
    PROVIDER.call(0).await?;
    Ok((expiry.to_string(), LIFETIME.get()))
}

#[tokio::test(start_paused = true)]
async fn the_program_replaces_a_rejected_token() {
    finish(main()).await.unwrap();
    assert_eq!(PROVIDER.called().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn no_request_waits_for_renewals_that_hang_fail_or_are_slow() {
    let tokens = tokens(&RT).unwrap();
    valid_token(&tokens).await;
    PROVIDER.start_incident(Fault::Delay(2 * SECOND));
    PROVIDER.inject(Fault::Hang, 2..=2);
    PROVIDER.inject(Fault::Fail, 4..=10);
    PROVIDER.inject(Fault::Hang, 12..=12);

    for _ in 0..4 * 360 {
        sleep(10 * SECOND).await;
        let start = RT.now();
        valid_token(&tokens).await;
        assert_eq!(RT.now(), start, "no request should wait");
    }
    assert_eq!(PROVIDER.succeeded().len(), 6);
}

#[tokio::test(start_paused = true)]
async fn late_rejections_cause_only_one_fetch() {
    let tokens = tokens(&RT).unwrap();
    PROVIDER.start_incident(Fault::Delay(SECOND));
    for incident in 1..=2 {
        let rejected = valid_token(&tokens).await;
        sleep(MINUTE).await;

        // They arrive before, during and after the next fetch.
        let retries = (0..10).map(async |number| {
            sleep(number * SECOND / 5).await;
            tokens.invalidate_tag(&rejected);
            valid_token(&tokens).await
        });
        assert!(!join_all(retries).await.contains(&rejected));
        assert_eq!(PROVIDER.called().len(), 1 + incident);
    }
}

#[tokio::test(start_paused = true)]
async fn a_short_lived_token_is_cached() {
    LIFETIME.set(MINUTE);
    let tokens = tokens(&RT).unwrap();
    for _ in 0..600 {
        valid_token(&tokens).await;
        sleep(SECOND).await;
    }
    let fetches = PROVIDER.called().len();
    assert!((20..=26).contains(&fetches), "expected a fetch about every 24 s: {fetches}");
}

#[tokio::test(start_paused = true)]
async fn a_token_that_expired_during_a_suspend_is_replaced() {
    let tokens = tokens(&RT).unwrap();
    for night in 0..3 {
        SUSPENDED.set(night * 480 * MINUTE);
        join_all((0..10).map(|_| valid_token(&tokens))).await;
    }
    assert_eq!(PROVIDER.called().len(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_provider_that_is_down_is_called_once_per_second_until_it_recovers() {
    let tokens = tokens(&RT).unwrap();
    for fault in [Fault::Fail, Fault::Reject] {
        let before = PROVIDER.called().len();
        PROVIDER.start_incident(fault);
        for _ in 0..100 {
            assert!(finish(current(&RT, &tokens)).await.is_err());
            sleep(SECOND / 10).await;
        }
        assert_eq!(PROVIDER.called().len() - before, 10);

        PROVIDER.recover();
        valid_token(&tokens).await;
        sleep(60 * MINUTE).await;
    }
}

#[tokio::test(start_paused = true)]
async fn callers_that_leave_or_hedge_harm_no_others() {
    let caches: Vec<_> = (0..20).map(|_| tokens(&RT).unwrap()).collect();
    assert_survives_callers(PROVIDER, 6 * SECOND, async |id| {
        current(&RT, &caches[id as usize % caches.len()]).await
    })
    .await;
}

/// Returns the current token, which must outlast a request of 10 s.
async fn valid_token(tokens: &Tokens) -> String {
    let secret = finish(current(&RT, tokens)).await.unwrap();
    assert!(secret.parse::<u64>().unwrap() > wall_seconds() + 10, "the token should be valid");
    secret
}

fn wall_seconds() -> u64 {
    RT.wall_clock().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs()
}
