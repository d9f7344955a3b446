//! Collects batches by weight and by key, for a stage without a time limit or a concurrency.

use std::collections::HashMap;
use std::hash::Hash;

use futures_util::StreamExt;
use mtaio_runtime::__private::RandomKeys;

use super::batch::{Batch, Gather};
use super::limits::{Partition, Weigh};
use crate::contain::contain;
use crate::pipeline::error::PipelineError;
use crate::pipeline::flow::context::{RunContext, Tracked};
use crate::pipeline::flow::dispose::dispose;
use crate::pipeline::flow::stream::Items;
use crate::sync::{Numbered, Shrink};

/// The incomplete batches of one stage in one run.
pub(super) struct OpenBatches<'a, T, K> {
    limits: Batch,
    max_weight: usize,
    max_keys: usize,
    /// Oldest first. None is empty or full.
    batches: Numbered<Open<'a, T, K>>,
    numbers: HashMap<K, u64, RandomKeys>,
    /// An item that pushed a batch out, and that opens the next one.
    carried: Option<Arrival<'a, T, K>>,
}

struct Open<'a, T, K> {
    key: K,
    items: Vec<Tracked<'a, T>>,
    weight: usize,
}

/// An item with its key and weight.
pub(super) struct Arrival<'a, T, K> {
    pub(super) item: Tracked<'a, T>,
    pub(super) key: K,
    pub(super) weight: usize,
}

impl<'a, T, K: Hash + Eq + Clone> OpenBatches<'a, T, K> {
    pub(super) fn new(limits: Batch, max_weight: usize, max_keys: usize) -> Self {
        let batches = Numbered::new();
        Self { limits, max_weight, max_keys, batches, numbers: HashMap::default(), carried: None }
    }

    /// Takes items until a batch is complete. Returns `None` after the last batch.
    pub(super) async fn next<E, W: Weigh<T>, P: Partition<T, Key = K>>(
        &mut self,
        gather: &Gather<W, P>,
        context: &RunContext<E>,
        source: &mut Items<'a, T>,
    ) -> Option<Vec<Tracked<'a, T>>> {
        loop {
            let arrival = match self.carried.take() {
                Some(carried) => Some(carried),
                None => {
                    let Some(item) = source.next().await else { return self.close_oldest() };
                    Arrival::new(item, gather, context)
                }
            };
            if let Some(complete) = arrival.and_then(|item| self.add(item)) {
                return Some(complete);
            }
        }
    }

    /// Adds an item. Returns the batch that it completes or pushes out.
    fn add(&mut self, arrival: Arrival<'a, T, K>) -> Option<Vec<Tracked<'a, T>>> {
        let Some(&number) = self.numbers.get(&arrival.key) else { return self.open(arrival) };
        let batch = &mut self.batches[number];
        if arrival.weight > self.max_weight - batch.weight {
            self.carried = Some(arrival);
            return self.close(number);
        }

        batch.items.push(arrival.item);
        batch.weight += arrival.weight;
        let is_full = batch.items.len() == self.limits.size || batch.weight == self.max_weight;
        if is_full { self.close(number) } else { None }
    }

    /// Like [`add`](Self::add), for a key that has no batch.
    fn open(&mut self, arrival: Arrival<'a, T, K>) -> Option<Vec<Tracked<'a, T>>> {
        if self.limits.size == 1 || arrival.weight >= self.max_weight {
            return Some(vec![arrival.item]);
        }
        if self.batches.len() == self.max_keys {
            self.carried = Some(arrival);
            return self.close_oldest();
        }

        let Arrival { item, key, weight } = arrival;
        let number = self.batches.insert(Open { key: key.clone(), items: vec![item], weight });
        self.numbers.insert(key, number);
        None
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
            Ok((key, weight)) => Some(Self { item, key, weight }),
            Err(panic) => {
                dispose(item.value);
                let error =
                    PipelineError::Panicked { stage: "batch".to_owned(), panic, dropped: 0 };
                context.reject_item(item.ticket, gather.index, error);
                None
            }
        }
    }
}
