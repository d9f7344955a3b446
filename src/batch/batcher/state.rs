//! The batches and their callers. One lock guards them, so nothing here wakes or drops user values.

use std::task::Waker;

use super::error::BatcherError;
use super::stats::BatcherStats;
use crate::sync::{Numbered, Wakes};

pub(super) struct State<In, Out, E> {
    /// A batch stays until its task has ended and it has no callers.
    pub(super) batches: Numbered<Batch<In, Out, E>>,
    /// The batch that new callers join.
    pub(super) open: Option<u64>,
    /// The number of batches that have a call. The open one may be among them: none is behind it.
    reserved: usize,
    /// The batches that wait for a call. They get one in this order, however their tasks start.
    waiting: Numbered<u64>,
    /// Whether new calls are rejected. If so, there is no open batch.
    pub(super) is_shut_down: bool,
    pub(super) stats: BatcherStats,
}

pub(super) struct Batch<In, Out, E> {
    /// The callers, in call order.
    pub(super) callers: Numbered<Caller<In, Out, E>>,
    /// Their total weight. While the batch is open, it is below `max_weight`.
    pub(super) weight: usize,
    pub(super) phase: Phase,
    pub(super) task: Option<Waker>,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Phase {
    /// The batch waits for a call, under this number in [`State::waiting`].
    Queued(u64),
    /// The batch has one of the concurrent calls.
    Reserved,
    /// Its task has ended. Callers that have no result will never get one.
    Done,
}

pub(super) struct Caller<In, Out, E> {
    /// `None` once the batch is sent.
    pub(super) input: Option<In>,
    pub(super) weight: usize,
    pub(super) result: Option<Result<Out, BatcherError<E>>>,
    pub(super) waker: Option<Waker>,
}

impl<In, Out, E> State<In, Out, E> {
    pub(super) const fn new(stats: BatcherStats) -> Self {
        let batches = Numbered::new();
        let waiting = Numbered::new();
        Self { batches, open: None, reserved: 0, waiting, is_shut_down: false, stats }
    }

    /// Opens a batch, and reserves a call for it or queues it.
    pub(super) fn open_batch(&mut self, concurrency: Option<usize>) -> u64 {
        *self.open.insert(self.batches.insert_with(|number| {
            let phase = if Some(self.reserved) == concurrency {
                Phase::Queued(self.waiting.insert(number))
            } else {
                self.reserved += 1;
                Phase::Reserved
            };
            Batch { callers: Numbered::new(), weight: 0, phase, task: None }
        }))
    }

    /// Closes the open batch, so that it is sent before its delay expires.
    pub(super) fn close(&mut self, wakes: &mut Wakes) {
        if let Some(open) = self.open.take() {
            self.batches[open].wake(wakes);
        }
    }

    /// Removes a caller. If it was the last, the batch stops waiting for its delay or for a call.
    #[inline(always)]
    pub(super) fn leave(
        &mut self,
        number: u64,
        caller: u64,
        wakes: &mut Wakes,
    ) -> Option<Caller<In, Out, E>> {
        let batch = &mut self.batches[number];
        let caller = batch.callers.remove(caller)?;
        batch.weight -= caller.weight;

        if batch.callers.len() == 0 {
            batch.wake(wakes);
            self.open.take_if(|open| *open == number);
            if batch.phase == Phase::Done {
                self.batches.remove(number);
            }
        }
        Some(caller)
    }

    /// Closes a batch, and returns its callers and their inputs, unless it has none.
    pub(super) fn take_inputs(&mut self, number: u64) -> Option<(Vec<u64>, Vec<In>)> {
        self.open.take_if(|open| *open == number);
        let callers = &mut self.batches[number].callers;
        let count = Some(callers.len()).filter(|count| *count > 0)?;
        self.stats.batches += 1;
        self.stats.inputs += count as u64;
        self.stats.largest = self.stats.largest.max(count as u64);

        let mut taken = (Vec::with_capacity(count), Vec::with_capacity(count));
        taken
            .extend(callers.iter_mut().filter_map(|(at, caller)| Some((at, caller.input.take()?))));
        Some(taken)
    }

    /// Ends a batch: removes it from the queue or passes its call on, and wakes its callers. Returns
    /// its task's waker.
    pub(super) fn finish(&mut self, number: u64, wakes: &mut Wakes) -> Option<Waker> {
        self.open.take_if(|open| *open == number);
        if let Phase::Queued(place) = self.batches[number].phase {
            self.waiting.remove(place);
        } else if let Some((_, next)) = self.waiting.pop_first() {
            self.batches[next].phase = Phase::Reserved;
            self.batches[next].wake(wakes);
        } else {
            self.reserved -= 1;
        }

        let Batch { callers, phase, task, .. } = &mut self.batches[number];
        *phase = Phase::Done;
        let task = task.take();
        wakes.extend(
            callers.len(),
            callers.iter_mut().filter_map(|(_, caller)| caller.waker.take()),
        );
        if callers.len() == 0 {
            self.batches.remove(number);
        }
        task
    }

    /// Whether the batcher is shut down and its last call has ended.
    pub(super) const fn is_drained(&self) -> bool {
        self.is_shut_down && self.reserved == 0
    }
}

impl<In, Out, E> Batch<In, Out, E> {
    /// Whether its task has ended without giving its callers their results.
    pub(super) fn is_lost(&self) -> bool {
        self.phase == Phase::Done
            && self.callers.first().is_some_and(|(_, caller)| caller.result.is_none())
    }

    fn wake(&mut self, wakes: &mut Wakes) {
        if let Some(task) = self.task.take() {
            wakes.push(task);
        }
    }
}
