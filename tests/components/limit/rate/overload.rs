//! Rate limiters without a `max_wait`, whose callers have a deadline.

#![allow(clippy::unwrap_used, reason = "these are tests")]

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use mtaio::limit::{
    AdaptiveRateLimiter, ConcurrencyLimiter, KeyedRateLimiter, Limiter, RateLimiter,
    ResourceLimiter, Window, WindowLimiter,
};
use mtaio::time::Deadline;
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{Rng, first_seeds, in_virtual_time};

use super::{ms, per_second};

in_virtual_time!(
    seeds = 3;
    #[ignore = "slow"]
    an_overloaded_limiter_serves_its_rate_and_recovers,
);

/// Callers that arrive at random. The times are in milliseconds.
#[derive(Clone, Copy)]
struct Callers {
    per_second: u64,
    seconds: u64,
    deadline: u64,
    work: u64,
}

/// Twice the rate of the limiters, which admit 6,000 calls in that time.
const OVERLOAD: Callers = Callers { per_second: 200, seconds: 60, deadline: 1_000, work: 200 };

impl Callers {
    /// Returns how many calls succeed.
    async fn send<R, F>(
        self,
        rt: &R,
        call: impl Fn(R, Duration) -> F + Send + Sync + 'static,
    ) -> u64
    where
        R: Runtime,
        F: Future<Output = bool> + Send + 'static,
    {
        let mut rng = Rng::new(rt.entropy());
        let call = Arc::new(call);
        let start = rt.now();
        let tasks = (0..self.per_second * self.seconds).map(|_| {
            let arrival = start + ms(rng.below(self.seconds * 1_000));
            let (clock, call) = (rt.clone(), Arc::clone(&call));
            rt.spawn(async move {
                clock.sleep_until(arrival).await;
                let deadline = Deadline::after(&clock, ms(self.deadline));
                deadline.run(&clock, call(clock.clone(), ms(self.work))).await == Ok(true)
            })
        });
        join_all(tasks).await.into_iter().map(|is_served| u64::from(is_served.unwrap())).sum()
    }

    async fn through<R: Runtime>(self, rt: &R, limiter: &(impl Limiter + Clone)) -> u64 {
        let limiter = limiter.clone();
        let call = move |rt: R, work| {
            let limiter = limiter.clone();
            async move {
                let Ok(_permit) = limiter.acquire().await else { return false };
                rt.sleep(work).await;
                true
            }
        };
        self.send(rt, call).await
    }
}

fn rate(rt: &impl Runtime) -> RateLimiter {
    RateLimiter::new(rt, per_second(100), 10).unwrap()
}

async fn an_overloaded_limiter_serves_its_rate_and_recovers<R: Runtime>(rt: R) {
    let limiter = rate(&rt);
    let served = OVERLOAD.through(&rt, &limiter).await;
    assert!(served > 5_400, "{served} calls succeeded");

    let normal = Callers { per_second: 66, seconds: 10, ..OVERLOAD };
    assert_eq!(normal.through(&rt, &limiter).await, 660);

    // Once the rule has ended, a burst may use nearly all of its time again.
    rt.sleep(ms(1_000)).await;
    let deadline = Deadline::after(&rt, ms(1_000));
    let burst = join_all((0..100).map(|_| deadline.run(&rt, limiter.acquire()))).await;
    assert!(burst.iter().all(|result| matches!(result, Ok(Ok(())))));
}

#[test]
#[ignore = "slow"]
fn every_kind_of_rate_limiter_stays_useful() {
    let served = Sim::run(0, async |rt| {
        let sliding = WindowLimiter::new(&rt, Window::Sliding(ms(100)), 10).unwrap();
        let fixed = WindowLimiter::new(&rt, Window::Fixed(ms(100)), 10).unwrap();
        let adaptive = AdaptiveRateLimiter::<u32>::new(&rt).initial(per_second(100)).unwrap();
        let resource = ResourceLimiter::new(ConcurrencyLimiter::new(&rt, 100).unwrap(), rate(&rt));
        let keyed = KeyedRateLimiter::<u32>::new(&rt, per_second(100), 10).unwrap();
        let by_key = move |rt: Sim, work| {
            let keyed = keyed.clone();
            async move {
                let Ok(()) = keyed.acquire(&7).await else { return false };
                rt.sleep(work).await;
                true
            }
        };
        [
            OVERLOAD.through(&rt, &sliding).await,
            OVERLOAD.through(&rt, &fixed).await,
            OVERLOAD.through(&rt, &adaptive.resource(&7)).await,
            OVERLOAD.through(&rt, &resource).await,
            OVERLOAD.send(&rt, by_key).await,
        ]
    });
    assert!(served.iter().all(|served| *served > 5_400), "{served:?}");
}

/// A `max_wait` beyond every deadline turns the rule off, and changes nothing else.
#[test]
#[ignore = "slow"]
fn the_rule_loses_no_calls_that_would_have_succeeded() {
    let short = Callers { seconds: 20, ..OVERLOAD };
    let mixes = [
        ("calls that take no time", Callers { work: 0, ..short }, None),
        ("a full load", Callers { per_second: 100, ..short }, None),
        ("a slight overload", Callers { per_second: 110, work: 5, ..short }, None),
        ("impatient neighbors", Callers { per_second: 60, ..short }, Some(50)),
        ("patient neighbors", Callers { per_second: 60, ..short }, Some(5_000)),
    ];
    for (case, callers, other_deadline) in mixes {
        for seed in first_seeds(3) {
            let [with_rule, without] = [None, Some(ms(60_000))].map(|max_wait| {
                Sim::run(seed, async |rt| {
                    let limiter =
                        max_wait.map_or(rate(&rt), |max| rate(&rt).max_wait(max).unwrap());
                    let others = async {
                        let Some(deadline) = other_deadline else { return 0 };
                        Callers { deadline, work: 5, ..short }.through(&rt, &limiter).await
                    };
                    let (own, others) = futures::join!(callers.through(&rt, &limiter), others);
                    own + others
                })
            });
            // The queue is half as long at the end, which is up to 50 calls.
            assert!(with_rule + 55 >= without, "{case}: {with_rule} instead of {without}");
        }
    }
}
