//! Nested deadline scopes whose inner scope is dropped, moved to another task or polled there: the
//! outer scope still ends on time, and no task is woken repeatedly.

use std::future::{pending, poll_fn};
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::{join, select};
use futures_util::stream::{FuturesUnordered, StreamExt};
use mtaio::time::{Deadline, Elapsed};
use mtaio::{Instant, Runtime, RuntimeExt};
use mtaio_sim::{Explore, Faults, Schedule, Sim};
use mtaio_test::{Gate, Wakes, first_seeds, in_virtual_time, poll_once, poll_with};

use crate::time::{HOUR, ms};

in_virtual_time!(seeds = 20; nested_scopes_can_move_anywhere);

/// A future that several tasks can poll or take.
type Shared = Arc<Mutex<Option<Pin<Box<dyn Future<Output = Result<(), Elapsed>> + Send>>>>>;

fn shared<F: Future<Output = Result<(), Elapsed>> + Send + 'static>(future: F) -> Shared {
    Arc::new(Mutex::new(Some(Box::pin(future))))
}

fn poll_shared(shared: &Shared, cx: &mut Context<'_>) -> Poll<()> {
    match &mut *shared.lock().unwrap_or_else(PoisonError::into_inner) {
        Some(future) => future.as_mut().poll(cx).map(|_| ()),
        None => Poll::Ready(()),
    }
}

fn take(shared: &Shared) -> Option<impl Future<Output = Result<(), Elapsed>> + Send + use<>> {
    shared.lock().unwrap_or_else(PoisonError::into_inner).take()
}

async fn poll_shared_once(shared: &Shared) {
    poll_fn(|cx| {
        let _ = poll_shared(shared, cx);
        Poll::Ready(())
    })
    .await;
}

/// The fate of the inner scope, after the outer one was polled with it.
#[derive(Clone, Copy, Debug)]
enum Then {
    Dropped,
    Forgotten,
    PolledByAnother,
    DoneInAnother,
}

/// Polls an outer scope of `ms(20)` with an inner one of `limit`, then takes the inner one away.
async fn taken<R: Runtime>(rt: &R, limit: Duration, then: Then) {
    let (gate, start) = (Gate::default(), rt.now());
    let passes = gate.clone();
    let rt: &'static R = Box::leak(Box::new(rt.clone()));
    let inner = shared(Deadline::at(start + limit).run(rt, async move { passes.passed().await }));
    let outer = {
        let inner = Arc::clone(&inner);
        rt.spawn(async move {
            let relies = async {
                poll_shared_once(&inner).await;
                pending::<()>().await;
            };
            Deadline::at(start + ms(20)).run(rt, relies).await.expect_err("should time out");
            rt.now()
        })
    };
    rt.sleep(ms(2)).await;
    let inner = take(&inner);
    let elsewhere = match then {
        Then::Dropped => {
            drop(inner);
            None
        }
        Then::Forgotten => {
            // Its timer stays and wakes the outer task.
            Some(rt.spawn(async move {
                let _kept = inner;
                pending::<()>().await;
            }))
        }
        Then::PolledByAnother => Some(rt.spawn(async move {
            let _ = inner.expect("the key should be cached").await;
            pending::<()>().await;
        })),
        Then::DoneInAnother => {
            gate.open();
            Some(rt.spawn(async move {
                let _ = inner.expect("the key should be cached").await;
                pending::<()>().await;
            }))
        }
    };
    let ended = outer.await.expect("the task should finish");
    assert!(ended >= start + ms(20), "{then:?}");
    assert!(ended < start + HOUR / 2, "{then:?} ended late, at {ended:?}");
    drop(elsewhere);
}

async fn nested_scopes_can_move_anywhere<R: Runtime>(rt: R) {
    for limit in [ms(10), ms(20), HOUR] {
        for then in [Then::Dropped, Then::Forgotten, Then::PolledByAnother, Then::DoneInAnother] {
            taken(&rt, limit, then).await;
        }
    }
}

/// Runs scenarios that have to end exactly at the outer deadline, in virtual time.
#[track_caller]
fn ends_on_time<F>(scenario: impl Fn(Sim, Instant) -> F)
where
    F: Future<Output = ()>,
{
    for explore in [
        Explore::new().seeds(first_seeds(50)),
        Explore::new().seeds(first_seeds(50)).schedule(Schedule::Pct(3)),
        Explore::new().seeds(first_seeds(50)).faults(Faults::new().spurious_polls(0.2)),
    ] {
        Sim::explore(explore.max_polls(5_000), |rt| {
            let end = rt.now() + ms(20);
            let ended = scenario(rt.clone(), end);
            async move {
                ended.await;
                assert_eq!(rt.now(), end);
            }
        });
    }
}

#[test]
fn an_inner_scope_that_loses_a_race_in_the_same_poll() {
    ends_on_time(|rt, end| async move {
        let body = async {
            let inner = pin!(Deadline::after(&rt, ms(5)).run(&rt, pending::<()>()));
            let other = pin!(async { rt.yield_now().await });
            let _ = select(inner, other).await;
            pending::<()>().await;
        };
        Deadline::at(end).run(&rt, body).await.unwrap_err();
    });
}

#[test]
fn a_deadline_ends_on_time_after_an_inner_scope_is_dropped_in_the_same_poll() {
    ends_on_time(|rt, end| async move {
        let body = async {
            let mut inner = Box::pin(Deadline::after(&rt, ms(5)).run(&rt, pending::<()>()));
            assert!(poll_once(&mut inner).await.is_pending());
            drop(inner);
            pending::<()>().await;
        };
        Deadline::at(end).run(&rt, body).await.unwrap_err();
    });
}

#[test]
fn an_inner_scope_with_a_no_op_waker() {
    ends_on_time(|rt, end| async move {
        let rt: &'static Sim = Box::leak(Box::new(rt));
        let inner = shared(Deadline::after(rt, ms(5)).run(rt, pending::<()>()));
        let body = async {
            // The waker belongs to an entry of the set, which is gone before the timer fires.
            let mut set = FuturesUnordered::new();
            set.push(poll_shared_once(&inner));
            set.next().await;
            drop(set);
            pending::<()>().await;
        };
        Deadline::at(end).run(rt, body).await.unwrap_err();
        drop(take(&inner));
    });
}

#[test]
fn a_deeply_nested_scope_that_loses_a_race() {
    ends_on_time(|rt, end| async move {
        let body = async {
            let deep = Deadline::after(&rt, ms(5)).run(&rt, pending::<()>());
            let inner = pin!(Deadline::after(&rt, ms(7)).run(&rt, deep));
            let other = pin!(async { rt.yield_now().await });
            let _ = select(inner, other).await;
            pending::<()>().await;
        };
        Deadline::at(end).run(&rt, body).await.unwrap_err();
    });
}

#[test]
fn an_inner_scope_that_finishes_right_afterwards_in_the_same_task() {
    ends_on_time(|rt, end| async move {
        let rt: &'static Sim = Box::leak(Box::new(rt));
        let yields = async move { rt.yield_now().await };
        let inner = shared(Deadline::after(rt, ms(5)).run(rt, yields));
        let body = async {
            poll_shared_once(&inner).await;
            pending::<()>().await;
        };
        let outer = Deadline::at(end).run(rt, body);
        let other = poll_fn(|cx| poll_shared(&inner, cx));
        join(outer, other).await.0.unwrap_err();
        drop(take(&inner));
    });
}

#[test]
fn inner_scopes_that_are_polled_only_when_woken() {
    ends_on_time(|rt, end| async move {
        let body = async {
            let mut inner = FuturesUnordered::new();
            for time in [3, 60, 90] {
                inner.push(Deadline::after(&rt, ms(time)).run(&rt, pending::<()>()));
            }
            while inner.next().await.is_some() {}
            pending::<()>().await;
        };
        Deadline::at(end).run(&rt, body).await.unwrap_err();
    });
}

#[test]
fn a_middle_scope_that_moves_out_with_its_inner_scopes() {
    ends_on_time(|rt, end| async move {
        let rt: &'static Sim = Box::leak(Box::new(rt));
        let deep = Deadline::after(rt, ms(30)).run(rt, pending::<()>());
        let middle = async move { deep.await.and(Ok(())) };
        let middle = Deadline::after(rt, HOUR).run(rt, middle);
        let middle = shared(async move { middle.await.map(|_| ()) });
        let outer = {
            let middle = Arc::clone(&middle);
            rt.spawn(async move {
                let body = async {
                    poll_shared_once(&middle).await;
                    pending::<()>().await;
                };
                Deadline::at(end).run(rt, body).await.unwrap_err();
            })
        };
        rt.sleep(ms(1)).await;
        let moved = rt.spawn(async move { poll_fn(|cx| poll_shared(&middle, cx)).await });
        outer.await.unwrap();
        drop(moved);
        rt.run_until_stalled().await;
    });
}

#[test]
fn a_new_waker_at_each_poll_causes_no_repeated_wakeups() {
    Sim::run(0, |rt| async move {
        let inner = Deadline::after(&rt, ms(5)).run(&rt, pending::<()>());
        let mut outer = pin!(Deadline::after(&rt, HOUR).run(&rt, inner));
        let wakes: Vec<_> = (0..100).map(|_| Wakes::new()).collect();
        for wakes in &wakes {
            assert!(poll_with(outer.as_mut(), wakes).is_pending());
        }
        rt.advance(ms(5)).await;
        let counts: Vec<_> = wakes.iter().map(|wakes| wakes.count()).collect();
        assert_eq!(counts.iter().sum::<usize>(), 1, "{counts:?}");
        assert_eq!(counts.last(), Some(&1));
    });
}
