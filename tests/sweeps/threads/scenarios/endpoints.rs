//! Calls skip the lock of a healthy endpoint, which must not hide what other threads report.

use std::future::pending;
use std::time::Duration;

use futures_util::FutureExt;
use mtaio::Retryable;
use mtaio::limit::{Rate, RateLimiter};
use mtaio::policy::{BreakerSettings, Endpoints, Policy, Retry};
use mtaio_threads::{NEVER, Rt, check, count_warnings, on_threads, race};

#[derive(Clone, Copy, Debug)]
struct Failure {
    retry_after: Option<Duration>,
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the call failed")
    }
}

impl std::error::Error for Failure {}

impl Retryable for Failure {
    fn is_retryable(&self) -> bool {
        true
    }

    fn retry_after(&self) -> Option<Duration> {
        self.retry_after
    }
}

/// Makes a single attempt that ends with `result`. Returns its endpoint if it succeeds.
async fn call(rt: &Rt, hosts: &Endpoints<char>, result: Result<(), Failure>) -> Option<char> {
    let retry = Retry::builder().only_retryable().max_attempts(1).build().unwrap();
    let policy = Policy::builder(rt).retry(retry).build().unwrap();
    hosts.run(&policy, async |host, _| result.map(|()| *host)).await.ok()
}

#[test]
fn concurrent_attempts_do_not_hide_a_pause() {
    check(async |rt| {
        let hosts = Endpoints::in_order(['a', 'b']).build(&rt)?;
        let [pause, outage] = [Some(NEVER), None].map(|retry_after| Err(Failure { retry_after }));

        on_threads([pause, outage, Ok(())], async |result| call(&rt, &hosts, result).await);
        assert_eq!(call(&rt, &hosts, Ok(())).await, Some('b'));
        assert_eq!(hosts.stats().endpoints.iter().map(|host| host.attempts).sum::<u64>(), 4);
        Ok(())
    });
}

#[test]
fn an_ejection_is_recorded_whichever_call_opens_the_breaker() {
    check(async |rt| {
        let breaker = BreakerSettings { window: 2, ..BreakerSettings::default() };
        let hosts = Endpoints::in_order(['a', 'b']).breaker(breaker).build(&rt)?;
        let outage = Err(Failure { retry_after: None });

        on_threads([outage, Ok(())], async |result| call(&rt, &hosts, result).await);
        assert_eq!(hosts.stats().endpoints[0].ejections, 1);
        assert_eq!(call(&rt, &hosts, Ok(())).await, Some('b'));
        Ok(())
    });
}

#[test]
fn a_pause_shows_before_its_attempt_has_ended() {
    check(async |rt| {
        let quota = RateLimiter::new(&rt, Rate::per_second(10)?, 10)?;
        let limit = quota.clone();
        let hosts =
            Endpoints::in_order(['a']).configure(move |_, host| Ok(host.rate_limit(&limit)));
        let hosts = hosts.build(&rt)?;

        race!(call(&rt, &hosts, Err(Failure { retry_after: Some(NEVER) })).await, {
            // An endpoint's limits are paused after the endpoint itself.
            if quota.try_acquire().is_err() {
                assert!(hosts.stats().endpoints[0].paused_for.is_some());
            }
        });
        Ok(())
    });
}

#[test]
fn a_success_ends_a_streak_of_abandoned_attempts_that_began_in_a_race() {
    const WARNING: &str = "calls keep being cancelled";

    check(async |rt| {
        let hosts = Endpoints::in_order(['a']).build(&rt)?;
        let retry = Retry::builder().only_retryable().max_attempts(1).build()?;
        let policy = Policy::builder(&rt).retry(retry).build()?;
        let abandon = async |attempts: u32| {
            for _ in 0..attempts {
                let hung = hosts.run(&policy, |_, _| pending::<Result<(), Failure>>());
                assert!(hung.now_or_never().is_none());
            }
        };

        // Unlike a success, a failure always recomputes whether calls can skip the lock.
        race!(abandon(1).await, call(&rt, &hosts, Err(Failure { retry_after: None })).await);
        assert_eq!(call(&rt, &hosts, Ok(())).await, Some('a'));

        assert_eq!(count_warnings(WARNING, abandon(4)).await, 0);
        assert_eq!(count_warnings(WARNING, abandon(1)).await, 1);
        Ok(())
    });
}

#[test]
fn concurrent_attempts_do_not_hide_an_ejection_on_request() {
    check(async |rt| {
        let hosts = Endpoints::in_order(['a', 'b']).build(&rt)?;
        let first = &hosts.handles()[0];
        let outage = Err(Failure { retry_after: None });

        race!(first.eject(), first.eject(), call(&rt, &hosts, outage).await);
        assert_eq!(first.stats().ejections, 1);
        assert_eq!(call(&rt, &hosts, Ok(())).await, Some('b'));

        first.restore();
        assert_eq!(call(&rt, &hosts, Ok(())).await, Some('a'));
        Ok(())
    });
}
