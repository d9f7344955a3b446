//! Passes one item at a time through a stage, and handles any failure.
//!
//! It is written by hand, because a future around each call would cost more than many calls do. The
//! stage's own future is built in place, and the state beside it serves one call after another.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_util::future::BoxFuture;
use mtaio_runtime::Panic;
use pin_project_lite::pin_project;

use super::recover::{Recover, Recovery};
use super::stage::Stage;
use super::worker::Worker;
use crate::contain::{contain, discard};
use crate::pipeline::error::Fault;
use crate::pipeline::flow::context::{Place, RunContext, StageCounts, Tracked};
use crate::pipeline::flow::dispose::{Kept, clear, dispose};
use crate::pipeline::flow::follow::Lease;
use crate::pipeline::flow::ticket::Ticket;
use crate::pipeline::flow::timing::CallTimer;

/// Room for one call of a stage. A sequential stage reuses one, and a concurrent one has one per item.
#[allow(unnameable_types, reason = "internal: it only appears in sealed traits")]
pub trait CallSlot<'a, In, Out> {
    /// Whether the slot holds an item. If so, it can't start another.
    fn is_busy(&self) -> bool;

    /// Creates an item's call. It must be polled before the stage starts another.
    fn start(self: Pin<&mut Self>, item: Tracked<'a, In>, cx: &mut Context<'_>);

    /// Waits until the stage is done with the item. Returns `None` if it produced no output.
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Tracked<'a, Out>>>;
}

pin_project! {
    /// The [`CallSlot`] of a [`Worker`].
    #[project = Fields]
    pub(super) struct WorkerSlot<'a, W, E, F, Fut, Err, Saved> {
        #[pin]
        future: Option<Fut>,
        kept: Kept<Saved>,
        call: Call<'a, Err, E>,
        worker: &'a W,
        // `Stage::process`, whose future has no name.
        process: F,
    }
}

/// The part of a slot that doesn't depend on the stage's items.
struct Call<'a, Err, E> {
    /// The error handling in progress, after the stage's future has failed.
    recovery: Option<BoxFuture<'a, Recovery<Err, E>>>,
    timer: CallTimer<'a>,
    lease: Lease<'a>,
    /// `None` while the slot is free.
    ticket: Option<Ticket<'a>>,
    at: Place,
    context: &'a RunContext<E>,
    counts: &'a StageCounts,
}

impl<'a, S, P, N, E, F, Fut, Err, Saved> WorkerSlot<'a, Worker<S, P, N>, E, F, Fut, Err, Saved> {
    pub(super) fn new(worker: &'a Worker<S, P, N>, context: &'a RunContext<E>, process: F) -> Self {
        let counts = &context.stages[worker.index];
        let timer = counts.times.timer(&context.rt);
        let lease = Lease { lost: None };
        let at = Place { stage: worker.index, position: 0 };
        let call = Call { recovery: None, timer, lease, ticket: None, at, context, counts };
        Self { future: None, kept: Kept(None), call, worker, process }
    }
}

impl<'a, In: 'a, E, S, P, N, F, Fut> CallSlot<'a, In, S::Out>
    for WorkerSlot<'a, Worker<S, P, N>, E, F, Fut, S::Err, P::Saved>
where
    S: Stage<In, Err: Into<E>>,
    P: Recover<In, S::Err, E>,
    F: Fn(&'a S, In) -> Fut,
    Fut: Future<Output = Result<S::Out, S::Err>>,
{
    fn is_busy(&self) -> bool {
        self.call.ticket.is_some()
    }

    #[inline(always)]
    fn start(
        self: Pin<&mut Self>,
        Tracked { value, ticket }: Tracked<'a, In>,
        cx: &mut Context<'_>,
    ) {
        let Fields { mut future, kept, call, worker, process } = self.project();
        let Worker { stage, on_error, .. } = *worker;
        let counts = call.counts;

        call.lease = call.ticket.insert(ticket).lease();
        call.at.position = counts.taken.get();
        if counts.cutoff.excludes(call.at.position) {
            dispose(value);
            return drop(call.end());
        }
        if call.lease.is_lost(cx) {
            dispose(value);
            return call.lose();
        }

        counts.taken.add(1);
        call.timer.start();
        let saved = if P::SAVES { contain(|| kept.0 = on_error.save(&value)) } else { Ok(()) };
        let begun = match saved {
            Ok(()) => contain(|| future.set(Some(process(stage, value)))),
            Err(panic) => {
                dispose(value);
                Err(panic)
            }
        };
        if let Err(panic) = begun {
            call.fail(on_error, kept, Fault::Panic(panic));
        }
    }

    #[inline(always)]
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Tracked<'a, S::Out>>> {
        let Fields { mut future, kept, call, worker, .. } = self.project();
        let worker = *worker;
        if call.ticket.is_none() {
            return Poll::Ready(None);
        }
        if call.context.abort.is_set() {
            return Poll::Pending;
        }

        if call.recovery.is_none() {
            if call.lease.is_lost(cx) {
                clear(&mut future.as_mut());
                clear(&mut kept.0);
                call.lose();
                return Poll::Ready(None);
            }
            let fault = match poll_call(future, cx) {
                // Drop the copy that was kept for error handling. Its destructor may panic too.
                Poll::Ready(Ok(value)) => match drop_saved(&mut kept.0) {
                    Ok(()) => {
                        call.counts.succeed(1);
                        return Poll::Ready(call.end().map(|ticket| Tracked { value, ticket }));
                    }
                    Err(panic) => {
                        dispose(value);
                        Fault::Panic(panic)
                    }
                },
                Poll::Ready(Err(fault)) => fault,
                Poll::Pending => return call.timer.observe(Poll::Pending),
            };
            call.fail(&worker.on_error, kept, fault);
        }
        ready!(call.poll_recovery(&move || worker.name(), cx));
        Poll::Ready(None)
    }
}

impl<'a, Err: Into<E>, E> Call<'a, Err, E> {
    /// Starts the error handling, unless the item is behind another failure.
    #[cold]
    fn fail<In: 'a, P>(&mut self, on_error: &'a P, kept: &mut Kept<P::Saved>, fault: Fault<Err>)
    where
        P: Recover<In, Err, E>,
        Err: 'a,
    {
        self.counts.errors.add(1);
        if self.counts.cutoff.excludes(self.at.position) {
            clear(&mut kept.0);
            dispose(fault);
            return drop(self.end());
        }
        self.recovery = Some(Box::pin(on_error.recover(kept.0.take(), fault)));
    }

    /// Waits for the error handling, if it has started, and records the item's outcome.
    #[cold]
    fn poll_recovery(&mut self, name: &dyn Fn() -> &'a str, cx: &mut Context<'_>) -> Poll<()> {
        if self.recovery.is_none() {
            return Poll::Ready(());
        }
        let recovery =
            ready!(self.timer.observe(self.lease.poll(Pin::new(&mut self.recovery), cx)));
        self.recovery = None;

        let Some(ticket) = self.end() else { return Poll::Ready(()) };
        match recovery {
            Some(recovery) => recovery.record(self.context, ticket, self.at, name()),
            None => ticket.lose(),
        }
        Poll::Ready(())
    }

    /// Fails an item whose lease is lost.
    #[cold]
    fn lose(&mut self) {
        self.end().into_iter().for_each(Ticket::lose);
    }

    /// Frees the slot, and returns the item's ticket.
    #[inline(always)]
    fn end(&mut self) -> Option<Ticket<'a>> {
        self.timer.stop();
        self.lease.lost = None;
        self.ticket.take()
    }
}

/// A separate function, so that stages which save nothing share one copy.
#[inline]
fn drop_saved<T>(saved: &mut Option<T>) -> Result<(), Panic> {
    contain(|| drop(saved.take()))
}

/// Polls a stage's future, and drops it in place once it completes.
#[inline(always)]
fn poll_call<Out, Err>(
    mut call: Pin<&mut Option<impl Future<Output = Result<Out, Err>>>>,
    cx: &mut Context<'_>,
) -> Poll<Result<Out, Fault<Err>>> {
    // Declared outside `contain`, because the future's destructor can panic after the result is set.
    let mut result = None;
    let polled = contain(|| {
        if let Some(Poll::Ready(ended)) = call.as_mut().as_pin_mut().map(|call| call.poll(cx)) {
            result = Some(ended);
            call.set(None);
        }
    });
    Poll::Ready(match (polled, result) {
        (Ok(()), None) => return Poll::Pending,
        (Ok(()), Some(Ok(out))) => Ok(out),
        // The error is more informative than a subsequent destructor panic.
        (polled, Some(Err(error))) => {
            discard(polled);
            Err(Fault::Error(error))
        }
        (Err(panic), mut out) => {
            clear(&mut out);
            clear(&mut call.as_mut());
            Err(Fault::Panic(panic))
        }
    })
}
