//! Publishers that wait for full subscribers, poll by poll. One subscriber gets every topic, the others get
//! `all`.

use std::pin::pin;
use std::task::Poll;

use mtaio::event::{Subscriber, Topics};
use mtaio::queue::Overflow;
use mtaio_test::{Wakes, poll_with};

fn subscribed<const N: usize>(room: [usize; N]) -> (Topics<u32>, [Subscriber<u32>; N]) {
    let topics = Topics::new();
    let mut patterns = std::iter::once("#").chain(std::iter::repeat("all"));
    let subscribers = room.map(|room| {
        let pattern = patterns.next().expect("expected an item");
        topics.subscribe(pattern, Overflow::Block(room)).expect("valid settings")
    });
    (topics, subscribers)
}

/// Reads what is available, without waiting.
fn read(subscriber: &mut Subscriber<u32>) -> Vec<u32> {
    let waiting = subscriber.stats().waiting;
    let next = || match poll_with(pin!(subscriber.recv()), &Wakes::new()) {
        Poll::Ready(Some(message)) => message.into_value(),
        _ => panic!("expected {waiting} messages"),
    };
    std::iter::repeat_with(next).take(waiting).collect()
}

#[test]
fn publishers_wait_for_the_slowest_in_order() {
    let (topics, mut readers) = subscribed([1, 2]);
    let wakes = Wakes::new();
    let [mut one, mut two, mut three] =
        [1, 2, 3].map(|number| Box::pin(topics.publish("all", number)));
    assert!(poll_with(one.as_mut(), &wakes).is_ready());
    assert!(poll_with(two.as_mut(), &wakes).is_pending());
    assert!(poll_with(three.as_mut(), &wakes).is_pending());
    assert_eq!(read(&mut readers[1]), [1]);
    assert_eq!(wakes.count(), 0, "the other subscriber should still block the publisher");
    assert_eq!(read(&mut readers[0]), [1]);
    assert_eq!(wakes.count(), 1);
    assert!(
        topics.try_publish("all", 9).is_err(),
        "the capacity should be reserved for the waiter"
    );
    assert!(poll_with(three.as_mut(), &wakes).is_pending());
    assert!(poll_with(two.as_mut(), &wakes).is_ready());
    assert_eq!(read(&mut readers[0]), [2]);
    drop(three);
    assert!(topics.try_publish("all", 4).is_ok(), "a cancelled publisher should release its slot");
    assert_eq!((read(&mut readers[0]), read(&mut readers[1])), (vec![4], vec![2, 4]));
}

#[test]
fn clones_and_destructors_may_call_back() {
    struct Nosy(Topics<Self>);

    impl Clone for Nosy {
        fn clone(&self) -> Self {
            assert!(self.0.stats().subscribers > 0);
            Self(self.0.clone())
        }
    }

    impl Drop for Nosy {
        fn drop(&mut self) {
            let _ = self.0.stats();
        }
    }

    let topics = Topics::new();
    let overflow = [Overflow::DropOldest(1), Overflow::DropNewest(1), Overflow::Block(9)];
    let mut readers = overflow.map(|it| topics.subscribe("#", it).unwrap());
    for _ in 0..4 {
        assert!(topics.try_publish("t", Nosy(topics.clone())).is_ok());
    }
    assert!(poll_with(pin!(readers[0].recv()), &Wakes::new()).is_ready());
    drop(readers);
    assert_eq!(topics.stats().subscribers, 0);
}

#[test]
fn a_publisher_that_waits_for_another_subscriber_yields_its_turn() {
    let (topics, mut readers) = subscribed([1, 1]);
    let wakes = Wakes::new();
    assert!(topics.try_publish("all", 0).is_ok());
    let mut both = Box::pin(topics.publish("all", 1));
    let mut first = Box::pin(topics.publish("one", 2));
    assert!(poll_with(both.as_mut(), &wakes).is_pending());
    assert!(poll_with(first.as_mut(), &wakes).is_pending());
    assert_eq!(read(&mut readers[0]), [0]);
    // Its turn at the first; the second is full.
    assert!(poll_with(both.as_mut(), &wakes).is_pending());
    assert!(poll_with(first.as_mut(), &wakes).is_ready());
    assert_eq!((read(&mut readers[0]), read(&mut readers[1])), (vec![2], vec![0]));
    assert!(poll_with(both.as_mut(), &wakes).is_ready());
    assert_eq!((read(&mut readers[0]), read(&mut readers[1])), (vec![1], vec![1]));
}

#[test]
fn the_order_in_which_subscribers_make_room_does_not_matter() {
    for order in [[0, 1, 2, 3], [3, 2, 1, 0], [2, 0, 3, 1]] {
        let (topics, mut readers) = subscribed([1; 4]);
        let wakes = Wakes::new();
        assert!(topics.try_publish("all", 0).is_ok());
        let mut publish = Box::pin(topics.publish("all", 1));
        for reader in order {
            assert!(poll_with(publish.as_mut(), &wakes).is_pending());
            assert_eq!(read(&mut readers[reader]), [0]);
        }
        assert!(poll_with(publish.as_mut(), &wakes).is_ready());
        assert!(readers.iter_mut().all(|reader| read(reader) == [1]));
    }
}

#[test]
fn a_subscriber_that_had_room_may_be_full_again() {
    let (topics, mut readers) = subscribed([1, 1]);
    let wakes = Wakes::new();
    assert!(topics.try_publish("all", 0).is_ok());
    let mut publish = Box::pin(topics.publish("all", 1));
    assert!(poll_with(publish.as_mut(), &wakes).is_pending());
    assert_eq!(read(&mut readers[0]), [0]);
    assert!(poll_with(publish.as_mut(), &wakes).is_pending());
    assert!(topics.try_publish("one", 9).is_ok());
    assert_eq!(read(&mut readers[1]), [0]);
    assert!(poll_with(publish.as_mut(), &wakes).is_pending());
    assert_eq!(read(&mut readers[0]), [9]);
    assert!(poll_with(publish.as_mut(), &wakes).is_ready());
}
