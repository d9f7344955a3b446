//! Totals of a pipeline that can be read while it runs.
//!
//! A run keeps its counters to itself. If the pipeline is watched, it publishes their growth after
//! each poll. Otherwise, this costs one load per poll, and nothing per item.

#![cfg_attr(not(feature = "monitor"), allow(dead_code, reason = "only a registry watches"))]

use std::mem;
use std::pin::Pin;
use std::sync::{Arc, Mutex, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use pin_project_lite::pin_project;

use super::report::{RunEnd, StageReport};
use crate::pipeline::flow::context::{Count, End, ItemCounts, RunContext, StageCounts};
use crate::sync::lock;

/// The sums over a pipeline's runs.
#[derive(Clone, Debug, Default)]
pub(crate) struct Totals {
    /// The number of runs per `RunEnd` variant, in declaration order.
    pub(crate) runs: [u64; 4],
    /// The number of items per outcome, in the order of [`ENDS`].
    pub(crate) items: [u64; 6],
    pub(crate) taken: u64,
    pub(crate) outputs: u64,
    pub(crate) in_flight: usize,
    pub(crate) close_errors: u64,
    pub(crate) stages: Vec<StageReport>,
    /// How the last run ended, and its item counts.
    pub(crate) last: (Option<RunEnd>, [u64; 6]),
}

const ENDS: [End; 6] =
    [End::Delivered, End::Filtered, End::Skipped, End::DeadLettered, End::Failed, End::Unprocessed];

/// Holds a pipeline's totals, once it is watched.
#[derive(Default)]
pub(crate) struct Meter(OnceLock<Arc<Mutex<Totals>>>);

impl Meter {
    /// Starts counting, and returns the totals.
    pub(crate) fn watch(&self, stages: &[String]) -> Arc<Mutex<Totals>> {
        let stages = stages.iter().map(|name| StageReport {
            name: name.clone(),
            taken: 0,
            given: 0,
            errors: 0,
            mean_latency: Duration::ZERO,
            longest_latency: Duration::ZERO,
        });
        let new = || Arc::new(Mutex::new(Totals { stages: stages.collect(), ..Totals::default() }));
        Arc::clone(self.0.get_or_init(new))
    }

    /// Returns a guard that counts a run. It must outlive the run's items.
    pub(crate) fn run<'a, E>(&'a self, context: &'a RunContext<E>) -> RunMeter<'a> {
        let counters = Counters::of(context);
        RunMeter { meter: self, counters, publisher: None, end: RunEnd::Cancelled, close_errors: 0 }
    }

    /// Returns a guard that counts a single item outside a run. It must outlive the item.
    #[inline]
    pub(crate) fn call<'a, E>(&'a self, context: &'a RunContext<E>) -> Option<Box<Publisher<'a>>> {
        let mut publisher = Publisher::new(self.0.get()?, Counters::of(context));
        publisher.publish();
        Some(publisher)
    }
}

/// Counts a run. A run that is dropped before its [`end`](Self::end) counts as cancelled.
pub(crate) struct RunMeter<'a> {
    meter: &'a Meter,
    counters: Counters<'a>,
    publisher: Option<Box<Publisher<'a>>>,
    end: RunEnd,
    close_errors: usize,
}

impl<'a> RunMeter<'a> {
    /// Publishes the run's counters after each poll of `work`.
    pub(crate) const fn observe<F>(&mut self, work: F) -> Observed<'_, 'a, F> {
        Observed { work, run: self }
    }

    pub(crate) fn end(mut self, end: RunEnd, close_errors: usize) {
        self.end = end;
        self.close_errors = close_errors;
    }

    /// Returns the publisher if the pipeline is watched, which can begin in the middle of a run.
    #[inline]
    fn publisher(&mut self) -> Option<&mut Publisher<'a>> {
        let totals = self.meter.0.get()?;
        Some(self.publisher.get_or_insert_with(|| Publisher::for_run(totals, self.counters)))
    }
}

impl Drop for RunMeter<'_> {
    fn drop(&mut self) {
        let Some(totals) = self.meter.0.get() else { return };
        drop(self.publisher.take());

        let mut totals = lock(totals);
        totals.runs[self.end as usize] += 1;
        totals.close_errors += self.close_errors as u64;
        totals.last = (Some(self.end), ENDS.map(|end| self.counters.items.ended(end)));
    }
}

pin_project! {
    /// The future returned by [`RunMeter::observe`].
    pub(crate) struct Observed<'r, 'a, F> {
        #[pin]
        work: F,
        run: &'r mut RunMeter<'a>,
    }
}

impl<F: Future> Future for Observed<'_, '_, F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.project();
        let publisher = this.run.publisher();
        let polled = this.work.poll(cx);
        if let Some(publisher) = publisher {
            publisher.publish();
        }
        polled
    }
}

/// The counters of a [`RunContext`], without its error type.
#[derive(Clone, Copy)]
struct Counters<'a> {
    items: &'a ItemCounts,
    stages: &'a [StageCounts],
    outputs: &'a Count,
}

impl<'a> Counters<'a> {
    fn of<E>(context: &'a RunContext<E>) -> Self {
        Self { items: &context.items, stages: &context.stages, outputs: &context.outputs }
    }

    /// Iterates over the cumulative counts, in the order of [`Totals::sums`].
    fn counts(self) -> impl Iterator<Item = u64> {
        let stages = self.stages.iter().flat_map(|it| [&it.taken, &it.given, &it.errors]);
        let others = [&self.items.taken, self.outputs].into_iter().chain(stages);
        ENDS.map(|end| self.items.ended(end)).into_iter().chain(others.map(Count::get))
    }
}

impl Totals {
    fn sums(&mut self) -> impl Iterator<Item = &mut u64> {
        let stages = self.stages.iter_mut();
        let stages = stages.flat_map(|it| [&mut it.taken, &mut it.given, &mut it.errors]);
        self.items.iter_mut().chain([&mut self.taken, &mut self.outputs]).chain(stages)
    }
}

/// Adds the growth of a run's counters to the totals, for the last time when it is dropped.
pub(crate) struct Publisher<'a> {
    totals: &'a Mutex<Totals>,
    counters: Counters<'a>,
    published: Vec<u64>,
    in_flight: usize,
}

impl<'a> Publisher<'a> {
    fn new(totals: &'a Mutex<Totals>, counters: Counters<'a>) -> Box<Self> {
        let published = vec![0; counters.counts().count()];
        Box::new(Self { totals, counters, published, in_flight: 0 })
    }

    /// Leaves out what the run counted before it was watched, which would look like a burst.
    fn for_run(totals: &'a Mutex<Totals>, counters: Counters<'a>) -> Box<Self> {
        // A restarted service may never end again, so its previous failure is over now.
        lock(totals).last = Default::default();
        Box::new(Self { totals, counters, published: counters.counts().collect(), in_flight: 0 })
    }

    fn publish(&mut self) {
        let totals = &mut *lock(self.totals);
        let counts = self.counters.counts().zip(&mut self.published);
        for (sum, (count, published)) in totals.sums().zip(counts) {
            *sum += count - mem::replace(published, count);
        }

        totals.in_flight -= self.in_flight;
        self.in_flight = self.counters.items.in_flight();
        totals.in_flight += self.in_flight;

        for (total, stage) in totals.stages.iter_mut().zip(self.counters.stages) {
            let (mean, longest) = stage.latency();
            if !longest.is_zero() {
                total.mean_latency = mean;
                total.longest_latency = longest;
            }
        }
    }
}

impl Drop for Publisher<'_> {
    fn drop(&mut self) {
        self.publish();
    }
}
