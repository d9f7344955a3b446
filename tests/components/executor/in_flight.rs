//! The set of futures that gathers and concurrent streams poll: wakes, late wakes and memory.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Poll, Waker};

use allocation_counter::measure;
use futures::{Stream, StreamExt as _, stream};
use mtaio::{Runtime, RuntimeExt, StreamExt, TaskExecutor};
use mtaio_sim::{Explore, Sim};
use mtaio_test::{Gate, Wakes, first_seeds, poll_with};

/// A future that is ready after some steps, which others make.
#[derive(Clone, Default)]
struct Steps(Arc<Mutex<(usize, Option<Waker>)>>);

impl Steps {
    fn new(left: usize) -> Self {
        Self(Arc::new(Mutex::new((left, None))))
    }

    /// Wakes the future even after it has completed, and with its earlier wakers.
    fn step(&self) {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        state.0 = state.0.saturating_sub(1);
        let waker = state.1.clone();
        drop(state);
        waker.inspect(Waker::wake_by_ref);
    }

    async fn run(self) {
        poll_fn(|cx| {
            let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            state.1 = Some(cx.waker().clone());
            if state.0 == 0 { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}

/// The simulator reports a deadlock if a wake is lost.
#[test]
fn any_order_of_wakes_ends_every_future() {
    let below = |rt: &Sim, n: u64| rt.entropy() % n;
    Sim::explore(Explore::new().seeds(first_seeds(100)), |rt| async move {
        let all: Vec<_> = (0..60).map(|_| Steps::new(below(&rt, 4) as usize)).collect();
        let stepping = rt.spawn({
            let (rt, all) = (rt.clone(), all.clone());
            async move {
                while all.iter().any(|steps| steps.0.lock().is_ok_and(|state| state.0 > 0)) {
                    all[below(&rt, 60) as usize].step();
                    if below(&rt, 4) == 0 {
                        rt.yield_now().await;
                    }
                }
            }
        });
        let executor = TaskExecutor::new(&rt).limit(1 + below(&rt, 20) as usize).unwrap();
        let runs = all.into_iter().map(Steps::run);
        assert_eq!(executor.inline().gather(runs).values().await.unwrap().len(), 60);
        stepping.await.unwrap();
    });
}

#[test]
fn a_task_is_woken_only_by_futures_in_flight() {
    let all = [1, 1, 2].map(Steps::new);
    let calls = stream::iter(all.clone()).map_async(3, Steps::run).unwrap().unordered();
    let mut calls = pin!(calls);
    let wakes = Wakes::new();
    assert!(poll_with(pin!(calls.next()), &wakes).is_pending());
    assert!(poll_with(pin!(calls.next()), &wakes).is_pending());
    assert_eq!(wakes.count(), 0);
    all[1].step();
    all[1].step();
    assert_eq!(wakes.count(), 1);
    assert!(poll_with(pin!(calls.next()), &wakes).is_ready());
    assert!(poll_with(pin!(calls.next()), &wakes).is_pending());
    assert_eq!(wakes.count(), 1);
}

/// However many others are in flight.
#[test]
fn a_future_that_yields_lets_other_tasks_run() {
    let polls = &Cell::new(0);
    let call = move |number: u32| {
        poll_fn(move |cx| {
            if number == 0 {
                polls.set(polls.get() + 1);
                cx.waker().wake_by_ref();
            }
            Poll::<()>::Pending
        })
    };
    let mut calls = pin!(stream::iter(0..1_000).map_async(1_000, call).unwrap());
    let wakes = Wakes::new();
    assert!(poll_with(pin!(calls.next()), &wakes).is_pending());
    assert!(polls.get() <= 4, "{} inner polls in one poll", polls.get());
    assert!(wakes.count() > 0, "the task should wake itself");
}

fn take<S: Stream>(mut stream: Pin<&mut S>, count: usize) {
    for _ in 0..count {
        while poll_with(pin!(stream.next()), &Wakes::new()).is_pending() {}
    }
}

#[test]
fn memory_follows_the_number_in_flight() {
    let wakes_itself = async |_: u32| {
        poll_fn(|cx| {
            cx.waker().wake_by_ref();
            Poll::Ready(())
        })
        .await;
    };
    let mut calls = pin!(stream::iter(0..).map_async(1, wakes_itself).unwrap());
    take(calls.as_mut(), 100);
    let kept = measure(|| take(calls.as_mut(), 10_000)).bytes_current;
    assert!(kept < 1_000, "{kept} bytes for late wakes");

    let gate = Gate::default();
    let passes = {
        let gate = gate.clone();
        async move |_: u32| gate.passed().await
    };
    let calls = stream::iter(0..10_000).map_async(10_000, passes).unwrap().unordered();
    let mut calls = pin!(calls);
    let kept = measure(|| {
        assert!(poll_with(pin!(calls.next()), &Wakes::new()).is_pending());
        gate.open();
        take(calls.as_mut(), 10_000);
    });
    assert!(kept.bytes_max > 1_000_000 && kept.bytes_current < 200_000, "{kept:?}");
}
