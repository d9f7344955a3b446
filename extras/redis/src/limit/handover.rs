//! Lets the next waiter finish the call for tokens of a waiter that was passed over.
//!
//! If the call stayed in the idle future, so would its tokens, and many such futures could later
//! spend theirs at the same time.

use std::future::poll_fn;
use std::task::{Context, Poll};

use futures_util::FutureExt;
use mtaio::time::{Elapsed, until_deadline};

use super::bucket::{Bucket, Fetch, Granted};
use super::queue::Ticket;

/// Keeps the first waiter's call in the bucket. On drop, a background task finishes that call.
pub(super) struct Handover<'a> {
    pub(super) bucket: &'a Bucket,
    pub(super) ticket: Ticket,
}

impl Handover<'_> {
    /// Takes the call that an earlier waiter has left.
    pub(super) fn inherit(&self) -> Option<Fetch> {
        self.bucket.in_flight.lock().take().map(|(_, call)| call)
    }

    /// Awaits `call` until the inherited deadline. No other call may be left in the bucket.
    pub(super) async fn run(&self, call: Fetch) -> Result<Option<Granted>, Elapsed> {
        *self.bucket.in_flight.lock() = Some((self.ticket, call));
        until_deadline(self.bucket.server.runtime(), poll_fn(|cx| self.poll_call(cx))).await
    }

    fn poll_call(&self, cx: &mut Context<'_>) -> Poll<Option<Granted>> {
        // The client is user code, so poll it outside the lock.
        let Some(mut call) = self.take_own() else { return Poll::Ready(None) };
        let polled = call.poll_unpin(cx);
        if polled.is_pending() {
            *self.bucket.in_flight.lock() = Some((self.ticket, call));
        }
        polled
    }

    fn take_own(&self) -> Option<Fetch> {
        self.bucket
            .in_flight
            .lock()
            .take_if(|(owner, _)| *owner == self.ticket)
            .map(|(_, call)| call)
    }
}

impl Drop for Handover<'_> {
    fn drop(&mut self) {
        drop(self.take_own());
    }
}
