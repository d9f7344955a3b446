//! Tasks that wait for permits, on every runtime and under all faults of the simulator.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use mtaio::limit::{AcquireError, ConcurrencyLimiter};
use mtaio::{Ambient, Runtime, RuntimeExt};
use mtaio_test::{Gate, LONG, WORKER, done_or_dropped, eventually, ms, on_every_runtime, survives};

use crate::limit::concurrency::below;

on_every_runtime!(
    seeds = 30;
    a_heavy_waiter_is_not_overtaken,
    no_wait_exceeds_the_maximum,
    a_deadline_ends_the_wait,
    an_owned_permit_can_move_to_another_task
);

async fn a_heavy_waiter_is_not_overtaken<R: Runtime>(rt: R) {
    let limiter = ConcurrencyLimiter::new(&rt, 4).expect("valid limit");
    let (one, two) = (limiter.acquire_many(1).await, limiter.acquire_many(2).await);
    let order = Arc::new(AtomicUsize::new(0));
    let mut tasks = Vec::new();
    for (place, weight) in [4, 1, 1].into_iter().enumerate() {
        let (waits, order) = (limiter.clone(), Arc::clone(&order));
        tasks.push(rt.spawn(async move {
            let permit = waits.acquire_many(weight).await.expect("should be admitted");
            (order.fetch_add(1, Ordering::SeqCst), permit.weight())
        }));
        eventually(&rt, "it waits", || limiter.stats().waiting == place + 1).await;
    }
    // One permit is free, and belongs to the heavy waiter.
    assert!(limiter.try_acquire().is_err());
    drop(one);
    assert!(limiter.try_acquire().is_err());
    assert_eq!(limiter.stats().waiting, 3);
    drop(two);
    let mut told = Vec::new();
    for task in tasks {
        told.push(task.await.expect("the task should finish"));
    }
    assert_eq!(told[0], (0, 4));
    assert_eq!(limiter.stats().in_use, 0);
}

async fn no_wait_exceeds_the_maximum<R: Runtime>(rt: R) {
    let limiter = ConcurrencyLimiter::new(&rt, 1).expect("valid limit");
    let held = limiter.acquire().await.expect("should be admitted");
    let patient = limiter.clone();
    let patient = rt.spawn(async move { patient.acquire().await.map(drop) });
    let impatient = limiter.clone().max_wait(ms(20)).expect("valid duration");
    let start = rt.now();
    let late = impatient.acquire().await.map(drop);
    let Err(AcquireError::Elapsed(elapsed)) = late else { panic!("{late:?}") };
    assert_eq!(elapsed.limit(), ms(20));
    assert!(!elapsed.is_inherited() && rt.now() >= start + ms(20));
    drop(held);
    patient.await.expect("the task should finish").expect("should be admitted");
}

async fn a_deadline_ends_the_wait<R: Runtime>(rt: R) {
    let limiter = ConcurrencyLimiter::new(&rt, 3).expect("valid limit");
    let held = limiter.acquire_many(2).await.expect("should be admitted");
    let heavy = rt.spawn({
        let (rt, limiter) = (rt.clone(), limiter.clone().max_wait(LONG).expect("valid duration"));
        async move {
            // The task inherits the deadline.
            let waits = async move { limiter.acquire_many(3).await.map(drop) };
            let ambient = Ambient::current().with_deadline(rt.now() + ms(20));
            ambient.enter(|| rt.spawn(waits)).await
        }
    });
    // On a busy machine, the wait may end before the test observes it.
    eventually(&rt, "it waits", || {
        let stats = limiter.stats();
        stats.waiting == 1 || stats.elapsed == 1
    })
    .await;
    let light = rt.spawn({
        let limiter = limiter.clone();
        async move { limiter.acquire().await.map(drop) }
    });
    let told = heavy.await.expect("the task should finish").expect("the task should finish");
    let Err(AcquireError::Elapsed(elapsed)) = told else { panic!("{told:?}") };
    assert!(elapsed.is_inherited());
    // The light waiter is served once the heavy one is gone.
    light.await.expect("the task should finish").expect("should be admitted");
    drop(held);
}

async fn an_owned_permit_can_move_to_another_task<R: Runtime>(rt: R) {
    let limiter = ConcurrencyLimiter::new(&rt, 2).expect("valid limit");
    let gate = Gate::default();
    let tasks: Vec<_> = (0..6)
        .map(|_| {
            let (limiter, gate, rt) = (limiter.clone(), gate.clone(), rt.clone());
            let spawner = rt.clone();
            spawner.spawn(async move {
                let permit = limiter.acquire_owned().await.expect("should be admitted");
                rt.spawn(async move {
                    gate.passed().await;
                    permit.weight()
                })
                .await
            })
        })
        .collect();
    eventually(&rt, "four wait", || limiter.stats().waiting == 4).await;
    gate.open();
    for task in tasks {
        assert_eq!(task.await.expect("the task should finish").expect("the task should finish"), 1);
    }
    assert_eq!((limiter.stats().in_use, limiter.stats().waiting), (0, 0));
}

/// Workers with different weights and timeouts, some of which are dropped, while the limit changes. The
/// weight in use never exceeds the highest limit, all of it is released, and every wait ends.
#[test]
fn no_permit_is_lost_or_created_wherever_callers_are_dropped() {
    const MOST: u32 = 5;
    survives(|rt| async move {
        let limiter = ConcurrencyLimiter::new(&rt, 3).unwrap();
        let out = Arc::new(AtomicU64::new(0));
        let workers: Vec<_> = (0..6_u32)
            .map(|number| {
                let (rt, out) = (rt.clone(), Arc::clone(&out));
                let mut limiter = limiter.clone();
                if number % 3 == 1 {
                    limiter = limiter.max_wait(ms(u64::from(number))).unwrap();
                }
                let spawner = rt.clone();
                spawner.spawn_named(WORKER, async move {
                    for round in 0..2 {
                        let weight = 1 + (number + round) % 3;
                        match limiter.acquire_many(weight).await {
                            Ok(permit) => {
                                let used = Used::new(&out, weight);
                                rt.yield_now().await;
                                if number % 2 == 0 {
                                    rt.sleep(ms(u64::from(round + 1))).await;
                                }
                                drop((used, permit));
                            }
                            Err(AcquireError::Elapsed(_)) => assert_eq!(number % 3, 1),
                            Err(AcquireError::Weight(refused)) => {
                                assert!(weight > refused.max_weight());
                            }
                            Err(other) => panic!("{other}"),
                        }
                    }
                })
            })
            .collect();
        let sizer = rt.spawn({
            let (rt, limiter) = (rt.clone(), limiter.clone());
            async move {
                for _ in 0..4 {
                    let limit = 1 + u32::try_from(below(&rt, MOST as usize)).unwrap();
                    limiter.set_limit(limit).unwrap();
                    rt.sleep(ms(1)).await;
                }
                limiter.set_limit(MOST).unwrap();
            }
        });
        for worker in workers {
            done_or_dropped(worker.await);
        }
        sizer.await.unwrap();
        assert_eq!((limiter.stats().in_use, limiter.stats().waiting), (0, 0));
        drop(limiter.try_acquire_many(MOST).unwrap());
    });

    struct Used(Arc<AtomicU64>, u32);

    impl Used {
        fn new(out: &Arc<AtomicU64>, weight: u32) -> Self {
            let now = out.fetch_add(weight.into(), Ordering::SeqCst) + u64::from(weight);
            assert!(now <= MOST.into(), "{now} permits in use");
            Self(Arc::clone(out), weight)
        }
    }

    impl Drop for Used {
        fn drop(&mut self) {
            self.0.fetch_sub(self.1.into(), Ordering::SeqCst);
        }
    }
}
