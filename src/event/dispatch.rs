//! An emit: the future that calls the listeners of one event.
//!
//! ```text
//! first poll:   registry.begin -> hooks.before -> the calls, in order or concurrent
//! later polls:  registry.begin_poll -> the calls that are left
//! end:          hooks.after -> registry.finish
//! ```
//!
//! An emit borrows the listener list and the allocations for handler calls from the registry, and returns them so that
//! the next emit of the same event can reuse them. The registry also tracks which polls are in progress, because
//! removing a listener has to wait for those polls to finish.

use std::future::{poll_fn, ready};
use std::iter::successors;
use std::mem;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use mtaio_runtime::Coop;

use super::cancel;
use super::depth::Level;
use super::error::RecursionError;
use super::event::{AnyEvent, Routed};
use super::listener::Priority;
use super::registry::{CallMemory, Entry, Registry};
use super::report::{Outcome, Report};
use crate::contain::discard;
use crate::log;
use crate::sync::SlotSet;

/// Calls the listeners of one event, one at a time or concurrently.
///
/// If this future is dropped midway, the running calls are dropped, the remaining listeners are
/// [skipped](cancel::skip), and the hooks get a partial report.
#[must_use = "futures do nothing unless polled"]
pub(super) struct Dispatch<'a> {
    registry: &'a Registry,
    /// `None` once the emit has completed.
    event: Option<Arc<Routed>>,
    /// If set, only listeners with this priority are called. A view receives each event once per distinct priority
    /// among its listeners.
    only: Option<Priority>,
    /// The listeners and their calls. Set on the first poll.
    memory: Option<Box<CallMemory>>,
    /// The ID of the poll in progress.
    poll: Option<u64>,
    /// The index of the next listener. With a wider integer, this struct would be too large to move without a function
    /// call.
    next: u32,
    /// Whether the call of the next listener has started. In concurrent mode, whether the next
    /// listener waits for the one before it.
    is_calling: bool,
    /// Whether the emit must begin even if it is dropped, as it must after it has only yielded.
    must_begin: bool,
    /// The pending calls, in concurrent mode.
    concurrent: Option<Box<Running>>,
    report: Report,
    coop: Coop,
}

/// Concurrent calls, by the index of the listener that follows each.
type Running = SlotSet<u32, BoxFuture<'static, Outcome>>;

impl<'a> Dispatch<'a> {
    /// Emits `event` on an emitter.
    #[inline]
    pub(super) fn new(registry: &'a Registry, event: AnyEvent) -> Self {
        // The event's route starts here. `lead_on` uses the route to detect pipe loops.
        let place = registry.address();
        let is_cancelled = AtomicBool::new(false);
        let routed = Routed { event, place, pipe: 0, before: None, is_cancelled };
        Self::of(registry, routed, None)
    }

    /// Passes an event to the listeners of a view, or of the emitter behind a pipe.
    #[inline]
    fn of(registry: &'a Registry, event: Routed, only: Option<Priority>) -> Self {
        Self {
            registry,
            event: Some(Arc::new(event)),
            only,
            memory: None,
            poll: None,
            next: 0,
            is_calling: false,
            must_begin: false,
            concurrent: None,
            report: Report::default(),
            coop: Coop::new(),
        }
    }

    /// Finds the listeners, and registers the current poll. Returns `None` if the event is
    /// suppressed, which ends the emit.
    #[inline(always)]
    fn begin(&mut self) -> Option<Box<CallMemory>> {
        self.must_begin = false;
        let Routed { event, is_cancelled, .. } = &**self.event.as_ref()?;
        let is_cancelled = is_cancelled.load(Ordering::Relaxed);
        let Some((memory, poll)) = self.registry.begin(event, is_cancelled) else {
            // No poll was registered, so there is nothing to clean up.
            self.event = None;
            return None;
        };

        self.poll = Some(poll);
        if !self.registry.is_view {
            self.registry.hooks.before(event);
        }
        self.report.other_types = memory.other_types;
        if log::IS_ON && memory.is_mismatched {
            self.registry.hooks.on_mismatch(event, memory.other_types);
        }
        Some(memory)
    }

    /// Resumes the pending call, then makes the remaining calls one at a time.
    fn poll_in_order(&mut self, memory: &mut CallMemory, cx: &mut Context<'_>) -> Poll<()> {
        // Move the event into each call and back out, to avoid updating its reference count. If a call panics, the
        // event isn't handed back and has to be cloned again.
        let mut moving = None;
        let mut is_calling = mem::take(&mut self.is_calling);
        for (entry, call) in memory.calls.iter_mut().skip(self.next as usize) {
            // A pending call was already claimed when it started, and holds the event.
            if !mem::take(&mut is_calling) {
                if !claim_call(entry, self.only, self.registry) {
                    self.next += 1;
                    continue;
                }
                if moving.is_none() {
                    moving.clone_from(&self.event);
                }
            }
            let prepared = match call {
                // Resume the call that is pending from the last poll, or reuse its allocation from an earlier emit.
                Some(call) => Ok(call),
                None => entry.handler.prepare(entry.id).map(|new| call.insert(new)),
            };
            let polled = match prepared {
                Ok(call) => call(&mut moving, cx),
                Err(panic) => Poll::Ready(Report::of_panic(entry.id, panic)),
            };
            let Poll::Ready(outcome) = polled else {
                self.is_calling = true;
                return Poll::Pending;
            };
            self.next += 1;
            self.add(outcome);
            if self.report.stopped {
                break;
            }
        }
        Poll::Ready(())
    }

    /// Starts all calls, then polls only those that were woken. A handler that stops the event prevents further calls,
    /// but calls that have already started run to completion.
    #[inline(never)]
    fn poll_concurrent(&mut self, memory: &CallMemory, cx: &mut Context<'_>) -> Poll<()> {
        let mut running = self.concurrent.take().unwrap_or_else(|| Box::new(SlotSet::new()));
        loop {
            self.start_calls(memory, &mut running);
            let Poll::Ready(next) = running.poll_next(cx) else { break };
            let Some((key, outcome)) = next else { return Poll::Ready(()) };
            self.is_calling &= key != self.next;
            self.add(outcome);
        }
        self.concurrent = Some(running);
        Poll::Pending
    }

    /// Starts the remaining calls, up to an invalidation that has to wait.
    fn start_calls(&mut self, memory: &CallMemory, running: &mut Running) {
        while !self.report.stopped && !self.is_calling {
            let Some((entry, _)) = memory.calls.get(self.next as usize) else { break };
            self.next += 1;
            if !claim_call(entry, self.only, self.registry) {
                continue;
            }
            // The calls overlap, so the event can't move from one to the next.
            let mut event = self.event.clone();
            let call: BoxFuture<'static, Outcome> = match entry.handler.prepare(entry.id) {
                Ok(mut call) => Box::pin(poll_fn(move |cx| call(&mut event, cx))),
                Err(panic) => Box::pin(ready(Report::of_panic(entry.id, panic))),
            };
            match running.start(self.next, || call) {
                Poll::Ready((_, outcome)) => self.add(outcome),
                Poll::Pending => self.is_calling = entry.invalidates(),
            }
        }
    }

    /// Records a failure for each listener instead of calling it.
    #[cold]
    fn refuse(&mut self, memory: &CallMemory, depth: usize) {
        // Skip all calls, so that this poll completes the emit.
        self.next = memory.calls.len() as u32;
        for (entry, _) in &memory.calls {
            if is_meant(entry, self.only) && !entry.is_removed() {
                self.add(Report::of_refusal(entry.id, RecursionError { depth }));
            }
        }
    }

    #[inline]
    fn add(&mut self, outcome: Outcome) {
        match outcome {
            Outcome::Ran => self.report.ran += 1,
            Outcome::RanPiped => {
                self.report.ran += 1;
                self.report.piped += 1;
            }
            Outcome::Nothing => {}
            Outcome::Other(part) => self.add_part(*part),
        }
    }

    #[cold]
    fn add_part(&mut self, part: Report) {
        // A view passes its failures on to the emitter, which reports them.
        if let Some(event) = self.event.as_ref().filter(|_| !self.registry.is_view) {
            // Skip failures from a pipe's target emitter, which has already called its own hook.
            for failure in part.failures.iter().filter(|failure| !failure.is_piped) {
                self.registry.hooks.on_error(&event.event, failure);
            }
        }
        self.report.merge(part);
    }

    /// Ends an emit that is dropped midway.
    #[cold]
    fn give_up(&mut self) {
        let Some(mut memory) = self.memory.take().or_else(|| self.begin()) else { return };
        self.report.dropped = true;
        discard(self.concurrent.take());
        let is_next_running = self.is_calling && !self.registry.is_concurrent;
        let started = self.next as usize + usize::from(is_next_running);
        memory.calls.drain(..started).for_each(discard);

        if let Some(event) = self.event.as_ref().filter(|_| !self.report.stopped) {
            // This may call handlers, so `off` has to wait for it.
            self.poll.get_or_insert_with(|| self.registry.begin_poll());
            let rest = memory.calls.iter().map(|(entry, _)| &**entry);
            cancel::skip(self.registry, event, rest.filter(|entry| is_meant(entry, self.only)));
        }
        memory.calls.drain(..).for_each(discard);

        // A view is cancelled together with its emitter, which logs that.
        if let Some(event) = self.event.as_ref().filter(|_| !self.registry.is_view) {
            self.registry.losses.on_cancel(&event.event);
        }
        self.end(None);
    }

    /// Marks the current poll as finished, if there is one.
    #[inline]
    fn end_poll(&mut self) {
        if let Some(poll) = self.poll.take() {
            self.registry.end_poll(poll);
        }
    }

    fn end(&mut self, memory: Option<Box<CallMemory>>) {
        let event = self.event.take();
        if let Some(event) = event.as_ref().filter(|_| !self.registry.is_view) {
            self.registry.hooks.after(&event.event, &self.report);
        }
        self.registry.finish(self.poll.take(), memory, &self.report);
        // Drop the event last, because its destructor may panic. This happens in the task that emitted it.
        drop(event);
    }
}

impl Future for Dispatch<'_> {
    type Output = Report;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Report> {
        let this = &mut *self;
        if this.coop.poll_proceed(cx).is_pending() {
            this.must_begin = true;
            return Poll::Pending;
        }
        // Track how deeply emits are nested on this thread, since a handler may emit the event it handles.
        let level = Level::enter();
        assert!(this.event.is_some(), "polled after completion");
        let mut memory = match this.memory.take() {
            // This is not the first poll.
            Some(memory) => {
                this.poll = Some(this.registry.begin_poll());
                memory
            }
            None => {
                let Some(memory) = this.begin() else {
                    return Poll::Ready(Report { suppressed: true, ..Report::default() });
                };
                if let Some(depth) = level.too_deep() {
                    this.refuse(&memory, depth);
                }
                memory
            }
        };
        let polled = match this.registry.is_concurrent {
            false => this.poll_in_order(&mut memory, cx),
            true => this.poll_concurrent(&memory, cx),
        };
        if polled.is_ready() {
            // Check this last, since a stream that ends during the emit can miss the event.
            if let Some(id) = this.registry.closed.get() {
                this.add(Report::of_refusal(*id, "the emitter is closed"));
            }
            this.end(Some(memory));
            return Poll::Ready(mem::take(&mut this.report));
        }
        this.memory = Some(memory);
        this.end_poll();
        Poll::Pending
    }
}

impl Drop for Dispatch<'_> {
    #[inline]
    fn drop(&mut self) {
        // `memory` is `None` before the first poll and after completion.
        if self.memory.is_some() || self.must_begin {
            self.give_up();
        }
        // A poll is still registered if a destructor panicked during it.
        if self.poll.is_some() {
            self.registry.finish(self.poll.take(), None, &self.report);
        }
    }
}

/// Claims a call to a listener. Returns `false` if the listener should not be called. Claiming a one-shot listener
/// removes it, so that no other emit calls it.
#[inline]
fn claim_call(entry: &Entry, only: Option<Priority>, registry: &Registry) -> bool {
    is_meant(entry, only)
        && if entry.listen.once { registry.remove(entry) } else { !entry.is_removed() }
}

#[inline]
fn is_meant(entry: &Entry, only: Option<Priority>) -> bool {
    only.is_none_or(|only| only == entry.listen.priority)
}

// This impl lives here rather than next to the type, because it starts its own emit.
impl Routed {
    /// Forwards an event into a view or through a `pipe`. `event` is the result of any filters and maps.
    ///
    /// This is where pipe loops are broken: an event is not delivered to the same emitter or view twice unless it was
    /// changed in between, and it never passes through the same pipe twice.
    pub(super) async fn lead_on(
        from: &Arc<Self>,
        pipe: usize,
        event: AnyEvent,
        registry: &Registry,
        only: Option<Priority>,
    ) -> Report {
        let place = registry.address();
        let is_loop = successors(Some(from), |visit| visit.before.as_ref()).any(|visit| {
            pipe != 0 && visit.pipe == pipe || visit.place == place && visit.event.is_same(&event)
        });
        if is_loop {
            return registry.count_loop();
        }

        let is_cancelled = AtomicBool::new(from.is_cancelled.load(Ordering::Relaxed));
        let routed = Self { event, place, pipe, before: Some(Arc::clone(from)), is_cancelled };
        if from.is_cancelled.load(Ordering::Relaxed) {
            Dispatch::of(registry, routed, only).give_up();
            return Report::default();
        }
        Dispatch::of(registry, routed, only).await
    }
}
