use std::future::poll_fn;
use std::pin::pin;
use std::task::{Context, Poll};
use std::time::Duration;

use mtaio_runtime::Runtime;

use super::limits::{Partition, Weigh};
use super::open::OpenBatches;
use crate::config::{ConfigError, check, check_period};
use crate::pipeline::flow::context::{RunContext, Ticket, Tracked};
use crate::pipeline::flow::link::Link;
use crate::pipeline::flow::stream::{Items, steps};
use crate::time::Timer;

/// The size of batches, and the longest time that a batch waits for more items. All methods are `const`.
///
/// To also batch by bytes or per tenant, follow the stage with
/// [`max_weight`](crate::pipeline::Builder::max_weight) or [`by_key`](crate::pipeline::Builder::by_key).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "pass it to `batch`"]
pub struct Batch {
    pub(crate) size: usize,
    pub(crate) within: Option<Duration>,
}

/// If items are always ready, the clock is checked only once in this many items.
pub(crate) const CLOCK_INTERVAL: usize = 16;

impl Batch {
    /// Batches of `size` items. The last one may be smaller.
    pub const fn size(size: usize) -> Self {
        Self { size, within: None }
    }

    /// Completes a batch this long after its first item, even if it is not full. If the source always has an item
    /// ready, up to 15 more items may be added after the time limit. Default: batches wait until they are full.
    pub const fn within(mut self, time: Duration) -> Self {
        self.within = Some(time);
        self
    }

    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        check(self.size > 0, "size", self.size, "1 or more")?;
        check_period("within", self.within)
    }

    /// Whether a batch can wait indefinitely for more items.
    pub(crate) const fn can_hold_forever(&self) -> bool {
        self.within.is_none() && self.size > 1
    }

    /// The number of batches to collect in advance. Zero when serving a source, since other consumers could be
    /// processing those items.
    pub(crate) const fn room<E>(&self, context: &RunContext<E>) -> usize {
        if context.describe.is_some() { 0 } else { 1 }
    }

    /// Takes items until the batch is complete. Returns `None` after the last batch.
    async fn next<'a, In, E>(
        &self,
        context: &RunContext<E>,
        source: &mut Items<'a, In>,
    ) -> Option<Vec<Tracked<'a, In>>> {
        let Self { size, within } = *self;
        let rt = &context.rt;
        let mut timer = pin!(Timer::new());
        let mut items = Vec::new();
        let mut due = None;

        let is_late = |due, len: usize| len % CLOCK_INTERVAL == 0 && rt.now() >= due;
        while items.len() < size && !due.is_some_and(|due| is_late(due, items.len())) {
            let next = poll_fn(|cx| match (source.as_mut().poll_next(cx), due) {
                (Poll::Pending, Some(due)) => timer.as_mut().poll_until(cx, rt, due).map(|()| None),
                (next, _) => next,
            });
            let Some(item) = next.await else { break };
            if items.is_empty() {
                due = within.map(|within| rt.now() + within);
            }
            items.push(item);
        }
        (!items.is_empty()).then_some(items)
    }
}

/// The part of a batch stage that collects items. `W` is its [weight limit](crate::pipeline::BatchWeight) and
/// `K` is its [key](crate::pipeline::BatchKey), if it has them.
#[derive(Clone, Copy, Debug)]
pub struct Gather<W = (), K = ()> {
    pub(crate) batch: Batch,
    pub(crate) weight: W,
    pub(crate) key: K,
    /// The stage's position in the report.
    pub(crate) index: usize,
}

/// The state of a [`Gather`] during one run.
pub(crate) struct Gathering<'a, In, K> {
    pub(crate) source: Items<'a, In>,
    /// Only batches by weight or by key leave items behind.
    open: Option<Box<OpenBatches<'a, In, K>>>,
}

impl<'a, In, K> Gathering<'a, In, K> {
    pub(crate) const fn new(source: Items<'a, In>) -> Self {
        Self { source, open: None }
    }

    pub(crate) fn progress(&mut self, cx: &mut Context<'_>) {
        self.source.as_mut().poll_progress(cx);
    }
}

impl Gather {
    pub(crate) const fn new(batch: Batch, index: usize) -> Self {
        Self { batch, weight: (), key: (), index }
    }
}

impl<W, K> Gather<W, K> {
    /// Collects the next batch, which is never empty. Returns `None` after the last one.
    pub(crate) async fn next<'a, In, E>(
        &self,
        context: &RunContext<E>,
        run: &mut Gathering<'a, In, K::Key>,
    ) -> Option<Vec<Tracked<'a, In>>>
    where
        W: Weigh<In>,
        K: Partition<In>,
    {
        loop {
            let mut items = if const { W::IS_SET || K::IS_SET } {
                let open = run.open.get_or_insert_with(|| {
                    let max_weight = self.weight.max_weight();
                    Box::new(OpenBatches::new(self.batch, max_weight, self.key.max_keys()))
                });
                open.next(self, context, &mut run.source).await?
            } else {
                self.batch.next(context, &mut run.source).await?
            };

            // Leases may expire while the batch is waiting for more items.
            if items.iter().any(|item| item.ticket.is_lost()) {
                let lost: Vec<_>;
                (lost, items) = items.into_iter().partition(|item| item.ticket.is_lost());
                lost.into_iter().for_each(|item| item.ticket.lose());
            }
            if !items.is_empty() {
                return Some(items);
            }
        }
    }
}

impl<In: Send, E: Send, W: Weigh<In>, K: Partition<In>> Link<In, E> for Gather<W, K> {
    type Out = Vec<In>;

    fn connect<'a>(
        &'a self,
        context: &'a RunContext<E>,
        source: Items<'a, In>,
    ) -> Items<'a, Vec<In>>
    where
        In: 'a,
    {
        let room = self.batch.room(context);
        steps(Gathering::new(source), room, Gathering::progress, move |mut run| async move {
            let Some(items) = self.next(context, &mut run).await else { return (run, None) };

            let mut values = Vec::with_capacity(items.len());
            let mut tickets = Ticket::none(&context.items);
            for Tracked { value, ticket } in items {
                values.push(value);
                tickets.absorb(ticket);
            }
            (run, Some(Tracked { value: values, ticket: tickets }))
        })
    }

    fn can_hold_forever(&self) -> bool {
        self.batch.can_hold_forever()
    }

    fn capacity(&self, downstream: usize) -> usize {
        let batches = self.key.max_keys().saturating_add(downstream.saturating_sub(1));
        self.batch.size.saturating_mul(batches)
    }
}
