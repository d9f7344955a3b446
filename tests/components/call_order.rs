//! FIFO order holds once a call is queued. Items stay in order with `by_key`, or if each call is
//! awaited.

#![allow(clippy::unwrap_used, reason = "a test may fail")]

use std::sync::{Arc, Mutex};

use futures::future::join_all;
use futures::{TryStreamExt as _, stream};
use mtaio::event::Topics;
use mtaio::limit::{ConcurrencyLimiter, Rate, RateLimiter};
use mtaio::queue::{Overflow, Queue};
use mtaio::{EventEmitter, Runtime, RuntimeExt, StreamExt as _};
use mtaio_runtime::Coop;
use mtaio_test::{Host, Sim, on_every_runtime, poll_once};

on_every_runtime!(seeds = 2; by_key_keeps_each_keys_order, awaiting_each_call_keeps_the_order);

/// Enough calls for a task to yield more than once.
const CALLS: u32 = 300;
const ACCOUNTS: u32 = 60;

/// The order in which calls get the only permit, if they are first polled in order.
fn order_of_permits(shares_one_poll: bool) -> Vec<u32> {
    Sim::run(|rt| async move {
        let limiter = ConcurrencyLimiter::new(&rt, 1).unwrap();
        let order = Mutex::new(Vec::new());
        let call = async |number| {
            let _permit = limiter.acquire().await.unwrap();
            order.lock().unwrap().push(number);
        };

        let held = limiter.try_acquire().unwrap();
        let mut calls: Vec<_> = (0..CALLS).map(|number| Box::pin(call(number))).collect();
        for call in &mut calls {
            if !shares_one_poll {
                Coop::begin_task();
            }
            assert!(poll_once(call).await.is_pending());
        }

        drop(held);
        join_all(calls).await;
        order.into_inner().unwrap()
    })
}

#[test]
fn calls_that_are_queued_keep_their_order() {
    assert_eq!(order_of_permits(false), Vec::from_iter(0..CALLS));
}

/// The guide warns of this. If it fails, the warning is out of date.
#[test]
fn a_call_that_yields_before_it_queues_is_overtaken() {
    let order = order_of_permits(true);
    assert_eq!(order[126..130], [126, 127, 129, 130]);
    assert_eq!(order.len(), CALLS as usize);
}

/// Passes an item through each kind of call that can yield before it queues.
struct Path {
    rate: RateLimiter,
    permits: ConcurrencyLimiter,
    queue: Queue<u32>,
    topics: Topics<u32>,
    emitter: EventEmitter,
}

impl Path {
    async fn send(&self, item: u32) {
        self.rate.acquire().await.unwrap();
        self.queue.put(item).await.unwrap();
        self.topics.publish("item", item).await.unwrap();
        let _permit = self.permits.acquire().await.unwrap();
        assert!(self.emitter.emit_named("item", item).await.is_ok());
    }
}

/// The order in which the queue, a subscriber and a listener get the items that `send` sends.
async fn arrivals<R: Runtime>(rt: &R, send: impl AsyncFnOnce(Arc<Path>)) -> [Vec<u32>; 3] {
    let room = Overflow::Error(CALLS as usize);
    let path = Arc::new(Path {
        rate: RateLimiter::new(rt, Rate::per_second(CALLS).unwrap(), CALLS).unwrap(),
        permits: ConcurrencyLimiter::new(rt, 1).unwrap(),
        queue: Queue::new(room).unwrap(),
        topics: Topics::new(),
        emitter: EventEmitter::new(),
    });
    let mut subscriber = path.topics.subscribe("item", room).unwrap();
    let handled = Arc::new(Queue::unbounded());
    let sink = Arc::clone(&handled);
    let rt = rt.clone();
    path.emitter.named("item").on(async move |item: &u32| {
        rt.yield_now().await;
        sink.try_put(*item).map(drop)
    });

    send(Arc::clone(&path)).await;

    let mut published = Vec::new();
    for _ in 0..CALLS {
        published.push(subscriber.recv().await.unwrap().into_value());
    }
    [path.queue.try_get_batch(usize::MAX), published, handled.try_get_batch(usize::MAX)]
}

async fn by_key_keeps_each_keys_order<R: Runtime>(rt: R) {
    // An account's items are neighbors, and so most likely to swap.
    let account = |item: &u32| item / (CALLS / ACCOUNTS);
    let arrivals = arrivals(&rt, async |path| {
        let send = async move |item: u32| path.send(item).await;
        let calls = stream::iter(0..CALLS).map_async(CALLS as usize, send).unwrap();
        calls.by_key(account).try_collect::<Vec<()>>().await.unwrap();
    });
    for mut items in arrivals.await {
        // The sort is stable, so it keeps each account's order.
        items.sort_by_key(account);
        assert_eq!(items, Vec::from_iter(0..CALLS));
    }
}

async fn awaiting_each_call_keeps_the_order<R: Runtime>(rt: R) {
    let arrivals = arrivals(&rt, async |path| {
        for item in 0..CALLS {
            path.send(item).await;
        }
    });
    for items in arrivals.await {
        assert_eq!(items, Vec::from_iter(0..CALLS));
    }
}
