//! An overloaded concurrency limiter rejects the waiters that have too little time left.

use std::assert_matches;
use std::sync::{Arc, Mutex};

use mtaio::__private::excuse_attempt;
use mtaio::limit::{
    AcquireError, Adaptation, AdaptiveConcurrency, ConcurrencyLimiter, Limiter, LimiterExt,
    Outcome, ResourceLimiter,
};
use mtaio::policy::Policy;
use mtaio::time::{Deadline, until_deadline};
use mtaio::{Retryable, Runtime, RuntimeExt};
use mtaio_sim::{Cancel, Explore, Schedule, Sim};
use mtaio_test::{FAULTS, WORKER, in_virtual_time, ms, on_every_real_runtime};

use super::a_rate;

in_virtual_time! {
    seeds = 3;
    late_calls_make_room_for_calls_that_can_finish,
    a_collapse_is_noticed_even_if_no_waiter_has_finished,
    a_handle_can_admit_late_calls,
    a_collapse_is_soon_forgotten,
    a_call_that_gets_its_deadline_while_it_waits_can_be_late,
}

on_every_real_runtime! { every_caller_is_answered_and_every_permit_returns }

#[derive(Clone, Copy, Debug, Default)]
struct Counts {
    finished: u32,
    cut_off: u32,
    /// The calls that were rejected before their deadline.
    rejected: u32,
}

/// Starts `calls` calls of 10 ms, one every 4 ms, each with a deadline of 100 ms.
async fn overload<R: Runtime, L: Limiter + Clone>(rt: &R, limiter: &L, calls: u32) -> Counts {
    let counts = Arc::new(Mutex::new(Counts::default()));
    let mut tasks = Vec::new();
    for _ in 0..calls {
        let (clock, limiter, counts) = (rt.clone(), limiter.clone(), Arc::clone(&counts));
        tasks.push(rt.spawn(async move {
            let deadline = Deadline::after(&clock, ms(100));
            let work = async { until_deadline(&clock, clock.sleep(ms(10))).await };
            let result = deadline.run(&clock, limiter.run(work)).await;

            let mut counts = counts.lock().expect("not poisoned");
            match result {
                Ok(Ok(Ok(()))) => counts.finished += 1,
                Ok(Err(error)) if !deadline.has_passed(&clock) => {
                    assert!(matches!(error, AcquireError::Elapsed(_)) && !error.is_retryable());
                    counts.rejected += 1;
                }
                _ => counts.cut_off += 1,
            }
        }));
        rt.sleep(ms(4)).await;
    }
    for task in tasks {
        task.await.expect("the caller should not panic");
    }
    *counts.lock().expect("not poisoned")
}

fn single<R: Runtime>(rt: &R) -> ConcurrencyLimiter {
    ConcurrencyLimiter::new(rt, 1).expect("valid limit")
}

fn pinned<R: Runtime>(rt: &R) -> AdaptiveConcurrency {
    AdaptiveConcurrency::new(rt, Adaptation::new().range(1..=1)).expect("valid range")
}

/// There is time for 200 of the 500 calls.
async fn late_calls_make_room_for_calls_that_can_finish<R: Runtime>(rt: R) {
    let fixed = single(&rt);
    let resource = ResourceLimiter::new(single(&rt), a_rate(&rt, 1_000, 1));
    let all = [
        overload(&rt, &fixed, 500).await,
        overload(&rt, &pinned(&rt), 500).await,
        overload(&rt, &resource, 500).await,
    ];
    for counts in all {
        assert!(counts.finished > 160 && counts.rejected > 200, "{counts:?}");
    }
    assert!(fixed.stats().elapsed >= all[0].rejected.into());
}

/// The queue fills up behind a stalled call, so even the first waiter has too little time.
async fn a_collapse_is_noticed_even_if_no_waiter_has_finished<R: Runtime>(rt: R) {
    let limiter = single(&rt);
    let held = limiter.acquire().await.expect("the permit should be free");
    let stall = async {
        rt.sleep(ms(150)).await;
        drop(held);
    };
    let (counts, ()) = futures::join!(overload(&rt, &limiter, 500), stall);
    assert!(counts.finished > 150, "{counts:?}");
}

async fn a_call_that_gets_its_deadline_while_it_waits_can_be_late<R: Runtime>(rt: R) {
    let limiter = single(&rt);
    overload(&rt, &limiter, 500).await;

    let held = limiter.acquire().await.expect("the permit should be free");
    let mut late = limiter.acquire();
    let mut patient = limiter.acquire();
    // A call may yield once before it queues.
    for call in [&mut late, &mut patient] {
        assert!(futures::poll!(&mut *call).is_pending() && futures::poll!(call).is_pending());
    }

    let release = async {
        rt.sleep(ms(95)).await;
        drop(held);
    };
    let (result, ()) = futures::join!(Deadline::after(&rt, ms(100)).run(&rt, late), release);
    assert_matches!(result, Ok(Err(AcquireError::Elapsed(_))));
    drop(patient.await.expect("the permit should pass to the next waiter"));
}

async fn a_handle_can_admit_late_calls<R: Runtime>(rt: R) {
    let resource = ResourceLimiter::new(single(&rt).admit_late_calls(), a_rate(&rt, 1_000, 1));
    for counts in [
        overload(&rt, &single(&rt).admit_late_calls(), 500).await,
        overload(&rt, &pinned(&rt).admit_late_calls(), 500).await,
        overload(&rt, &resource, 500).await,
    ] {
        assert!(counts.rejected == 0 && counts.cut_off > 400, "{counts:?}");
    }
}

async fn a_collapse_is_soon_forgotten<R: Runtime>(rt: R) {
    let limiter = single(&rt);
    assert!(overload(&rt, &limiter, 200).await.rejected > 0);

    let held = limiter.acquire().await.expect("the permit should be free");
    let late = async {
        let deadline = Deadline::after(&rt, ms(5));
        deadline.run(&rt, limiter.run(async {})).await
    };
    let release = async {
        rt.sleep(ms(2)).await;
        drop(held);
    };
    let (late, patient, ()) = futures::join!(late, limiter.run(async {}), release);
    assert_eq!((late, patient), (Ok(Ok(())), Ok(())));
}

async fn every_caller_is_answered_and_every_permit_returns<R: Runtime>(rt: R) {
    let limiter = single(&rt);
    let Counts { finished, cut_off, rejected } = overload(&rt, &limiter, 150).await;
    assert_eq!(finished + cut_off + rejected, 150);
    assert_eq!((limiter.stats().in_use, limiter.stats().waiting), (0, 0));
}

#[test]
fn a_late_waiter_that_is_cancelled_passes_its_turn_on() {
    let explore = Explore::new().seeds(0..3).schedule(Schedule::Pct(2)).faults(FAULTS);
    Sim::explore(explore.cancel(Cancel::AtEveryAwait(WORKER)), |rt| async move {
        let limiter = pinned(&rt);
        let (clock, shared) = (rt.clone(), limiter.clone());
        let worker = rt.spawn_named(WORKER, async move {
            clock.sleep(ms(450)).await;
            let call = shared.run_judged(|()| Outcome::Success, clock.sleep(ms(10)));
            let _late = Deadline::after(&clock, ms(95)).run(&clock, call).await;
        });

        assert!(overload(&rt, &limiter, 150).await.rejected > 0);
        let _cancelled = worker.await;
        let stats = limiter.stats().concurrency;
        assert_eq!((stats.in_use, stats.waiting), (0, 0));
    });
}

/// Returns a limiter of 10 that has seen calls of 10 ms.
async fn warmed_up(rt: &Sim) -> AdaptiveConcurrency {
    let limiter = AdaptiveConcurrency::new(rt, Adaptation::new().start(10)).expect("valid start");
    for _ in 0..20 {
        limiter.run_judged(|()| Outcome::Success, rt.sleep(ms(10))).await.expect("no queue");
    }
    limiter
}

#[test]
fn cut_off_calls_lower_an_adaptive_limit_unless_their_upload_has_stalled() {
    for (is_stalled, has_timeout) in [(false, false), (false, true), (true, false), (true, true)] {
        Sim::run(0, async |rt| {
            let limiter = warmed_up(&rt).await;
            let policy = Policy::builder(&rt).concurrency_limit(&limiter);
            let policy = match has_timeout {
                true => policy.timeout(ms(500)).build().unwrap(),
                false => policy.build().unwrap(),
            };
            let hang = move |_| {
                std::future::poll_fn(move |_| {
                    if is_stalled {
                        excuse_attempt();
                    }
                    std::task::Poll::<Result<(), ()>>::Pending
                })
            };

            for _ in 0..50 {
                let _late = Deadline::after(&rt, ms(100)).run(&rt, policy.run(hang)).await;
            }
            assert_eq!(limiter.limit() >= 10, is_stalled, "the limit is {}", limiter.limit());
        });
    }
}

/// A policy ignores the latency of calls that have waited for an inner limiter.
#[test]
fn a_few_cut_offs_among_ignored_calls_do_not_lower_an_adaptive_limit() {
    Sim::run(0, async |rt| {
        let limiter = warmed_up(&rt).await;
        for number in 0..500 {
            let work = async { rt.sleep(ms(if number % 5 == 0 { 200 } else { 10 })).await };
            let call = limiter.run_judged(|()| Outcome::Ignore, work);
            let _late = Deadline::after(&rt, ms(100)).run(&rt, call).await;
        }
        assert_eq!(limiter.limit(), 10);
    });
}
