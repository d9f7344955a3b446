//! A queue that has grown to fit its load allocates nothing.

use std::pin::Pin;
use std::task::Poll;

use allocation_counter::measure;
use mtaio::queue::{LifoQueue, PriorityQueue, Queue};
use mtaio_runtime::Coop;
use mtaio_test::{Wakes, poll_with};

/// Counts the allocations of 100 runs of `round`, after a few others. Each run counts as a poll of a
/// task,
/// so that its operations never yield.
fn in_the_steady_state(mut round: impl FnMut()) -> u64 {
    let mut round = || {
        Coop::begin_task();
        round();
    };
    (0..3).for_each(|_| round());
    measure(|| (0..100).for_each(|_| round())).count_total
}

#[test]
fn puts_and_gets_allocate_nothing() {
    let wakes = Wakes::new();
    let fifo = Queue::bounded(8).unwrap();
    let mut batch = Vec::new();
    let rounds = in_the_steady_state(|| {
        for item in 0..8 {
            assert!(poll_with(Pin::new(&mut fifo.put(item)), &wakes).is_ready());
        }
        assert_eq!(poll_with(Pin::new(&mut fifo.get()), &wakes), Poll::Ready(Ok(0)));
        assert!(poll_with(std::pin::pin!(fifo.get_batch_into(&mut batch, 8)), &wakes).is_ready());
        assert_eq!(batch.len(), 7);
        batch.clear();
    });
    assert_eq!(rounds, 0, "allocations of a FIFO queue");

    let (lifo, priority) = (LifoQueue::bounded(8).unwrap(), PriorityQueue::bounded(8).unwrap());
    let rounds = in_the_steady_state(|| {
        for item in 0..8 {
            assert_eq!(lifo.try_put(item), Ok(()));
            assert_eq!(priority.try_put(item % 3, item), Ok(()));
        }
        for _ in 0..8 {
            assert!(lifo.try_get().is_ok() && priority.try_get().is_ok());
        }
    });
    assert_eq!(rounds, 0, "allocations of a LIFO and a priority queue");
}

#[test]
fn allocations_of_waiters() {
    let wakes = Wakes::new();
    let queue = Queue::bounded(1).unwrap();
    let rounds = in_the_steady_state(|| {
        let (mut get, mut gone) = (queue.get(), queue.get());
        assert!(poll_with(Pin::new(&mut gone), &wakes).is_pending());
        assert!(poll_with(Pin::new(&mut get), &wakes).is_pending());
        assert_eq!(queue.try_put(1), Ok(None));
        drop(gone);
        let mut put = queue.put(2);
        assert!(poll_with(Pin::new(&mut put), &wakes).is_pending());
        assert_eq!(poll_with(Pin::new(&mut get), &wakes), Poll::Ready(Ok(1)));
        assert_eq!(poll_with(Pin::new(&mut put), &wakes), Poll::Ready(Ok(None)));
        assert_eq!(queue.try_get(), Ok(2));
    });
    assert_eq!(rounds, 0);
}

/// Shows that the count above can fail.
#[test]
fn a_batch_of_its_own_allocates() {
    let queue = Queue::unbounded();
    let rounds = in_the_steady_state(|| {
        assert_eq!(queue.try_put(1), Ok(None));
        assert_eq!(queue.try_get_batch(1), [1]);
    });
    assert_eq!(rounds, 100);
}
