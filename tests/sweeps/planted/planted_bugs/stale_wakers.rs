//! Stale wakers: a future wakes the waker of an earlier poll instead of the last one.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures_util::future::{Either, join, select};
use mtaio::{Runtime, RuntimeExt};
use tokio::sync::mpsc;

use crate::planted_bugs::blocks::{Code, Locked, Number, Slot, ms};

/// A reply that arrives later.
struct Reply {
    value: Locked<Option<u32>>,
    waiter: Slot,
    code: Code,
}

impl Reply {
    fn new(code: Code) -> Arc<Self> {
        Arc::new(Self { value: Locked::default(), waiter: Slot::default(), code })
    }

    fn send(&self, value: u32) {
        *self.value.lock() = Some(value);
        self.waiter.wake();
    }

    fn poll(&self, cx: &Context<'_>) -> Poll<u32> {
        if let Some(value) = self.value.lock().take() {
            return Poll::Ready(value);
        }
        if self.code.is_fixed() {
            self.waiter.register(cx);
        } else {
            self.waiter.register_if_empty(cx);
        }
        Poll::Pending
    }
}

/// The client waits for a reply, logs after 5 ms that it is slow, and continues to wait.
pub async fn a_reply_keeps_the_first_waker<R: Runtime>(rt: R, code: Code) {
    async fn ask<R: Runtime>(rt: R, reply: Arc<Reply>) -> u32 {
        let answer = pin!(poll_fn(|cx| reply.poll(cx)));
        match select(answer, pin!(rt.sleep(ms(5)))).await {
            Either::Left((value, _)) => value,
            Either::Right(((), answer)) => answer.await,
        }
    }

    let reply = Reply::new(code);
    let client = rt.spawn_named("client", ask(rt.clone(), Arc::clone(&reply)));
    rt.sleep(ms(12)).await;
    reply.send(3);
    assert_eq!(client.await.unwrap(), 3);
}

/// The first task in a queue waits for a permit or for a signal. Its queue entry keeps the waker of
/// the first poll.
pub async fn a_queue_entry_keeps_its_waker<R: Runtime>(rt: R, code: Code) {
    #[derive(Default)]
    struct Queue {
        permits: Number,
        places: Locked<BTreeMap<u64, Waker>>,
    }

    async fn acquire(queue: &Queue, place: u64, code: Code) {
        poll_fn(|cx| {
            if queue.permits.get() > 0 {
                queue.permits.take();
                queue.places.lock().remove(&place);
                return Poll::Ready(());
            }
            let mut places = queue.places.lock();
            if code.is_fixed() || !places.contains_key(&place) {
                places.insert(place, cx.waker().clone());
            }
            Poll::Pending
        })
        .await;
    }

    async fn run(queue: Arc<Queue>, mut signals: mpsc::Receiver<&str>, code: Code) {
        let mut acquire = pin!(acquire(&queue, 1, code));
        while let Either::Right((signal, again)) = select(acquire, pin!(signals.recv())).await {
            assert_eq!(signal, Some("reload"));
            acquire = again;
        }
    }

    let queue = Arc::new(Queue::default());
    let (signals, receiver) = mpsc::channel(4);
    let runner = rt.spawn_named("runner", run(Arc::clone(&queue), receiver, code));
    rt.sleep(ms(1)).await;
    signals.send("reload").await.unwrap();
    rt.sleep(ms(1)).await;
    queue.permits.count();
    let first = queue.places.lock().remove(&1);
    first.into_iter().for_each(Waker::wake);
    runner.await.unwrap();
    drop(signals);
}

/// A delay starts at its first poll and keeps that poll's waker. The task has a second future,
/// whose end causes another poll.
pub async fn a_delay_keeps_the_first_waker<R: Runtime>(rt: R, code: Code) {
    async fn delay<R: Runtime>(rt: R, length: Duration, code: Code) {
        let shared = Arc::new((Number::default(), Slot::default()));
        let mut started = false;
        poll_fn(|cx| {
            let (is_over, waiter) = &*shared;
            if is_over.get() > 0 {
                return Poll::Ready(());
            }
            if !started || code.is_fixed() {
                waiter.register(cx);
            }
            if !std::mem::replace(&mut started, true) {
                let (sleep, shared) = (rt.sleep(length), Arc::clone(&shared));
                let timer = rt.spawn_named("timer", async move {
                    sleep.await;
                    shared.0.count();
                    shared.1.wake();
                });
                timer.detach();
            }
            Poll::Pending
        })
        .await;
    }

    let started = rt.now();
    let (long, short) = (delay(rt.clone(), ms(10), code), rt.sleep(ms(3)));
    let both = rt.spawn_named("both", async move { join(long, short).await });
    both.await.unwrap();
    assert!(rt.now() - started >= ms(10));
}
