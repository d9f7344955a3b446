//! One of several tasks is dropped at every possible moment: before its first poll, while it waits, and
//! after it was woken. Other tasks get the item or the room that it waited for. If a task waited
//! forever,
//! the simulation would fail.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use mtaio::RuntimeExt;
use mtaio::queue::{Latch, Queue};
use mtaio_sim::{Cancel, Explore, Faults, Schedule, Sim};

/// With random schedules, and with delayed tasks.
fn explore<F: Future<Output = ()>>(scenario: fn(Sim) -> F) {
    for schedule in [Schedule::Random, Schedule::Pct(3)] {
        let faults = Faults::new().spurious_polls(0.1);
        let explore = Explore::new().seeds(0..150).schedule(schedule).faults(faults);
        Sim::explore(explore.cancel(Cancel::AtEveryAwait("worker")), scenario);
    }
}

#[test]
fn a_putter() {
    explore(|rt| async move {
        let queue = Arc::new(Queue::bounded(1).unwrap());
        let put = Arc::new(AtomicUsize::new(0));
        let worker = rt.spawn_named("worker", {
            let (queue, put) = (Arc::clone(&queue), Arc::clone(&put));
            async move {
                for _ in 0..4 {
                    queue.put(1).await.unwrap();
                    put.fetch_add(1, Ordering::SeqCst);
                }
            }
        });
        let other = rt.spawn({
            let queue = Arc::clone(&queue);
            async move {
                for _ in 0..3 {
                    queue.put(100).await.unwrap();
                }
            }
        });
        let getter = rt.spawn({
            let queue = Arc::clone(&queue);
            async move {
                let mut sum = 0;
                while let Ok(item) = queue.get().await {
                    sum += item;
                }
                sum
            }
        });
        // Dropped or not.
        drop(worker.await);
        other.await.unwrap();
        queue.close();
        let sum = getter.await.unwrap();
        assert_eq!(sum, 300 + put.load(Ordering::SeqCst));
    });
}

#[test]
fn a_getter() {
    explore(|rt| async move {
        let queue = Arc::new(Queue::bounded(2).unwrap());
        let got = Arc::new(AtomicUsize::new(0));
        let worker = rt.spawn_named("worker", {
            let (queue, got) = (Arc::clone(&queue), Arc::clone(&got));
            async move {
                while let Ok(item) = queue.get().await {
                    got.fetch_add(item, Ordering::SeqCst);
                    let Ok(batch) = queue.get_batch(2).await else { return };
                    got.fetch_add(batch.into_iter().sum(), Ordering::SeqCst);
                }
            }
        });
        let other = rt.spawn({
            let (queue, got) = (Arc::clone(&queue), Arc::clone(&got));
            async move {
                while let Ok(item) = queue.get().await {
                    got.fetch_add(item, Ordering::SeqCst);
                }
            }
        });
        for item in 1..=6 {
            queue.put(item).await.unwrap();
            rt.yield_now().await;
        }
        queue.close();
        drop(worker.await);
        other.await.unwrap();
        assert_eq!(got.load(Ordering::SeqCst), 21);
    });
}

#[test]
fn a_joiner_and_a_latch_waiter() {
    explore(|rt| async move {
        let queue = Arc::new(Queue::bounded(1).unwrap());
        let latch = Arc::new(Latch::new(3));
        let waits = |queue: &Arc<Queue<u8>>, latch: &Arc<Latch>| {
            let (queue, latch) = (Arc::clone(queue), Arc::clone(latch));
            async move {
                latch.wait().await;
                queue.join().await;
            }
        };
        let worker = rt.spawn_named("worker", waits(&queue, &latch));
        let other = rt.spawn(waits(&queue, &latch));
        let consumer = rt.spawn({
            let queue = Arc::clone(&queue);
            async move {
                while queue.get().await.is_ok() {
                    queue.task_done().unwrap();
                }
            }
        });
        for item in 0..3 {
            queue.put(item).await.unwrap();
            latch.count_down();
        }
        drop(worker.await);
        other.await.unwrap();
        assert_eq!((queue.len(), queue.stats().in_work), (0, 0));
        queue.close();
        consumer.await.unwrap();
    });
}
