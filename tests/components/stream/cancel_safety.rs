//! Readers are dropped at any point, and still each item has exactly one fate: not taken, returned,
//! dropped with its call, or reported as panicked.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};

use futures::{Stream, StreamExt as _, stream};
use mtaio::{RuntimeExt, StreamExt};
use mtaio_sim::Sim;
use mtaio_test::{WORKER, done_or_dropped, ms, survives};

use crate::stream::script::below;

/// The fate of an item. Dropping the item records it too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    NotTaken,
    Taken,
    Dropped,
    HandedOut,
    Panicked,
}

#[derive(Clone)]
struct Ledger(Arc<Mutex<Vec<Fate>>>);

/// An item that records its fate.
struct Item {
    number: usize,
    ledger: Ledger,
}

impl Ledger {
    fn new(count: usize) -> Self {
        Self(Arc::new(Mutex::new(vec![Fate::NotTaken; count])))
    }

    fn move_on(&self, number: usize, from: Fate, to: Fate) {
        let mut fates = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is = fates[number];
        assert!(is == from, "item {number} should move from {from:?} to {to:?}, but is {is:?}");
        fates[number] = to;
    }

    fn take(&self, number: usize) -> Item {
        self.move_on(number, Fate::NotTaken, Fate::Taken);
        Item { number, ledger: self.clone() }
    }

    fn fates(&self) -> Vec<Fate> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl Item {
    fn hand_out(self) -> usize {
        self.ledger.move_on(self.number, Fate::Taken, Fate::HandedOut);
        self.number
    }
}

impl Drop for Item {
    fn drop(&mut self) {
        let mut fates = self.ledger.0.lock().unwrap_or_else(PoisonError::into_inner);
        if fates[self.number] == Fate::Taken {
            fates[self.number] = Fate::Dropped;
        }
    }
}

const COUNT: usize = 12;

/// A source with random pauses between items.
fn source(rt: &Sim, ledger: &Ledger) -> impl Stream<Item = Item> + Send + use<> {
    let (rt, ledger) = (rt.clone(), ledger.clone());
    stream::iter(0..COUNT).then(move |number| {
        let (rt, ledger) = (rt.clone(), ledger.clone());
        async move {
            pause(&rt).await;
            ledger.take(number)
        }
    })
}

async fn pause(rt: &Sim) {
    match below(rt, 4) {
        0 => rt.yield_now().await,
        1 => rt.sleep(ms(1 + below(rt, 3))).await,
        _ => {}
    }
}

/// Handles an item, and panics for every fifth.
async fn work(rt: &Sim, item: Item) -> Item {
    pause(rt).await;
    if item.number % 5 == 4 {
        item.ledger.move_on(item.number, Fate::Taken, Fate::Panicked);
        panic!("no {}", item.number);
    }
    item
}

type Shared<T> = Arc<Mutex<Option<Pin<Box<dyn Stream<Item = T> + Send>>>>>;

/// A stream that goes back to its shared place on drop, for the next worker.
struct Borrowed<T>(Option<Pin<Box<dyn Stream<Item = T> + Send>>>, Shared<T>);

impl<T> Borrowed<T> {
    fn new(shared: &Shared<T>) -> Self {
        Self(shared.lock().unwrap_or_else(PoisonError::into_inner).take(), Arc::clone(shared))
    }

    async fn next(&mut self) -> Option<T> {
        let stream = self.0.as_mut().expect("the value should still be present");
        poll_fn(|cx| stream.as_mut().poll_next(cx)).await
    }
}

impl<T> Drop for Borrowed<T> {
    fn drop(&mut self) {
        *self.1.lock().unwrap_or_else(PoisonError::into_inner) = self.0.take();
    }
}

/// All items of a stream that a worker reads, and the next worker if the first is dropped.
async fn handed_on<T: Send + 'static>(
    rt: &Sim,
    stream: impl Stream<Item = T> + Send + 'static,
) -> Vec<T> {
    let stream: Pin<Box<dyn Stream<Item = T> + Send>> = Box::pin(stream);
    let shared: Shared<T> = Arc::new(Mutex::new(Some(stream)));
    let out = Arc::new(Mutex::new(Vec::new()));
    for name in [WORKER, "next worker"] {
        let (shared, out, clock) = (Arc::clone(&shared), Arc::clone(&out), rt.clone());
        let worker = rt.spawn_named(name, async move {
            let mut stream = Borrowed::new(&shared);
            while let Some(item) = stream.next().await {
                out.lock().unwrap_or_else(PoisonError::into_inner).push(item);
                pause(&clock).await;
            }
        });
        done_or_dropped(worker.await);
    }
    std::mem::take(&mut *out.lock().unwrap_or_else(PoisonError::into_inner))
}

/// Checks that every item was returned or has panicked. Returns the former.
fn check(ledger: &Ledger, results: Vec<Option<Item>>) -> Vec<usize> {
    let out: Vec<usize> = results.into_iter().flatten().map(Item::hand_out).collect();
    for (number, fate) in ledger.fates().into_iter().enumerate() {
        let expected = if number % 5 == 4 { Fate::Panicked } else { Fate::HandedOut };
        assert_eq!(fate, expected, "item {number}");
    }
    out
}

#[test]
fn ordered_calls_lose_no_items() {
    survives(|rt| async move {
        let (ledger, clock) = (Ledger::new(COUNT), rt.clone());
        let f = async move |item: Item| work(&clock, item).await;
        let called = source(&rt, &ledger).map_async(3, f).unwrap();
        let results = handed_on(&rt, called.map(Result::ok)).await;
        assert_eq!(results.len(), COUNT);
        let out = check(&ledger, results);
        assert!(out.is_sorted(), "{out:?}");
    });
}

#[test]
fn unordered_calls_lose_no_items() {
    survives(|rt| async move {
        let (ledger, clock) = (Ledger::new(COUNT), rt.clone());
        let f = async move |item: Item| work(&clock, item).await;
        let called = source(&rt, &ledger).map_async(3, f).unwrap().unordered();
        let results = handed_on(&rt, called.map(Result::ok)).await;
        assert_eq!(results.len(), COUNT);
        check(&ledger, results);
    });
}

#[test]
fn keyed_calls_lose_no_items() {
    survives(|rt| async move {
        let (ledger, clock) = (Ledger::new(COUNT), rt.clone());
        let f = async move |item: Item| work(&clock, item).await;
        let called = source(&rt, &ledger).map_async(3, f).unwrap();
        let called = called.by_key(|item| item.number % 2);
        let results = handed_on(&rt, called.map(Result::ok)).await;
        assert_eq!(results.len(), COUNT);
        let out = check(&ledger, results);
        for key in 0..2 {
            assert!(out.iter().filter(|n| *n % 2 == key).is_sorted(), "{out:?}");
        }
    });
}

#[test]
fn a_dropped_for_each_drops_its_items() {
    survives(|rt| async move {
        let ledger = Ledger::new(COUNT);
        let worker = rt.spawn_named(WORKER, {
            let (rt, clock, ledger) = (rt.clone(), rt.clone(), ledger.clone());
            async move {
                let f = async move |item: Item| work(&clock, item).await;
                let called = source(&rt, &ledger).map_async(3, f).unwrap().unordered();
                called
                    .for_each(async move |result| {
                        let item = result.ok();
                        pause(&rt).await;
                        item.map(Item::hand_out);
                    })
                    .await;
            }
        });
        let is_done = done_or_dropped(worker.await).is_some();
        let fates = ledger.fates();
        assert!(!fates.contains(&Fate::Taken), "an item leaked: {fates:?}");
        if is_done {
            check(&ledger, Vec::new());
        }
        // The items that were not taken are the last ones.
        let not_taken = fates.iter().position(|fate| *fate == Fate::NotTaken);
        let rest = &fates[not_taken.unwrap_or(COUNT)..];
        assert!(rest.iter().all(|fate| *fate == Fate::NotTaken), "{fates:?}");
    });
}

#[test]
fn batches_and_windows_lose_no_items() {
    survives(|rt| async move {
        let numbers = || source(&rt, &Ledger::new(COUNT)).map(|item| item.number);
        let all = Vec::from_iter(0..COUNT);
        let timed = || numbers().timed(&rt);
        let batches = handed_on(&rt, numbers().batch(5).unwrap()).await;
        assert_eq!(batches.concat(), all);
        let within = timed().batch_within(4, ms(3)).unwrap();
        let batches = handed_on(&rt, within).await;
        assert_eq!(batches.concat(), all);
        assert!(batches.iter().all(|batch| (1..=4).contains(&batch.len())));
        let by_time = handed_on(&rt, timed().batch_by_time(ms(3)).unwrap()).await;
        assert_eq!(by_time.concat(), all);
        let tumbling = handed_on(&rt, timed().tumbling(ms(4)).unwrap()).await;
        assert_eq!(tumbling.into_iter().flat_map(|w| w.items).collect::<Vec<_>>(), all);
        // Windows overlap, so count each item once.
        let sliding = timed().sliding(ms(6), ms(2)).unwrap();
        let mut seen: Vec<usize> = Vec::new();
        for window in handed_on(&rt, sliding).await {
            let new = window.items.iter().filter(|n| seen.last().is_none_or(|last| *n > last));
            let new: Vec<usize> = new.copied().collect();
            seen.extend(new);
            assert!(window.items.is_sorted(), "{window:?}");
        }
        assert_eq!(seen, all);
    });
}

#[test]
fn groups_lose_no_items() {
    survives(|rt| async move {
        let ledger = Ledger::new(COUNT);
        let groups = source(&rt, &ledger).group_by(|item| item.number % 3, 2).unwrap();
        let readers = Arc::new(Mutex::new(Vec::new()));
        let (clock, started) = (rt.clone(), Arc::clone(&readers));
        let groups = groups.map(move |group| {
            let rt = clock.clone();
            let reader = clock.spawn_named("reader", async move {
                group
                    .then(async |item| {
                        pause(&rt).await;
                        item
                    })
                    .collect::<Vec<_>>()
                    .await
            });
            started.lock().unwrap_or_else(PoisonError::into_inner).push(reader);
        });
        assert!(handed_on(&rt, groups).await.len() <= 3);
        let readers = std::mem::take(&mut *readers.lock().unwrap_or_else(PoisonError::into_inner));
        for reader in readers {
            let items = reader.await.unwrap();
            let out: Vec<usize> = items.into_iter().map(Item::hand_out).collect();
            assert!(out.is_sorted(), "{out:?}");
        }
        assert_eq!(ledger.fates(), [Fate::HandedOut; COUNT]);
    });
}
