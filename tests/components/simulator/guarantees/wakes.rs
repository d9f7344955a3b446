//! What counts as a lost wakeup, with and without periodic timers. See `tests/sweeps/planted` for more.

use std::future::poll_fn;
use std::sync::{Arc, Mutex};
use std::task::{Poll, Waker};

use mtaio_runtime::{Runtime, RuntimeExt};
use mtaio_sim::{Diagnosis, Explore, Faults, Sim};

use crate::guarantees::common::{ms, poll_once};
use crate::guarantees::diagnoses::{failed, names};

/// A flag that tasks can wait for.
#[derive(Clone, Default)]
struct Flag(Arc<Mutex<(bool, Option<Waker>)>>);

impl Flag {
    /// Sets the flag, and returns the waker of the task that waits for it.
    fn set(&self) -> Option<Waker> {
        let mut inside = self.0.lock().unwrap();
        inside.0 = true;
        inside.1.take()
    }

    async fn wait(&self) {
        poll_fn(|cx| {
            let mut inside = self.0.lock().unwrap();
            inside.1 = Some(cx.waker().clone());
            if inside.0 { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}

#[test]
fn a_task_that_continues_only_to_a_sleep_has_lost_a_wakeup_too() {
    let then_waits = |rt: Sim| async move {
        let flag = Flag::default();
        let (waited, inner) = (flag.clone(), rt.clone());
        let waiter = rt.spawn_named("waiter", async move {
            waited.wait().await;
            inner.sleep(ms(1)).await;
        });
        rt.run_until_stalled().await;
        drop(flag.set());
        waiter.await.unwrap();
    };
    let failure = failed(Sim::try_run(1, then_waits), Diagnosis::LostWakeup);
    assert_eq!(names(failure.tasks()), ["waiter"]);
}

#[test]
fn a_task_that_reads_the_clock_before_its_late_timer_fires_has_lost_no_wakeup() {
    let faults = Faults::new().late_timers(ms(5));
    Sim::explore(Explore::new().faults(faults).rescue_before_time(), |rt| async move {
        let tasks = [1, 2, 3].map(|millis| {
            let (inner, deadline) = (rt.clone(), rt.now() + ms(millis));
            let mut sleep = Box::pin(rt.sleep_until(deadline));
            rt.spawn(poll_fn(move |cx| {
                if inner.now() >= deadline { Poll::Ready(()) } else { sleep.as_mut().poll(cx) }
            }))
        });
        for task in tasks {
            task.await.unwrap();
        }
    });
}

/// A timer belongs to the task that polled it last.
#[test]
fn a_late_timer_that_moved_to_another_task_is_no_lost_wakeup() {
    let faults = Faults::new().late_timers(ms(5));
    Sim::explore(Explore::new().faults(faults).rescue_before_time(), |rt| async move {
        let deadline = rt.now() + ms(1);
        let mut sleep = Box::pin(rt.sleep_until(deadline));
        assert!(poll_once(sleep.as_mut()).await.is_pending());
        let inner = rt.clone();
        let task = rt.spawn(poll_fn(move |cx| {
            if inner.now() >= deadline { Poll::Ready(()) } else { sleep.as_mut().poll(cx) }
        }));
        rt.sleep(ms(2)).await;
        task.await.unwrap();
    });
}

/// Nested timeouts do this: while the inner, shorter one is polled, the outer one needs no timer.
#[test]
fn a_task_that_adds_a_later_timer_has_lost_no_wakeup() {
    Sim::explore(Explore::new().rescue_before_time(), |rt| async move {
        let inner = rt.clone();
        let task = rt.spawn_named("scope", async move {
            let mut tight = Box::pin(inner.sleep(ms(1)));
            let mut wide = Box::pin(inner.sleep(ms(2)));
            let mut polls = 0;
            poll_fn(move |cx| {
                polls += 1;
                if polls == 1 { tight.as_mut().poll(cx) } else { wide.as_mut().poll(cx) }
            })
            .await;
        });
        task.await.unwrap();
    });
}

/// The new timer would have woken the task earlier, so the task should have been woken to create
/// it.
#[test]
fn a_task_that_adds_an_earlier_timer_has_lost_a_wakeup() {
    let failure = Explore::new().rescue_before_time().run_seed(1, |rt| async move {
        let flag = Flag::default();
        let (waited, inner) = (flag.clone(), rt.clone());
        let waiter = rt.spawn_named("waiter", async move {
            let mut guard = Box::pin(inner.sleep(ms(10)));
            let mut work = Box::pin(async move {
                waited.wait().await;
                inner.sleep(ms(1)).await;
            });
            poll_fn(|cx| match guard.as_mut().poll(cx) {
                Poll::Ready(()) => Poll::Ready(()),
                Poll::Pending => work.as_mut().poll(cx),
            })
            .await;
        });
        rt.run_until_stalled().await;
        drop(flag.set());
        waiter.await.unwrap();
    });
    assert_eq!(names(failed(failure, Diagnosis::LostWakeup).tasks()), ["waiter"]);
}

/// Every waker but the last one is stale, however many exist.
#[test]
fn all_old_wakers_are_stale() {
    for old in [0, 1] {
        let scenario = |rt: Sim| async move {
            let (wakers, open) = (Arc::new(Mutex::new(Vec::<Waker>::new())), Flag::default());
            let (kept, opened) = (Arc::clone(&wakers), open.clone());
            let waiter = rt.spawn_named(
                "waiter",
                poll_fn(move |cx| {
                    let mut kept = kept.lock().unwrap();
                    kept.push(cx.waker().clone());
                    if opened.0.lock().unwrap().0 {
                        return Poll::Ready(());
                    }
                    if kept.len() < 3 {
                        cx.waker().wake_by_ref();
                    }
                    Poll::Pending
                }),
            );
            rt.run_until_stalled().await;
            drop(open.set());
            let waker = wakers.lock().unwrap()[old].clone();
            waker.wake();
            waiter.await.unwrap();
        };
        let failure = Sim::try_run(1, scenario);
        assert_eq!(names(failed(failure, Diagnosis::StaleWaker).tasks()), ["waiter"]);
        Sim::explore(Explore::new().allow_stale_wakers(), scenario);
    }
}

#[test]
fn a_deadlock_beside_a_ticker_is_a_deadlock() {
    let never = |rt: Sim| async move {
        let ticking = rt.clone();
        rt.spawn_named("ticker", async move {
            loop {
                ticking.sleep(ms(10)).await;
            }
        })
        .detach();
        rt.spawn_named("waiter", std::future::pending::<()>()).await.unwrap();
    };
    let failure = Explore::new().max_polls(500).run_seed(1, never);
    let failure = failed(failure, Diagnosis::Deadlock);
    assert_eq!(names(failure.tasks()).len(), 2);
    assert!(names(failure.tasks()).contains(&"waiter".to_owned()), "{failure}");
    assert!(failure.to_string().contains("other tasks only run when timers fire"), "{failure}");
    assert!(!failure.to_string().contains("no timer will fire"), "{failure}");
    // A time limit works as well as a limit of polls.
    let limited = Explore::new().max_time(ms(2_000));
    assert_eq!(
        failed(limited.run_seed(1, never), Diagnosis::Deadlock).at().as_nanos(),
        2_000_000_000
    );
}

#[test]
fn a_long_sleep_beside_a_ticker_is_no_deadlock() {
    let failure = Explore::new().max_polls(500).run_seed(1, |rt| async move {
        let ticking = rt.clone();
        rt.spawn_named("ticker", async move {
            loop {
                ticking.sleep(ms(10)).await;
            }
        })
        .detach();
        rt.spawn_named("sleeper", rt.sleep(ms(3_600_000))).await.unwrap();
    });
    assert_eq!(names(failed(failure, Diagnosis::Livelock).tasks()), ["ticker"]);
}

/// A chain of tasks that waits for a sleeping task is not a deadlock, however long the chain and the sleep are.
#[test]
fn a_chain_of_tasks_that_waits_for_a_long_sleep_is_no_deadlock() {
    for explore in [Explore::new(), Explore::new().rescue_before_time()] {
        let failure = explore.max_time(ms(10)).run_seed(1, |rt| async move {
            let mut last = rt.spawn_named("sleeper", rt.sleep(ms(20)));
            for _ in 0..6 {
                last = rt.spawn_named("waiter", async move { last.await.unwrap() });
            }
            last.await.unwrap();
        });
        let failure = failed(failure, Diagnosis::Livelock);
        assert_eq!(names(failure.timers()), ["sleeper"]);
    }
}

#[test]
fn a_task_that_retries_forever_is_a_livelock() {
    let retries = |rt: Sim| async move {
        let retrying = rt.clone();
        let worker = rt.spawn_named("retrying", async move {
            while retrying.now().as_nanos() < u64::MAX {
                retrying.sleep(ms(1)).await;
            }
        });
        worker.await.unwrap();
    };
    let failure = Explore::new().max_time(ms(500)).run_seed(1, retries);
    let failure = failed(failure, Diagnosis::Livelock);
    assert_eq!(names(failure.tasks()), ["retrying"]);
    assert!(failure.to_string().contains("more than the limit of virtual time"), "{failure}");
    assert!(failure.to_string().contains("while these wait: root at"), "{failure}");
}

#[test]
fn a_panic_in_an_extra_poll_is_not_the_diagnosis() {
    let failure = Sim::try_run(1, |rt| async move {
        let mut polled = false;
        let once = poll_fn(move |_| {
            assert!(!std::mem::replace(&mut polled, true), "polled without a wake");
            Poll::<()>::Pending
        });
        let _never = rt.spawn_named("delicate", once).await;
    });
    // The panic ended the task, and so counts as progress that it could have made before.
    assert_eq!(failed(failure, Diagnosis::LostWakeup).panic_message(), None);
}

#[test]
fn a_wakeup_from_another_thread_is_reported_immediately() {
    let woken = |rt: Sim| async move {
        let task = rt.spawn_named("woken", async {
            let mut thread = None;
            poll_fn(|cx| {
                if thread.is_some() {
                    return Poll::Ready(());
                }
                let waker = cx.waker().clone();
                let waking = std::thread::Builder::new().name("outside".into());
                thread = Some(waking.spawn(move || waker.wake()).unwrap().join());
                Poll::Pending
            })
            .await;
        });
        task.await.unwrap();
    };
    let failure = failed(Sim::try_run(1, woken), Diagnosis::Nondeterminism);
    assert_eq!(names(failure.tasks()), ["woken"]);
    assert!(failure.to_string().contains("the thread `outside` woke it"), "{failure}");
}
