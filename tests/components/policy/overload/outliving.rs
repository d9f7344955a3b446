//! Calls that hold their permit past their deadline.

use futures::channel::oneshot;
use mtaio::limit::{ConcurrencyLimiter, LimiterExt};
use mtaio::time::{Deadline, sleep};
use mtaio::{Ambient, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::ms;
use mtaio_test::overload::{Disturbance, Profile, Shape, Traffic, callers, random};

use super::scores::measure_seeds;

/// Only the arrivals matter, since these calls do their own work.
const fn arrivals(rate: f64, seconds: usize) -> Traffic {
    let service = Profile::new(1, 1, Shape::Tail(1.0));
    Traffic {
        service,
        finishes_abandoned: false,
        rate,
        disturbance: Disturbance::Hang,
        during: 0..0,
        seconds,
    }
}

/// Where a call's deadline comes from.
#[derive(Clone, Copy)]
enum Source {
    Spawner,
    Attach,
}

/// Six loops keep the queue filled. Each request gives its call a deadline that doesn't cancel it.
async fn lost_calls(rt: &Sim, limiter: ConcurrencyLimiter, source: Source) -> f64 {
    let (clock, shared) = (rt.clone(), limiter.clone());
    let _loops = callers(rt, 6, move || async move {
        let _permit = shared.acquire().await.unwrap();
        clock.sleep(ms(700).mul_f64(0.5 + random(&clock))).await;
    });

    let request = |_| {
        let (clock, limiter) = (rt.clone(), limiter.clone());
        let work = async move { limiter.run(async { clock.sleep(ms(700)).await }).await };
        let deadline = Deadline::after(rt, ms(1_000));
        let task = match source {
            Source::Spawner => {
                Ambient::empty().with_deadline(deadline.instant()).enter(|| rt.spawn(work))
            }
            Source::Attach => rt.spawn(deadline.attach(work)),
        };
        async { task.await.unwrap().is_ok() }
    };
    1.0 - arrivals(1.0, 600).run(rt, request).await.success_rate(0..600)
}

#[test]
fn tasks_that_outlive_their_inherited_deadline_are_not_rejected() {
    let names = ["outliving tasks: lost", "outliving tasks: lost with admit_late_calls"];
    let [lost, _] = measure_seeds(5, names, async |rt| {
        let limiter = || ConcurrencyLimiter::new(&rt, 4).unwrap();
        let lost = |limiter| lost_calls(&rt, limiter, Source::Spawner);
        [lost(limiter()).await, lost(limiter().admit_late_calls()).await]
    });
    assert!(lost.median() <= 0.1);
}

#[test]
fn calls_that_outlive_an_attached_deadline_are_not_rejected() {
    let [lost] = measure_seeds(5, ["outliving attached calls: lost"], async |rt| {
        [lost_calls(&rt, ConcurrencyLimiter::new(&rt, 4).unwrap(), Source::Attach).await]
    });
    assert!(lost.median() <= 0.1);
}

#[test]
fn calls_that_give_up_at_an_attached_deadline_count_as_cut_off() {
    let [served] = measure_seeds(5, ["attached calls at twice the capacity: served"], async |rt| {
        let limiter = ConcurrencyLimiter::new(&rt, 2).unwrap();
        let request = |_| {
            let (clock, limiter) = (rt.clone(), limiter.clone());
            Deadline::after(&rt, ms(1_000)).attach(async move {
                let Ok(_permit) = limiter.acquire().await else { return false };
                sleep(&clock, ms(100)).await.is_ok()
            })
        };
        [arrivals(40.0, 40).run(&rt, request).await.success_rate(0..40)]
    });
    assert!(served.median() >= 0.3);
}

#[test]
fn blocking_calls_that_end_after_their_deadline_count_as_cut_off() {
    let [served] = measure_seeds(5, ["blocking calls at twice the capacity: served"], async |rt| {
        let limiter = ConcurrencyLimiter::new(&rt, 2).unwrap();
        let request = |_| {
            let (rt, limiter) = (rt.clone(), limiter.clone());
            async move {
                let call = blocking_call(&rt, &limiter);
                Deadline::after(&rt, ms(1_000)).run(&rt, call).await == Ok(true)
            }
        };
        [arrivals(40.0, 40).run(&rt, request).await.success_rate(0..40)]
    });
    assert!(served.median() >= 0.3);
}

/// Releases its permit inside `unblock` after 100 ms, even if it is cancelled. A blocking function
/// takes no virtual time, so a detached task spends that time first.
async fn blocking_call(rt: &Sim, limiter: &ConcurrencyLimiter) -> bool {
    let Ok(permit) = limiter.acquire_owned().await else { return false };
    let (done, result) = oneshot::channel();
    let clock = rt.clone();
    let work = async move {
        clock.sleep(ms(100)).await;
        clock.unblock(move || drop(permit)).await.unwrap();
        let _unwanted = done.send(());
    };
    rt.spawn(work).detach();
    result.await.is_ok()
}
