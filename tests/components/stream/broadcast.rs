//! Fan-out: one stream for many readers.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker};

use futures::{StreamExt as _, stream};
use mtaio::queue::Overflow;
use mtaio::stream::Broadcast;
use mtaio::{Ambient, Runtime, RuntimeExt, StreamExt};
use mtaio_sim::{Explore, Sim};
use mtaio_test::{
    FAULTS, WORKER, Wakes, block_on, first_seeds, grows_with_the_work, ms, on_every_runtime,
    poll_with, survives,
};

use crate::stream::script::below;

async fn each_reader_gets_everything_in_order<R: Runtime>(rt: R) {
    let clock = rt.clone();
    let source = stream::iter(0..200_u32).then(move |n| {
        let rt = clock.clone();
        async move {
            if n % 7 == 0 {
                rt.yield_now().await;
            }
            n
        }
    });
    let readers: Vec<_> = source
        .broadcast(5, Overflow::Block(8))
        .expect("valid settings")
        .into_iter()
        .enumerate()
        .map(|(number, copy)| {
            let clock = rt.clone();
            rt.spawn(async move {
                let read = copy.then(async |n: u32| {
                    if (n as usize).is_multiple_of(number + 2) {
                        clock.yield_now().await;
                    }
                    n
                });
                read.collect::<Vec<_>>().await
            })
        })
        .collect();
    for reader in readers {
        assert_eq!(reader.await.expect("the task should finish"), Vec::from_iter(0..200));
    }
}

/// A copy reads the source for all of them.
async fn the_source_inherits_no_readers_deadline<R: Runtime>(rt: R) {
    let source = stream::iter(0..2).map(|_| Ambient::current().deadline());
    let mut copies = source.broadcast(2, Overflow::Block(2)).expect("valid settings");
    let hurried = Ambient::current().with_deadline(rt.now());
    assert_eq!(hurried.attach(copies[0].next()).await, Some(None));
    assert_eq!(copies[1].next().await, Some(None));
}

on_every_runtime!(
    seeds = 20;
    each_reader_gets_everything_in_order,
    the_source_inherits_no_readers_deadline,
);

#[test]
fn a_stalled_lossy_reader_blocks_no_others_and_counts_missed_items() {
    for (overflow, kept) in [
        (Overflow::DropOldest(4), vec![96, 97, 98, 99]),
        (Overflow::DropNewest(4), vec![0, 1, 2, 3]),
        (Overflow::Latest, vec![99]),
    ] {
        let mut copies = stream::iter(0..100).broadcast(2, overflow).unwrap();
        let (stalled, other) = (copies.remove(1), copies.remove(0));
        // An active reader loses nothing when items are read ahead.
        assert_eq!(block_on(other.collect::<Vec<_>>()), Vec::from_iter(0..100), "{overflow:?}");
        assert_eq!(stalled.stats().missed as usize, 100 - kept.len(), "{overflow:?}");
        assert_eq!(block_on(stalled.collect::<Vec<_>>()), kept, "{overflow:?}");
    }
}

#[test]
fn readers_that_come_and_go_lose_nothing_for_the_others() {
    let faulty = || Explore::new().seeds(first_seeds(200)).faults(FAULTS);
    for explore in [Explore::new().seeds(first_seeds(300)), faulty(), faulty().rescue_before_time()]
    {
        Sim::explore(explore, |rt| async move {
            let (count, room) = (1 + below(&rt, 30) as u32, 1 + below(&rt, 5) as usize);
            let copies = source(&rt, count).broadcast(3, Overflow::Block(room)).unwrap();
            let leaves = below(&rt, 10) as usize;
            let readers: Vec<_> = copies
                .into_iter()
                .enumerate()
                .map(|(number, copy)| {
                    let most = if number == 0 { leaves } else { usize::MAX };
                    rt.spawn(read(rt.clone(), copy, most))
                })
                .collect();
            for (number, reader) in readers.into_iter().enumerate() {
                let read = reader.await.unwrap();
                let expected =
                    if number == 0 { leaves.min(count as usize) } else { count as usize };
                assert_eq!(read, Vec::from_iter(0..expected as u32));
            }
        });
    }
}

#[test]
fn dropping_a_reader_at_any_await_costs_the_others_no_items() {
    survives(|rt| async move {
        let copies = source(&rt, 12).broadcast(3, Overflow::Block(2)).unwrap();
        let names = [WORKER, "second", "third"];
        let tasks: Vec<_> = copies
            .into_iter()
            .zip(names)
            .map(|(copy, name)| rt.spawn_named(name, read(rt.clone(), copy, usize::MAX)))
            .collect();
        for (number, task) in tasks.into_iter().enumerate() {
            let read = task.await;
            if number > 0 {
                assert_eq!(read.unwrap(), Vec::from_iter(0..12));
            }
        }
    });
}

fn source(rt: &Sim, count: u32) -> impl futures::Stream<Item = u32> + Send + use<> {
    let rt = rt.clone();
    stream::iter(0..count).then(move |n| {
        let rt = rt.clone();
        async move {
            match below(&rt, 4) {
                0 => rt.yield_now().await,
                1 => rt.sleep(ms(1)).await,
                _ => {}
            }
            n
        }
    })
}

async fn read<S>(rt: Sim, mut copy: Broadcast<S>, most: usize) -> Vec<u32>
where
    S: futures::Stream<Item = u32>,
{
    let mut read = Vec::new();
    while read.len() < most
        && let Some(n) = copy.next().await
    {
        read.push(n);
        if below(&rt, 3) == 0 {
            rt.yield_now().await;
        }
    }
    read
}

#[test]
fn a_source_that_panics_ends_the_others_after_what_came_before() {
    let source = stream::iter(0..3).inspect(|n| assert!(*n < 2, "on purpose"));
    let mut copies = source.broadcast(2, Overflow::Block(4)).unwrap();
    let (mut other, mut first) = (copies.remove(1), copies.remove(0));
    let panicked = catch_unwind(AssertUnwindSafe(|| block_on(first.next())));
    assert!(panicked.is_err());
    assert_eq!(block_on(other.by_ref().collect::<Vec<_>>()), [0, 1]);
    assert_eq!(block_on(first.collect::<Vec<_>>()), [0, 1]);
}

#[test]
fn the_source_is_read_only_while_there_is_capacity() {
    let read = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&read);
    let source = stream::repeat_with(move || count.fetch_add(1, Ordering::SeqCst));
    let mut copies = source.broadcast(2, Overflow::Block(10)).unwrap();
    assert_eq!(block_on(copies[0].next()), Some(0));
    assert_eq!(read.load(Ordering::SeqCst), 10);
    assert_eq!(copies[1].stats().waiting, 10);
}

/// On real threads, another reader may use up the room between the check for room and the read.
#[test]
fn readers_that_meet_at_the_source_lose_nothing() {
    const ITEMS: u32 = 30_000;
    let copies = stream::iter(0..ITEMS).broadcast(3, Overflow::Block(1)).unwrap();
    let expected: Vec<_> = (0..ITEMS).collect();
    std::thread::scope(|scope| {
        let readers: Vec<_> = copies
            .into_iter()
            .map(|copy| scope.spawn(|| block_on(copy.collect::<Vec<_>>())))
            .collect();
        for reader in readers {
            assert!(reader.join().unwrap() == expected, "items were lost");
        }
    });
}

/// Copies that are read one after the other see the end of the source, although the others are full.
#[test]
fn a_source_that_fits_can_be_read_copy_after_copy() {
    for room in 1..4_u32 {
        for count in 0..=room {
            let (sender, receiver) = futures::channel::mpsc::unbounded();
            let copies = receiver.broadcast(3, Overflow::Block(room as usize)).unwrap();
            (0..count).for_each(|n| sender.unbounded_send(n).unwrap());
            let closing = std::thread::spawn(move || drop(sender));
            for copy in copies {
                assert_eq!(block_on(copy.collect::<Vec<_>>()), Vec::from_iter(0..count));
            }
            closing.join().unwrap();
        }
    }
}

#[test]
fn dropping_a_copy_costs_the_same_however_many_there_are() {
    grows_with_the_work("copies", |count| {
        let source = stream::iter(0..1);
        drop(source.broadcast(count, Overflow::Block(1)).unwrap());
    });
}

#[test]
fn an_item_costs_each_copy_the_same_however_many_there_are() {
    // With a no-op waker no copy yields.
    let mut cx = Context::from_waker(Waker::noop());
    for room in [1, 4] {
        grows_with_the_work("copies that read", |count| {
            let (sender, receiver) = futures::channel::mpsc::unbounded();
            let mut copies = receiver.broadcast(count, Overflow::Block(room)).unwrap();
            for item in 0..3 {
                sender.unbounded_send(item).unwrap();
                // Each copy reads the item and then waits for the next one.
                for copy in &mut copies {
                    while copy.poll_next_unpin(&mut cx).is_ready() {}
                }
            }
            assert!(copies.iter().all(|copy| copy.stats().waiting == 0));
        });
    }
}

/// Even after a wakeup that brought no item.
#[test]
fn every_wake_of_the_source_wakes_a_copy_that_waits() {
    let waker = Cell::new(None);
    let source = stream::poll_fn(|cx| {
        waker.set(Some(cx.waker().clone()));
        Poll::<Option<u8>>::Pending
    });
    let mut copies = source.broadcast(1, Overflow::Block(1)).unwrap();
    let wakes = Wakes::new();
    for woken in 0..3 {
        assert_eq!(wakes.count(), woken);
        assert!(poll_with(pin!(copies[0].next()), &wakes).is_pending());
        waker.take().unwrap().wake();
    }
}

/// An item that was read ahead, to find the end of the source, is not lost.
#[test]
fn a_blocked_item_is_delivered_once_there_is_capacity() {
    let mut copies = stream::iter(0..3).broadcast(2, Overflow::Block(1)).unwrap();
    let (mut slow, mut quick) = (copies.remove(1), copies.remove(0));
    let wakes = Wakes::new();
    assert_eq!(block_on(quick.next()), Some(0));
    assert!(
        poll_with(pin!(quick.next()), &wakes).is_pending(),
        "a full buffer should block the reader"
    );
    assert_eq!((slow.stats().waiting, wakes.count()), (1, 0));
    assert_eq!(block_on(slow.next()), Some(0));
    assert_eq!(wakes.count(), 1);
    assert_eq!(block_on(quick.next()), Some(1));
    drop(slow);
    assert_eq!(block_on(quick.collect::<Vec<_>>()), [2]);
}
