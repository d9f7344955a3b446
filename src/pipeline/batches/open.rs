//! Collects batches by weight and by key.

use std::collections::HashMap;
use std::future::poll_fn;
use std::hash::Hash;
use std::pin::pin;
use std::task::Poll;

use mtaio_runtime::{DynRuntime, RandomKeys, Runtime};

use super::batch::{Batch, CLOCK_INTERVAL, Gather};
use super::due::{Due, LastArrival};
use super::limits::{Partition, Weigh};
use crate::contain::contain;
use crate::pipeline::error::PipelineError;
use crate::pipeline::flow::context::{RunContext, Tracked};
use crate::pipeline::flow::dispose::dispose;
use crate::pipeline::flow::stream::Items;
use crate::sync::{Numbered, Shrink};
use crate::time::Timer;

/// The incomplete batches of one stage in one run.
pub(super) struct OpenBatches<'a, T, K> {
    limits: Batch,
    max_weight: usize,
    max_keys: usize,
    /// Oldest first, which is also the order in which they are due. None is empty or full.
    batches: Numbered<Open<'a, T, K>>,
    numbers: HashMap<K, u64, RandomKeys>,
    /// An item that pushed a batch out, and that opens the next one.
    carried: Option<Arrival<'a, T, K>>,
    last_arrival: LastArrival,
}

struct Open<'a, T, K> {
    key: K,
    items: Vec<Tracked<'a, T>>,
    weight: usize,
    due: Option<Due>,
}

/// An item with its key and weight.
pub(super) struct Arrival<'a, T, K> {
    pub(super) item: Tracked<'a, T>,
    pub(super) key: K,
    pub(super) weight: usize,
    /// When a carried item should leave.
    due: Option<Due>,
}

impl<'a, T, K: Hash + Eq + Clone> OpenBatches<'a, T, K> {
    pub(super) fn new(limits: Batch, max_weight: usize, max_keys: usize) -> Self {
        let batches = Numbered::new();
        Self {
            limits,
            max_weight,
            max_keys,
            batches,
            numbers: HashMap::default(),
            carried: None,
            last_arrival: LastArrival::NONE,
        }
    }

    /// Takes items until a batch is complete. Returns `None` after the last batch.
    pub(super) async fn next<E, W: Weigh<T>, P: Partition<T, Key = K>>(
        &mut self,
        gather: &Gather<W, P>,
        context: &RunContext<E>,
        source: &mut Items<'a, T>,
    ) -> Option<Vec<Tracked<'a, T>>> {
        let rt = &context.rt;
        let mut timer = pin!(Timer::new());
        loop {
            // Overdue batches go first, so that a busy key can't starve the others.
            if self.next_due().is_some_and(|due| rt.now() >= due.at) {
                return self.close_oldest();
            }
            if let Some(complete) = self.carried.take().and_then(|item| self.add(item, rt)) {
                return Some(complete);
            }

            for _ in 0..CLOCK_INTERVAL {
                let due = self.next_due();
                let last_arrival = self.last_arrival;
                let next = poll_fn(|cx| match (source.as_mut().poll_next(cx), due) {
                    (Poll::Pending, Some(due)) => {
                        let at = due.when_idle(context.drain(), last_arrival);
                        timer.as_mut().poll_until(cx, rt, at).map(|()| None)
                    }
                    (next, _) => next,
                });
                let Some(item) = next.await else { return self.close_oldest() };
                self.last_arrival.record(context);

                let arrival = Arrival::new(item, gather, context);
                if let Some(complete) = arrival.and_then(|item| self.add(item, rt)) {
                    return Some(complete);
                }
            }
        }
    }

    /// Adds an item. Returns the batch that it completes or pushes out.
    fn add(&mut self, arrival: Arrival<'a, T, K>, rt: &DynRuntime) -> Option<Vec<Tracked<'a, T>>> {
        let Some(&number) = self.numbers.get(&arrival.key) else { return self.open(arrival, rt) };
        let batch = &mut self.batches[number];
        if arrival.weight > self.max_weight - batch.weight {
            self.carry(arrival, rt);
            return self.close(number);
        }

        batch.items.push(arrival.item);
        batch.weight += arrival.weight;
        let is_full = batch.items.len() == self.limits.size || batch.weight == self.max_weight;
        if is_full { self.close(number) } else { None }
    }

    /// Like [`add`](Self::add), for a key that has no batch.
    fn open(&mut self, arrival: Arrival<'a, T, K>, rt: &DynRuntime) -> Option<Vec<Tracked<'a, T>>> {
        if self.limits.size == 1 || arrival.weight >= self.max_weight {
            return Some(vec![arrival.item]);
        }
        if self.batches.len() == self.max_keys {
            self.carry(arrival, rt);
            return self.close_oldest();
        }

        // If a slow call has used up a carried item's time, its timer restarts. Otherwise, every
        // second batch for a slow endpoint would consist of that one item.
        let Arrival { item, key, weight, due } = arrival;
        let due = due.filter(|due| due.at > rt.now()).or_else(|| self.due_from_now(rt));
        let number = self.batches.insert(Open { key: key.clone(), items: vec![item], weight, due });
        self.numbers.insert(key, number);
        None
    }

    fn carry(&mut self, arrival: Arrival<'a, T, K>, rt: &DynRuntime) {
        self.carried = Some(Arrival { due: self.due_from_now(rt), ..arrival });
    }

    fn due_from_now(&self, rt: &DynRuntime) -> Option<Due> {
        Due::from_now(self.limits.within, rt)
    }

    fn next_due(&self) -> Option<Due> {
        self.batches.first()?.1.due
    }

    fn close_oldest(&mut self) -> Option<Vec<Tracked<'a, T>>> {
        self.close(self.batches.first()?.0)
    }

    fn close(&mut self, number: u64) -> Option<Vec<Tracked<'a, T>>> {
        let batch = self.batches.remove(number)?;
        self.numbers.remove(&batch.key);
        self.numbers.shrink_after_peak();
        Some(batch.items)
    }
}

impl<'a, T, K> Arrival<'a, T, K> {
    /// Computes an item's key and weight. If that panics, the item fails.
    pub(super) fn new<E, W: Weigh<T>, P: Partition<T, Key = K>>(
        item: Tracked<'a, T>,
        gather: &Gather<W, P>,
        context: &RunContext<E>,
    ) -> Option<Self> {
        match contain(|| (gather.key.key(&item.value), gather.weight.weigh(&item.value))) {
            Ok((key, weight)) => Some(Self { item, key, weight, due: None }),
            Err(panic) => {
                dispose(item.value);
                let error = PipelineError::Panicked { stage: "batch".to_owned(), panic };
                context.reject_item(item.ticket, gather.index, error);
                None
            }
        }
    }
}
