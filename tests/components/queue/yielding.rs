//! A loop over operations that never wait lets other tasks run, and a timeout around it ends it.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use mtaio::queue::{Latch, LifoQueue, Overflow, PriorityQueue, Queue};
use mtaio::time::timeout;
use mtaio::{Runtime, RuntimeExt};
use mtaio_runtime::Coop;
use mtaio_test::{Wakes, on_every_real_runtime, on_every_runtime, poll_with};

on_every_runtime!(seeds = 3; every_loop_yields);

// In a simulation no time passes while a task can run.
mod in_real_time {
    use super::{a_timeout_ends_every_loop, on_every_real_runtime};

    on_every_real_runtime!(a_timeout_ends_every_loop);
}

type Endless = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Boxes an endless loop that awaits the futures of a closure.
fn endless<F: Future<Output = ()> + Send>(mut once: impl FnMut() -> F + Send + 'static) -> Endless {
    Box::pin(async move {
        loop {
            once().await;
        }
    })
}

/// Loops over each kind of queue and operation. None of them ever waits.
fn loops() -> Vec<(&'static str, Endless)> {
    async fn put_and_get(queue: Arc<Queue<u8>>) {
        queue.put(1).await.expect("`put` should succeed");
        queue.get().await.expect("`get` should succeed");
    }
    let unbounded = Arc::new(Queue::unbounded());
    let bounded = Arc::new(Queue::bounded(1).expect("valid capacity"));
    let latest = Arc::new(Queue::new(Overflow::Latest).expect("valid capacity"));
    let strict = Arc::new(Queue::new(Overflow::Error(1)).expect("valid capacity"));
    assert_eq!(strict.try_put(1), Ok(None));
    let lifo = Arc::new(LifoQueue::unbounded());
    let priority = Arc::new(PriorityQueue::unbounded());
    let (batches, into, streamed) =
        (Arc::new(Queue::unbounded()), Arc::new(Queue::unbounded()), Arc::new(Queue::unbounded()));
    let (idle, closed) = (Arc::new(Queue::<u8>::unbounded()), Arc::new(Queue::<u8>::unbounded()));
    closed.close();
    let open = Arc::new(Latch::new(0));
    vec![
        ("an unbounded queue", endless(move || put_and_get(Arc::clone(&unbounded)))),
        ("a bounded queue", endless(move || put_and_get(Arc::clone(&bounded)))),
        ("puts that replace", {
            endless(move || {
                let latest = Arc::clone(&latest);
                async move { assert!(latest.put(1).await.is_ok()) }
            })
        }),
        ("puts that are refused", {
            endless(move || {
                let strict = Arc::clone(&strict);
                async move { assert!(strict.put(2).await.is_err()) }
            })
        }),
        ("a lifo queue", {
            endless(move || {
                let lifo = Arc::clone(&lifo);
                async move {
                    lifo.put(1).await.expect("`put` should succeed");
                    lifo.get().await.expect("`get` should succeed");
                }
            })
        }),
        ("a priority queue", {
            endless(move || {
                let priority = Arc::clone(&priority);
                async move {
                    priority.put(1, 1).await.expect("`put` should succeed");
                    priority.get().await.expect("`get` should succeed");
                }
            })
        }),
        ("batches", {
            endless(move || {
                let queue = Arc::clone(&batches);
                async move {
                    queue.put(1).await.expect("`put` should succeed");
                    assert_eq!(queue.get_batch(9).await, Ok(vec![1]));
                }
            })
        }),
        ("batches with memory of their own", {
            endless(move || {
                let queue = Arc::clone(&into);
                async move {
                    queue.put(1).await.expect("`put` should succeed");
                    assert_eq!(queue.get_batch_into(&mut Vec::new(), 9).await, Ok(1));
                }
            })
        }),
        ("a stream", {
            Box::pin(async move {
                let mut items = Arc::clone(&streamed).into_stream();
                loop {
                    streamed.put(1).await.expect("`put` should succeed");
                    assert_eq!(items.next().await, Some(1));
                }
            })
        }),
        ("a join", {
            endless(move || {
                let idle = Arc::clone(&idle);
                async move { idle.join().await }
            })
        }),
        ("a closed queue", {
            endless(move || {
                let closed = Arc::clone(&closed);
                async move { assert!(closed.get().await.is_err()) }
            })
        }),
        ("an open latch", {
            endless(move || {
                let open = Arc::clone(&open);
                async move { open.wait().await }
            })
        }),
    ]
}

async fn a_timeout_ends_every_loop<R: Runtime>(rt: R) {
    for (name, endless) in loops() {
        let ended = timeout(&rt, Duration::from_millis(20), endless).await;
        assert!(ended.is_err(), "{name}");
    }
}

async fn every_loop_yields<R: Runtime>(rt: R) {
    for (name, endless) in loops() {
        let has_run = Arc::new(AtomicBool::new(false));
        let looping = rt.spawn(endless);
        let seen = Arc::clone(&has_run);
        let other = rt.spawn(async move { seen.store(true, Ordering::SeqCst) });
        assert!(other.await.is_ok(), "{name}: the other task should finish");
        assert!(has_run.load(Ordering::SeqCst), "{name}: the other task should have run");
        looping.abort();
        assert!(looping.await.is_err(), "{name}: the loop should be aborted");
    }
}

/// The first poll of the 129th operation in a row is pending and wakes the task.
#[test]
fn an_operation_yields_before_it_takes_effect() {
    let wakes = Wakes::new();
    let queue = Queue::bounded(200).unwrap();
    let used_up = || {
        Coop::begin_task();
        for _ in 0..128 {
            assert!(poll_with(Pin::new(&mut queue.join()), &Wakes::new()).is_ready());
        }
    };
    used_up();
    let mut put = queue.put(1);
    assert!(poll_with(Pin::new(&mut put), &wakes).is_pending());
    assert_eq!((queue.len(), queue.stats().waiting_puts, wakes.count()), (0, 0, 1));
    drop(put);
    assert_eq!(queue.try_put(2), Ok(None));
    assert_eq!(queue.try_get(), Ok(2), "a `put` that yielded should add nothing");
    queue.task_done().unwrap();

    used_up();
    assert_eq!(queue.try_put(3), Ok(None));
    let mut get = queue.get();
    assert!(poll_with(Pin::new(&mut get), &wakes).is_pending());
    assert_eq!((queue.len(), queue.stats().waiting_gets, wakes.count()), (1, 0, 2));
    drop(get);
    assert_eq!(queue.try_get(), Ok(3), "a `get` that yielded should take nothing");
}

/// This is a documented guarantee.
#[test]
fn an_unbounded_put_is_always_ready_immediately() {
    let (queue, lifo, priority) =
        (Queue::unbounded(), LifoQueue::unbounded(), PriorityQueue::unbounded());
    for item in 0..1_000 {
        let wakes = Wakes::new();
        assert!(poll_with(Pin::new(&mut queue.put(item)), &wakes).is_ready());
        assert!(poll_with(Pin::new(&mut lifo.put(item)), &wakes).is_ready());
        assert!(poll_with(Pin::new(&mut priority.put(item, item)), &wakes).is_ready());
    }
}
