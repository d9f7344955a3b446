//! The seed decides the order of tasks and all random numbers.

use std::assert_matches;
use std::collections::BTreeSet;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Poll;
use std::thread;

use mtaio_runtime::{Ambient, Instant, JoinError, Runtime, RuntimeExt};
use mtaio_sim::{Explore, Sim};

use crate::guarantees::common::{Log, ms, poll_once};

scenarios!(many_wakeups_cause_one_poll, the_waker_of_an_ended_task_wakes_no_other,);

#[test]
fn timers_of_one_instant_wake_their_tasks_in_any_order() {
    let order = |seed| {
        Sim::run(seed, |rt| async move {
            let log = Log::default();
            for number in 0..3 {
                // The timers enter the queue in this order, whichever task runs first.
                let mut sleep = Box::pin(rt.sleep(ms(1)));
                assert!(poll_once(sleep.as_mut()).await.is_pending());
                let log = log.clone();
                let task = async move {
                    sleep.await;
                    log.push(number);
                };
                rt.spawn(task).detach();
            }
            rt.sleep(ms(2)).await;
            log.entries()
        })
    };
    let orders: BTreeSet<_> = (0..100).map(order).collect();
    assert_eq!(orders.len(), 6);
}

#[test]
fn each_of_two_tasks_runs_first_about_half_of_the_time() {
    let first = |seed| {
        Sim::run(seed, |rt| async move {
            let log = Log::default();
            let tasks = [1, 2].map(|number| {
                let log = log.clone();
                rt.spawn(async move { log.push(number) })
            });
            for task in tasks {
                task.await.unwrap();
            }
            log.entries()[0]
        })
    };
    let ones = (0..1_000).filter(|&seed| first(seed) == 1).count();
    assert!((430..570).contains(&ones), "one task ran first in {ones} of 1000 runs");
}

#[test]
fn entropy_depends_on_the_seed_only() {
    let drawn = |seed, tasks: usize| {
        Sim::run(seed, |rt| async move {
            for _ in 0..tasks {
                rt.spawn(async {}).await.unwrap();
            }
            [rt.entropy(), rt.entropy()]
        })
    };
    assert_eq!(drawn(1, 0), drawn(1, 9));
    assert_ne!(drawn(1, 0), drawn(2, 0));
    assert_ne!(drawn(1, 0)[0], drawn(1, 0)[1]);
}

#[test]
fn the_scenario_may_borrow_and_need_not_be_send() {
    let mut seen = std::rc::Rc::new(0);
    let text = String::from("borrowed");
    let length = Sim::run(1, |rt| {
        let (seen, text) = (&mut seen, &text);
        async move {
            rt.sleep(ms(1)).await;
            *seen = std::rc::Rc::new(1);
            text.len()
        }
    });
    assert_eq!((length, *seen), (8, 1));
}

#[test]
fn an_outer_deadline_is_not_visible_in_a_simulation() {
    let outer = Ambient::empty().with_deadline(Instant::from_nanos(1));
    let seen = outer.enter(|| Sim::run(1, |_rt| async { Ambient::current().deadline() }));
    assert_eq!(seen, None);
}

#[test]
#[should_panic(expected = "empty range")]
fn an_empty_range_of_seeds_panics() {
    let _ = Explore::new().seeds(5..5);
}

async fn many_wakeups_cause_one_poll<R: Runtime>(rt: R) {
    let polls = Arc::new(AtomicUsize::new(0));
    let (counter, wakers) = (Arc::clone(&polls), Arc::new(std::sync::Mutex::new(None)));
    let slot = Arc::clone(&wakers);
    let task = rt.spawn(poll_fn(move |cx| {
        *slot.lock().unwrap() = Some(cx.waker().clone());
        let polls = counter.fetch_add(1, Ordering::Relaxed) + 1;
        if polls == 3 { Poll::Ready(()) } else { Poll::Pending }
    }));
    for round in 1..=2 {
        rt.sleep(ms(1)).await;
        assert_eq!(polls.load(Ordering::Relaxed), round);
        for _ in 0..5 {
            wakers.lock().unwrap().as_ref().unwrap().wake_by_ref();
        }
    }
    task.await.unwrap();
    assert_eq!(polls.load(Ordering::Relaxed), 3);
}

async fn the_waker_of_an_ended_task_wakes_no_other<R: Runtime>(rt: R) {
    let waker = rt.spawn(poll_fn(|cx| Poll::Ready(cx.waker().clone()))).await.unwrap();
    // The next task uses the slot of the ended one.
    let polls = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&polls);
    let next = rt.spawn(poll_fn(move |_| {
        counter.fetch_add(1, Ordering::Relaxed);
        Poll::<()>::Pending
    }));
    rt.sleep(ms(1)).await;
    waker.wake_by_ref();
    rt.sleep(ms(1)).await;
    assert_eq!(polls.load(Ordering::Relaxed), 1);
    next.abort();
    assert_matches!(next.await, Err(JoinError::Cancelled));
}

#[test]
fn a_thread_can_call_in_while_a_poll_waits_for_it() {
    Sim::explore(Explore::new().seeds(0..10).allow_foreign_wakes(), a_thread_calls_in);
}

async fn a_thread_calls_in<R: Runtime>(rt: R) {
    rt.sleep(ms(3)).await;
    let (outside, inner) = (rt.clone(), rt.clone());
    let waker = poll_fn(|cx| Poll::Ready(cx.waker().clone())).await;
    let call = move || {
        waker.wake();
        assert_eq!(outside.now(), Instant::ZERO + ms(3));
        outside.spawn(async move {
            inner.sleep(ms(1)).await;
            inner.now()
        })
    };
    let task = thread::spawn(call).join().unwrap();
    assert_eq!(task.await.unwrap(), Instant::ZERO + ms(4));
}
