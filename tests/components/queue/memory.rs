//! The memory of queues and wait queues after a peak. An oscillating load allocates nothing.

use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};

use allocation_counter::measure;
use mtaio::event::Topics;
use mtaio::queue::{Latch, LifoQueue, Overflow, PriorityQueue, Queue};

/// The peak of 10,000 items takes 2.56 MB.
type Item = [u8; 256];

const ITEM: Item = [7; 256];
const PEAK: usize = 10_000;

/// The maximum number of bytes that may remain: about one page of memory.
const REMAINS: i64 = 5_000;

/// Polls with a no-op waker.
fn poll<F: Future + ?Sized>(future: Pin<&mut F>) -> Poll<F::Output> {
    future.poll(&mut Context::from_waker(Waker::noop()))
}

/// Checks how many bytes more there are after `work` than before.
#[track_caller]
fn assert_remains(what: &str, most: i64, work: impl FnOnce()) {
    let measured = measure(work);
    assert!(measured.bytes_current <= most, "{what}: {measured:?}");
}

#[test]
fn a_queue_frees_the_memory_of_its_items() {
    let (fifo, lifo, priority) =
        (Queue::unbounded(), LifoQueue::unbounded(), PriorityQueue::unbounded());
    assert_remains("a queue", REMAINS, || {
        (0..PEAK).for_each(|_| assert!(fifo.try_put(ITEM).is_ok()));
        (0..PEAK).for_each(|_| assert!(fifo.try_get().is_ok()));
    });
    assert_remains("a lifo queue", REMAINS, || {
        (0..PEAK).for_each(|_| assert!(lifo.try_put(ITEM).is_ok()));
        (0..PEAK).for_each(|_| assert!(lifo.try_get().is_ok()));
    });
    assert_remains("a priority queue", REMAINS, || {
        (0..PEAK).for_each(|rank| assert!(priority.try_put(rank % 9, ITEM).is_ok()));
        (0..PEAK).for_each(|_| assert!(priority.try_get().is_ok()));
    });
    let bounded = Queue::bounded(PEAK).unwrap();
    assert_remains("a bounded queue", REMAINS, || {
        (0..PEAK).for_each(|_| assert!(bounded.try_put(ITEM).is_ok()));
        assert_eq!(bounded.try_get_batch(usize::MAX).len(), PEAK);
    });
    let few = Queue::unbounded();
    assert_remains("a queue with ten items left", 3 * REMAINS, || {
        (0..PEAK).for_each(|_| assert!(few.try_put(ITEM).is_ok()));
        (10..PEAK).for_each(|_| assert!(few.try_get().is_ok()));
    });
}

#[test]
fn a_subscriber_frees_the_memory_of_its_messages() {
    for overflow in [Overflow::Block(PEAK), Overflow::DropOldest(PEAK), Overflow::DropNewest(PEAK)]
    {
        let topics = Topics::new();
        let mut reader = topics.subscribe("news", overflow).unwrap();
        let mut topic = topics.topic("news");
        // The mailbox, and the burst that the reader has taken.
        assert_remains("a subscriber", 2 * REMAINS, || {
            (0..PEAK).for_each(|_| assert!(topic.try_publish(ITEM).is_ok()));
            (0..PEAK).for_each(|_| assert!(poll(pin!(reader.recv())).is_ready()));
        });
    }
}

#[test]
fn a_waiter_list_frees_its_memory() {
    fn wait<F: Future + Unpin>(begin: impl Fn() -> F) -> Vec<F> {
        let mut all: Vec<_> = (0..PEAK).map(|_| begin()).collect();
        all.iter_mut().for_each(|future| assert!(poll(Pin::new(future)).is_pending()));
        all
    }
    let queue = Queue::bounded(PEAK).unwrap();
    assert_remains("getters that were served", 2 * REMAINS, || {
        let mut gets = wait(|| queue.get());
        (0..PEAK).for_each(|item| assert!(queue.try_put(item).is_ok()));
        gets.iter_mut().for_each(|get| assert!(poll(Pin::new(get)).is_ready()));
    });
    assert_remains("getters that left", REMAINS, || drop(wait(|| queue.get())));
    assert_remains("joiners", REMAINS, || {
        let joins = wait(|| queue.join());
        while queue.task_done().is_ok() {}
        drop(joins);
    });
    let mut stays = queue.get();
    assert!(poll(Pin::new(&mut stays)).is_pending());
    // 48 bytes remain for every 64 places.
    assert_remains("getters, but for one", 11_000, || drop(wait(|| queue.get())));

    let latch = Latch::new(1);
    assert!(!latch.is_open()); // On macOS, a mutex allocates when it is first locked.
    assert_remains("those who waited at a latch", 0, || {
        let waits = wait(|| latch.wait());
        latch.count_down();
        drop(waits);
    });
}

#[test]
fn a_fluctuating_load_allocates_nothing() {
    let (fifo, lifo, priority) =
        (Queue::unbounded(), LifoQueue::unbounded(), PriorityQueue::unbounded());
    let swing = |by: usize| {
        for _ in 0..by {
            assert!(fifo.try_get().is_ok() && lifo.try_get().is_ok() && priority.try_get().is_ok());
        }
        for rank in 0..by {
            assert!(fifo.try_put(ITEM).is_ok() && lifo.try_put(ITEM).is_ok());
            assert!(priority.try_put(rank, ITEM).is_ok());
        }
    };
    for _ in 0..1_000 {
        assert!(fifo.try_put(ITEM).is_ok() && lifo.try_put(ITEM).is_ok());
        assert!(priority.try_put(0, ITEM).is_ok());
    }
    for by in [1, 100, 500] {
        swing(by);
        let swings = measure(|| (0..20).for_each(|_| swing(by)));
        assert_eq!(swings.count_total, 0, "a swing of {by} in 1,000 should not allocate");
    }
    // A queue that runs empty each time allocates a few times, but not for each item.
    let swings = measure(|| (0..20).for_each(|_| swing(1_000)));
    assert!(swings.count_total <= 20 * 3 * 14, "{swings:?}");
}
