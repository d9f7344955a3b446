//! `join` and `task_done`.

use std::pin::Pin;

use mtaio::queue::{Queue, TaskDoneError};
use mtaio_test::{Wakes, block_on, poll_with};

#[test]
fn task_done_cannot_exceed_the_number_of_items() {
    let queue = Queue::unbounded();
    assert_eq!(queue.task_done(), Err(TaskDoneError));
    queue.try_put(1).unwrap();
    assert_eq!(queue.task_done(), Err(TaskDoneError), "`task_done` should fail before a `get`");
    queue.try_get().unwrap();
    assert_eq!(queue.task_done(), Ok(()));
    assert_eq!(queue.task_done(), Err(TaskDoneError));
    assert_eq!(queue.stats().in_work, 0);
    let text = "`task_done` was called for more items than have been taken";
    assert_eq!(TaskDoneError.to_string(), text);
}

#[test]
fn a_queue_that_was_never_used_is_done() {
    block_on(Queue::<u8>::unbounded().join());
}

#[test]
fn all_joiners_are_woken_once_after_the_last_item() {
    let queue = Queue::unbounded();
    for item in 0..3 {
        queue.try_put(item).unwrap();
    }
    let wakes = Wakes::new();
    let (mut first, mut second) = (queue.join(), queue.join());
    assert!(poll_with(Pin::new(&mut first), &wakes).is_pending());
    assert!(poll_with(Pin::new(&mut second), &wakes).is_pending());
    for _ in 0..2 {
        queue.try_get().unwrap();
        queue.task_done().unwrap();
    }
    queue.try_get().unwrap();
    assert_eq!(wakes.count(), 0, "an unfinished item should block `join`");
    queue.task_done().unwrap();
    assert_eq!(wakes.count(), 2);
    assert!(poll_with(Pin::new(&mut first), &wakes).is_ready());
    assert!(poll_with(Pin::new(&mut second), &wakes).is_ready());
}

/// Otherwise a steady flow of items would starve a joiner.
#[test]
fn a_join_completes_if_the_queue_is_briefly_idle() {
    let queue = Queue::unbounded();
    queue.try_put(1).unwrap();
    queue.try_get().unwrap();
    let wakes = Wakes::new();
    let mut join = queue.join();
    assert!(poll_with(Pin::new(&mut join), &wakes).is_pending());
    queue.task_done().unwrap();
    queue.try_put(2).unwrap();
    assert!(poll_with(Pin::new(&mut join), &wakes).is_ready());
    assert!(
        poll_with(Pin::new(&mut queue.join()), &wakes).is_pending(),
        "a new `join` should wait for the new item"
    );
}

#[test]
fn closing_a_queue_does_not_finish_its_work() {
    let queue = Queue::unbounded();
    queue.try_put(1).unwrap();
    let wakes = Wakes::new();
    let mut join = queue.join();
    assert!(poll_with(Pin::new(&mut join), &wakes).is_pending());
    queue.close();
    assert!(poll_with(Pin::new(&mut join), &wakes).is_pending());
    queue.try_get().unwrap();
    assert!(poll_with(Pin::new(&mut join), &wakes).is_pending());
    queue.task_done().unwrap();
    assert_eq!(wakes.count(), 1);
    assert!(poll_with(Pin::new(&mut join), &wakes).is_ready());
}

#[test]
fn each_item_of_a_batch_needs_task_done() {
    let queue = Queue::unbounded();
    for item in 0..4 {
        queue.try_put(item).unwrap();
    }
    assert_eq!(block_on(queue.get_batch(3)).map(|batch| batch.len()), Ok(3));
    assert_eq!(queue.try_get_batch(3), [3]);
    assert_eq!(queue.stats().in_work, 4);
    let done = (0..5).filter(|_| queue.task_done().is_ok()).count();
    assert_eq!(done, 4);
}
