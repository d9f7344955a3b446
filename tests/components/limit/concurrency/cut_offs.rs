//! What a limiter learns from calls that are cut off doesn't harm the calls that are healthy.

use std::future::{pending, poll_fn};
use std::task::Poll;

use futures::future::join_all;
use futures::{StreamExt, stream};
use mtaio::__private::excuse_attempt;
use mtaio::limit::{Adaptation, AdaptiveConcurrency, ConcurrencyLimiter, LimiterExt, Outcome};
use mtaio::policy::{Endpoints, Policy};
use mtaio::time::Deadline;
use mtaio::{RuntimeExt, Task};
use mtaio_sim::Sim;
use mtaio_test::ms;
use mtaio_test::overload::callers;

/// Starts a call every 100 ms, and returns how many succeed. The times are in milliseconds.
async fn send(rt: &Sim, limiter: &ConcurrencyLimiter, calls: u32, deadline: u64, work: u64) -> u32 {
    let call = async |number| {
        rt.sleep(ms(100) * number).await;
        let call = limiter.run(async { rt.sleep(ms(work)).await });
        u32::from(Deadline::after(rt, ms(deadline)).run(rt, call).await == Ok(Ok(())))
    };
    join_all((0..calls).map(call)).await.into_iter().sum()
}

/// Keeps the queue of a limiter of 4 from ever being empty, with calls that have no deadline.
fn batch(rt: &Sim, limiter: &ConcurrencyLimiter) -> Vec<Task<()>> {
    let (clock, limiter) = (rt.clone(), limiter.clone());
    callers(rt, 10, async move || {
        limiter.run(async { clock.sleep(ms(50)).await }).await.expect("no time limit");
    })
}

#[test]
fn a_batch_job_does_not_starve_callers_with_a_deadline_after_a_hang() {
    Sim::run(0, async |rt| {
        let limiter = ConcurrencyLimiter::new(&rt, 4).unwrap();
        let _batch = batch(&rt, &limiter);
        assert_eq!(send(&rt, &limiter, 300, 2_000, 10_000).await, 0);

        rt.sleep(ms(10_000)).await;
        assert_eq!(send(&rt, &limiter, 50, 500, 50).await, 50);
    });
}

#[test]
fn an_idle_limiter_forgets_a_hang() {
    Sim::run(0, async |rt| {
        let limiter = ConcurrencyLimiter::new(&rt, 4).unwrap();
        assert_eq!(send(&rt, &limiter, 300, 2_000, 10_000).await, 0);
        rt.sleep(ms(60_000)).await;

        let _batch = batch(&rt, &limiter);
        assert_eq!(send(&rt, &limiter, 50, 500, 50).await, 50);
    });
}

/// Returns a limiter of 100 that has seen calls of 10 ms.
async fn warmed_up(rt: &Sim) -> AdaptiveConcurrency {
    let limiter = AdaptiveConcurrency::new(rt, Adaptation::new().start(100)).expect("valid start");
    for _ in 0..20 {
        limiter.run_judged(|()| Outcome::Success, rt.sleep(ms(10))).await.expect("no queue");
    }
    limiter
}

#[test]
fn streams_that_are_read_until_a_deadline_do_not_lower_an_adaptive_limit() {
    Sim::run(0, async |rt| {
        let limiter = warmed_up(&rt).await;
        let policy = Policy::builder(&rt).concurrency_limit(&limiter).build().unwrap();
        let follow = async || {
            let rt = &rt;
            let open = move |_| async move {
                rt.sleep(ms(10)).await;
                Ok(stream::iter([Ok::<_, ()>(())]).chain(stream::pending()))
            };
            policy.run_stream(open).await.unwrap().count().await
        };

        for _ in 0..3 {
            let streams = (0..80).map(|_| Deadline::after(&rt, ms(2_000)).run(&rt, follow()));
            join_all(streams).await;
        }
        assert_eq!(limiter.stats().lowered, 0);
    });
}

/// Their successes would be ignored, so the limit could never grow again.
#[test]
fn cut_offs_after_a_wait_for_an_inner_limiter_do_not_lower_an_adaptive_limit() {
    Sim::run(0, async |rt| {
        let limiter = warmed_up(&rt).await;
        let shared = ConcurrencyLimiter::new(&rt, 4).unwrap();
        let _batch = batch(&rt, &shared);
        rt.sleep(ms(1)).await;
        let policy = Policy::builder(&rt).deadline(ms(500)).concurrency_limit(&limiter);
        let policy = policy.concurrency_limit(&shared).build().unwrap();

        for _ in 0..50 {
            assert!(policy.run(|_| pending::<Result<(), ()>>()).await.is_err());
        }
        assert_eq!(limiter.stats().lowered, 0);
    });
}

#[test]
fn cut_offs_lower_the_limit_of_an_endpoint_unless_their_upload_has_stalled() {
    for is_stalled in [false, true] {
        Sim::run(0, async |rt| {
            let limiter = warmed_up(&rt).await;
            let shared = limiter.clone();
            let endpoints = Endpoints::in_order(["only"])
                .configure(move |_, endpoint| Ok(endpoint.concurrency_limit(&shared)))
                .build(&rt)
                .unwrap();
            let policy = Policy::builder(&rt).deadline(ms(100)).build().unwrap();
            let hang = move |_, _| {
                poll_fn(move |_| {
                    if is_stalled {
                        excuse_attempt();
                    }
                    Poll::<Result<(), ()>>::Pending
                })
            };

            for _ in 0..50 {
                assert!(endpoints.run(&policy, hang).await.is_err());
            }
            assert_eq!(limiter.stats().lowered == 0, is_stalled);
        });
    }
}
