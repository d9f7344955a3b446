//! Permits that outlast their call.

use std::future::poll_fn;
use std::mem;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

use super::holds::{Ending, Hold};
use crate::limit::{AcquireError, Limiter, Outcome};
use crate::sync::lock;

/// A `'static` permit from any [`Limiter`]. Dropping it releases the permit without an outcome.
///
/// A permit borrows its limiter, and only a future can own both in safe Rust. That future suspends once it has the
/// permit, and is polled by hand for each [`Command`].
pub(in crate::policy) struct LastingPermit {
    keeper: Keeper,
    mailbox: Arc<Mutex<Mailbox>>,
    /// Whether the limiter has learned the time to the first item.
    is_sampled: bool,
}

type Keeper = Pin<Box<dyn Future<Output = Result<(), AcquireError>> + Send>>;

#[derive(Default)]
struct Mailbox {
    is_admitted: bool,
    command: Option<Command>,
}

enum Command {
    Sample,
    StopTiming,
    Complete(Outcome),
    Refund,
}

impl LastingPermit {
    /// Whether holding a permit of `P` has any effect. A rate limiter's permit is only a receipt.
    pub(in crate::policy) const fn is_needed<P: Limiter>() -> bool {
        mem::needs_drop::<P::Permit<'static>>()
    }

    pub(in crate::policy) async fn acquire<P: Limiter>(
        limiter: P,
        weight: u32,
    ) -> Result<Self, AcquireError> {
        let mailbox = Arc::<Mutex<Mailbox>>::default();
        let mut keeper: Keeper = Box::pin(keep(limiter, weight, Arc::clone(&mailbox)));
        poll_fn(|cx| match keeper.as_mut().poll(cx) {
            Poll::Pending if lock(&mailbox).is_admitted => Poll::Ready(Ok(())),
            polled => polled,
        })
        .await?;
        Ok(Self { keeper, mailbox, is_sampled: false })
    }

    /// Tells an adaptive limiter that the first item has arrived.
    pub(in crate::policy) fn sample(&mut self) {
        self.is_sampled = true;
        self.send(Command::Sample);
    }

    pub(in crate::policy) fn stop_timing(&mut self) {
        self.send(Command::StopTiming);
    }

    pub(in crate::policy) fn complete(mut self, outcome: Outcome) {
        self.send(Command::Complete(outcome));
    }

    pub(in crate::policy) fn refund(mut self) {
        self.send(Command::Refund);
    }

    /// Releases the permit of a stream. Its length says nothing about the load, so a success is not reported.
    pub(in crate::policy) fn finish(self, ending: Ending) {
        // If successes are ignored, timeouts must be too, or an adaptive limit would only ever fall.
        let is_overload = self.is_sampled && ending == Ending::Stalled;
        self.complete(if is_overload { Outcome::Overload } else { Outcome::Ignore });
    }

    fn send(&mut self, command: Command) {
        lock(&self.mailbox).command = Some(command);
        // Only the commands that consume `self` complete the keeper, so it is never polled after that.
        let _ = self.keeper.as_mut().poll(&mut Context::from_waker(Waker::noop()));
    }
}

impl Hold for LastingPermit {
    fn end(self: Box<Self>, ending: Ending) {
        self.finish(ending);
    }
}

async fn keep<P: Limiter>(
    limiter: P,
    weight: u32,
    mailbox: Arc<Mutex<Mailbox>>,
) -> Result<(), AcquireError> {
    let permit = match limiter.try_acquire_many(weight) {
        Ok(permit) => permit,
        Err(_) => limiter.acquire_many(weight).await?,
    };
    lock(&mailbox).is_admitted = true;
    let command = || poll_fn(|_| lock(&mailbox).command.take().map_or(Poll::Pending, Poll::Ready));
    loop {
        match command().await {
            Command::Sample => limiter.report_first_item(&permit),
            Command::StopTiming => limiter.stop_timing(&permit),
            Command::Complete(outcome) => break limiter.complete(permit, outcome),
            Command::Refund => break limiter.refund(permit, weight),
        }
    }
    Ok(())
}
