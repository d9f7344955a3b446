//! One item on its way into a batch writer.

use std::task::{Poll, Waker};

use mtaio_runtime::Runtime;

use super::room::Load;
use super::shared::Shared;
use crate::queue::PutError;
use crate::sync::{Wakes, lock};

/// Counts its item as rejected when it is dropped, unless the writer has accepted the item.
pub(super) struct Put<'a, T> {
    shared: &'a Shared<T>,
    item: Option<T>,
    weight: usize,
    /// The position among the waiting puts, once it has had to wait.
    place: Option<u64>,
    is_counted: bool,
}

impl<'a, T> Put<'a, T> {
    #[inline]
    pub(super) fn new(shared: &'a Shared<T>, item: T) -> Self {
        // Built first, so that the item is counted even if `weigh` panics.
        let mut put = Self { shared, item: None, weight: 0, place: None, is_counted: false };
        put.weight = shared.weigh(&item);
        put.item = Some(item);
        put
    }

    /// Adds the item if there is room.
    #[inline]
    pub(super) fn now(mut self) -> Result<(), PutError<T>> {
        match self.poll(None) {
            Poll::Ready(result) => result,
            Poll::Pending => Err(PutError::Full(self.take_item())),
        }
    }

    /// Adds the item if there is room. Otherwise, it queues for room if there is a `waker`.
    #[inline]
    pub(super) fn poll(&mut self, waker: Option<&Waker>) -> Poll<Result<(), PutError<T>>> {
        // Most puts need neither of these, and both run user code. So a put that finds that it
        // needs one releases the lock, fetches it, and starts over.
        let mut now = None;
        let mut cloned = None;

        loop {
            let mut state = lock(&self.shared.state);
            if state.is_closed() {
                drop(state);
                self.reject();
                return Poll::Ready(Err(PutError::Closed(self.take_item())));
            }

            if state.room.admits(self.place) {
                let pushed = state.push(self.take_item(), self.weight, self.place, now);
                if pushed.is_ok() && waker.is_none() {
                    state.note_try_put();
                }
                drop(state);
                match pushed {
                    Ok(wakes_task) => {
                        self.accept(wakes_task);
                        return Poll::Ready(Ok(()));
                    }
                    Err(item) => self.item = Some(item),
                }
                now = Some(self.shared.rt.now());
            } else if let Some(waker) = cloned.take() {
                let _replaced = state.room.wait(&mut self.place, Load::of_item(self.weight), waker);
                drop(state);
                return Poll::Pending;
            } else if let Some(waker) = waker {
                drop(state);
                cloned = Some(waker.clone());
            } else {
                state.note_overflow();
                return Poll::Pending;
            }
        }
    }

    #[inline]
    fn take_item(&mut self) -> T {
        let Some(item) = self.item.take() else { panic!("polled after completion") };
        item
    }

    #[inline]
    fn accept(&mut self, wakes_task: bool) {
        self.is_counted = true;
        if wakes_task {
            self.shared.rescheduled.notify();
        }
    }

    #[cold]
    fn reject(&mut self) {
        self.is_counted = true;
        let place = self.place.take();
        let mut wakes = Wakes::default();

        let mut state = lock(&self.shared.state);
        let _waker = place.and_then(|place| state.leave(place, self.weight, &mut wakes));
        let has_losses_to_log = state.reject();
        drop(state);

        if has_losses_to_log {
            self.shared.alerted.notify();
        }
        if place.is_some() {
            self.shared.rescheduled.notify(); // A write may have got the room.
        }
        wakes.wake();
    }
}

impl<T> Drop for Put<'_, T> {
    #[inline]
    fn drop(&mut self) {
        if !self.is_counted {
            self.reject();
        }
    }
}
