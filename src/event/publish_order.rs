use std::collections::BTreeMap;
use std::future::poll_fn;
use std::mem;
use std::sync::Mutex;
use std::task::{Poll, Waker};

use super::event::Name;
use crate::sync::{Numbered, lock, update};

/// A FIFO queue of publishers for each topic, so that a blocked topic doesn't delay the others.
///
/// Unlike with an async mutex, joining the queue is separate from waiting, so it can be done under
/// another lock.
#[derive(Default)]
pub(super) struct PublishOrder {
    /// A topic is listed only while it has publishers.
    queues: Mutex<BTreeMap<Name, Numbered<Option<Waker>>>>,
}

impl PublishOrder {
    pub(super) fn join(&self, topic: Name) -> Place<'_> {
        let number = lock(&self.queues).entry(topic.clone()).or_default().insert(None);
        Place { order: self, topic, number }
    }
}

/// A publisher's place in its topic's queue. Dropping it lets the next publisher proceed.
pub(super) struct Place<'a> {
    order: &'a PublishOrder,
    topic: Name,
    number: u64,
}

impl Place<'_> {
    pub(super) async fn wait_until_first(&self) {
        poll_fn(|cx| {
            // Wakers are user code, so they are cloned and dropped outside the lock.
            let mut waker = Some(cx.waker().clone());
            let mut queues = lock(&self.order.queues);
            match queues.get_mut(&self.topic) {
                Some(queue) if queue.first().is_some_and(|(first, _)| first != self.number) => {
                    mem::swap(&mut queue[self.number], &mut waker);
                    Poll::Pending
                }
                _ => Poll::Ready(()),
            }
        })
        .await;
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let _waker = update(&self.order.queues, |queues, wakes| {
            let queue = queues.get_mut(&self.topic)?;
            let own = queue.remove(self.number);

            let first = queue.iter_mut().next().map(|(_, waker)| waker.take());
            match first {
                Some(Some(waker)) => wakes.push(waker),
                Some(None) => {}
                None => drop(queues.remove(&self.topic)),
            }
            own
        });
    }
}
