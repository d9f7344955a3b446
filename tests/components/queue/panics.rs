//! Panics in user code affect only the caller.

use std::cell::Cell;
use std::cmp::Ordering;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::task::{Context, Poll};

use mtaio::queue::{Latch, PriorityQueue, Queue};
use mtaio_test::{Wakes, panicking_waker, poll_with};

fn poll_to_panic<F: Future + Unpin>(future: &mut F) -> Poll<F::Output> {
    let waker = panicking_waker();
    Pin::new(future).poll(&mut Context::from_waker(&waker))
}

fn panic_of(f: impl FnOnce()) -> String {
    let panic = catch_unwind(AssertUnwindSafe(f)).expect_err("expected a panic");
    panic.downcast_ref::<&str>().map(ToString::to_string).expect("expected a panic message")
}

#[test]
fn a_panicking_waker_strands_no_other_waiter() {
    let queue = Queue::<u8>::unbounded();
    let wakes = Wakes::new();
    let (mut bad, mut good, mut worse) = (queue.get(), queue.get(), queue.get());
    assert!(poll_to_panic(&mut bad).is_pending());
    assert!(poll_with(Pin::new(&mut good), &wakes).is_pending());
    assert!(poll_to_panic(&mut worse).is_pending());
    assert_eq!(panic_of(|| queue.close()), "a waker, on purpose");
    assert_eq!(wakes.count(), 1);

    let queue = Queue::unbounded();
    queue.try_put(1).unwrap();
    queue.try_get().unwrap();
    let (mut bad, mut good) = (queue.join(), queue.join());
    assert!(poll_to_panic(&mut bad).is_pending());
    assert!(poll_with(Pin::new(&mut good), &wakes).is_pending());
    panic_of(|| queue.task_done().unwrap());
    assert_eq!(wakes.count(), 2, "the joiner should be woken");

    let queue = Queue::bounded(2).unwrap();
    assert_eq!((queue.try_put(1), queue.try_put(2)), (Ok(None), Ok(None)));
    let (mut bad, mut good) = (queue.put(3), queue.put(4));
    assert!(poll_to_panic(&mut bad).is_pending());
    assert!(poll_with(Pin::new(&mut good), &wakes).is_pending());
    panic_of(|| drop(queue.try_get_batch(2)));
    assert_eq!(wakes.count(), 3, "the putter should be woken");

    let latch = Latch::new(1);
    let (mut bad, mut good) = (latch.wait(), latch.wait());
    assert!(poll_to_panic(&mut bad).is_pending());
    assert!(poll_with(Pin::new(&mut good), &wakes).is_pending());
    panic_of(|| latch.count_down());
    assert_eq!(wakes.count(), 4, "the latch's waiter should be woken");
}

thread_local! {
    /// The number of comparisons until one panics.
    static COMPARES: Cell<u32> = const { Cell::new(u32::MAX) };
}

/// Panics when it is compared, if the test wants that.
#[derive(Debug)]
struct Fickle(u8);

impl Ord for Fickle {
    fn cmp(&self, other: &Self) -> Ordering {
        let left = COMPARES.get();
        assert!(left > 0, "on purpose");
        COMPARES.set(left - 1);
        self.0.cmp(&other.0)
    }
}

impl PartialOrd for Fickle {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Fickle {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Fickle {}

#[test]
fn a_panicking_comparison_loses_no_item_and_no_turn() {
    let queue = PriorityQueue::unbounded();
    let wakes = Wakes::new();
    let (mut bad, mut good) = (queue.get(), queue.get());
    assert!(poll_with(Pin::new(&mut bad), &wakes).is_pending());
    assert!(poll_with(Pin::new(&mut good), &wakes).is_pending());
    for number in 0..5 {
        queue.try_put(Fickle(number), number).unwrap();
    }
    assert_eq!(wakes.count(), 2);

    COMPARES.set(0);
    for _ in 0..2 {
        panic_of_poll(&mut bad);
    }
    panic_of_put(&queue);
    COMPARES.set(u32::MAX);
    assert_eq!(queue.len(), 6, "an item whose `put` panicked should be queued");
    assert_eq!(queue.try_get_batch(10).len(), 4, "two items should still be reserved");
    let (mut third, third_woken) = (queue.get(), Wakes::new());
    assert!(poll_with(Pin::new(&mut third), &third_woken).is_pending());
    // The getter that panicked still has its turn, and releases it.
    drop(bad);
    assert_eq!(third_woken.count(), 1);
    assert!(poll_with(Pin::new(&mut third), &third_woken).is_ready());
    assert!(poll_with(Pin::new(&mut good), &wakes).is_ready());
}

#[test]
fn a_panicking_comparison_in_a_batch_strands_no_put() {
    let queue = PriorityQueue::bounded(8).unwrap();
    (0..8).for_each(|number| queue.try_put(Fickle(number), number).unwrap());
    let wakes = Wakes::new();
    let mut puts = [8, 9, 10, 11].map(|number| queue.put(Fickle(number), number));
    assert!(puts.iter_mut().all(|put| poll_with(Pin::new(put), &wakes).is_pending()));

    // Enough for some of the items.
    COMPARES.set(9);
    assert!(catch_unwind(AssertUnwindSafe(|| queue.try_get_batch(8))).is_err());
    COMPARES.set(u32::MAX);
    while queue.try_get().is_ok() {}
    assert_eq!(wakes.count(), 4);
}

fn panic_of_poll<F: Future + Unpin>(future: &mut F) {
    let poll = || poll_with(Pin::new(future), &Wakes::new()).is_ready();
    assert!(catch_unwind(AssertUnwindSafe(poll)).is_err());
}

fn panic_of_put(queue: &PriorityQueue<Fickle, u8>) {
    let put = || queue.try_put(Fickle(9), 9).is_ok();
    assert!(catch_unwind(AssertUnwindSafe(put)).is_err());
}

/// Otherwise it would take room from other puts without an item to put.
#[test]
fn a_put_polled_after_completion_takes_no_slot() {
    let queue = Queue::bounded(1).unwrap();
    let mut put = queue.put(1);
    assert!(poll_with(Pin::new(&mut put), &Wakes::new()).is_ready());
    let again = panic_of(|| assert!(poll_with(Pin::new(&mut put), &Wakes::new()).is_ready()));
    assert_eq!(again, "a put was polled after it was done");
    assert_eq!(queue.stats().waiting_puts, 0);
}
