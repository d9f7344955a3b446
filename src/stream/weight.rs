//! Batches with a weight limit.

use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::Stream;
use mtaio_runtime::{Instant, Runtime};

use super::operator::{Operator, TimedStream};
use super::window::Batcher;
use crate::config::{ConfigError, check};

/// The stream returned by [`TimedStream::max_weight`].
pub type BatchByWeight<S, R, F> = TimedStream<S, R, Weighted<<S as Stream>::Item, F>>;

impl<T, S: Stream<Item = T>, R: Runtime> TimedStream<S, R, Batcher<T>> {
    /// Limits the total weight of each batch, such as its size in bytes. `weigh` is called once per
    /// item.
    ///
    /// An item that doesn't fit starts the next batch, whose time counts from the next poll. An item
    /// that is heavier than `max_weight` gets a batch of its own.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if `max_weight` is 0.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    /// use futures::{StreamExt as _, stream};
    /// use mtaio::StreamExt;
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// let batches = stream::iter(["ab", "cd", "too heavy", "ef"])
    ///     .timed(&rt)
    ///     .batch_within(500, Duration::from_secs(1))?
    ///     .max_weight(5, |line| line.len())?;
    /// let batches: Vec<_> = batches.collect().await;
    /// assert_eq!(batches, [vec!["ab", "cd"], vec!["too heavy"], vec!["ef"]]);
    /// # Ok::<(), mtaio::ConfigError>(())
    /// # }).unwrap();
    /// ```
    #[doc(alias = "max_bytes")]
    pub fn max_weight<F>(
        self,
        max_weight: usize,
        mut weigh: F,
    ) -> Result<BatchByWeight<S, R, F>, ConfigError>
    where
        F: FnMut(&T) -> usize,
    {
        check(max_weight > 0, "max_weight", max_weight, "1 or more")?;
        Ok(self.map_operator(|batcher| {
            let room = batcher.items.iter().map(&mut weigh).fold(max_weight, usize::saturating_sub);
            Weighted { batcher, weigh, max_weight, room, carried: None }
        }))
    }
}

/// Ends a [`Batcher`]'s batch before it gets too heavy.
#[allow(unnameable_types, reason = "internal: users name it through a type alias")]
pub struct Weighted<T, F> {
    batcher: Batcher<T>,
    weigh: F,
    max_weight: usize,
    /// The weight that still fits into the current batch.
    room: usize,
    /// The item that didn't fit into the last batch, with its weight. If its time started right
    /// away, a slow consumer would find it overdue, and every other batch would have one item.
    carried: Option<(T, usize)>,
}

impl<T, F> Weighted<T, F> {
    fn add<R: Runtime>(&mut self, item: T, weight: usize, rt: &R) -> Option<Vec<T>> {
        if self.batcher.items.is_empty() {
            self.room = self.max_weight;
        } else if weight > self.room {
            self.carried = Some((item, weight));
            return self.batcher.flush(rt);
        }

        self.room = self.room.saturating_sub(weight);
        match self.batcher.push(item, rt, &mut 0) {
            None if self.room == 0 => self.batcher.flush(rt),
            batch => batch,
        }
    }
}

impl<T, F: FnMut(&T) -> usize> Operator<T> for Weighted<T, F> {
    type Output = Vec<T>;

    fn poll_backlog<R: Runtime>(
        &mut self,
        _: Pin<&mut impl Stream<Item = T>>,
        _: &mut Context<'_>,
        rt: &R,
        _: &mut u64,
    ) -> Poll<Option<Vec<T>>> {
        Poll::Ready(self.carried.take().and_then(|(item, weight)| self.add(item, weight, rt)))
    }

    fn push<R: Runtime>(&mut self, item: T, rt: &R, _: &mut u64) -> Option<Vec<T>> {
        let weight = (self.weigh)(&item);
        self.add(item, weight, rt)
    }

    fn due<R: Runtime>(&mut self, rt: &R) -> Option<Instant> {
        self.batcher.due(rt)
    }

    fn flush<R: Runtime>(&mut self, rt: &R) -> Option<Vec<T>> {
        self.batcher.flush(rt)
    }
}
