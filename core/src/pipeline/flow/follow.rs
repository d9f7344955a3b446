//! Tracks an item that comes from a [`Source`] or has several outputs, until it has an outcome or its
//! lease is lost.

use std::future::{Future, poll_fn};
use std::mem;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared, select_all};

use super::context::{End, ItemCounts};
use super::dispose::clear;
use crate::pipeline::serving::source::{Failure, Source};
use crate::sync::lock;

/// The source items that an in-flight value came from. An item is done once every value derived from it is done.
#[derive(Clone)]
pub(crate) struct Followed<'a>(Vec<Arc<dyn Follow + 'a>>);

/// A type-erased source item, or a group of them.
trait Follow: Send + Sync {
    /// Waits until a lease is lost. Returns `None` if there are no leases.
    fn lost(&self) -> Option<BoxFuture<'_, ()>>;

    fn end(&self, end: End, failure: Option<&Failure>);
}

impl<'a> Followed<'a> {
    pub(crate) fn new<S: Source>(
        source: &'a S,
        receipt: S::Receipt,
        ended: &'a EndedItems<S::Receipt>,
    ) -> Self {
        let is_lost = AtomicBool::new(false);
        let fate = Mutex::new(None);
        Self(vec![Arc::new(InWork { source, receipt: Some(receipt), is_lost, fate, ended })])
    }

    /// Creates a [`Group`] that counts `weight` items, and passes outcomes on to `parents`.
    pub(super) fn group(weight: u64, counts: &'a ItemCounts, parents: Option<Self>) -> Self {
        let leased = parents.clone().filter(|parents| parents.lost().is_some());
        let lost = leased.map(|leased| {
            let lost = async move {
                if let Some(lost) = leased.lost() {
                    lost.await;
                }
            };
            lost.boxed().shared()
        });
        Self(vec![Arc::new(Group { weight, counts, worst: Mutex::new(None), parents, lost })])
    }

    /// Makes this cheap to clone.
    pub(super) fn condense(&mut self, counts: &'a ItemCounts) {
        if self.0.len() > 1 {
            *self = Self::group(0, counts, Some(Self(mem::take(&mut self.0))));
        }
    }

    pub(super) fn absorb(&mut self, other: Self) {
        for item in other.0 {
            // The outputs of one item are usually adjacent.
            if !self.0.last().is_some_and(|last| Arc::ptr_eq(last, &item)) {
                self.0.push(item);
            }
        }
    }

    /// Waits until one of the leases is lost. Returns `None` if there are no leases.
    pub(super) fn lost(&self) -> Option<BoxFuture<'_, ()>> {
        match &*self.0 {
            [item] => item.lost(),
            _ => Self::any_lost([self].into_iter()),
        }
    }

    /// Like [`lost`](Self::lost), for several values.
    pub(super) fn any_lost<'s>(all: impl Iterator<Item = &'s Self>) -> Option<BoxFuture<'s, ()>>
    where
        'a: 's,
    {
        let mut items: Vec<_> = all.flat_map(|followed| &followed.0).collect();
        items.dedup_by(|a, b| Arc::ptr_eq(a, b));
        let leases: Vec<_> = items.into_iter().filter_map(|item| item.lost()).collect();
        (!leases.is_empty()).then(|| select_all(leases).map(drop).boxed())
    }

    pub(crate) fn end(&self, end: End, failure: Option<&Failure>) {
        self.0.iter().for_each(|item| item.end(end, failure));
    }
}

/// Items that several values were derived from. Each value holds one pointer to the group, however
/// many items it has.
struct Group<'a> {
    /// The number of items to count under the worst outcome.
    weight: u64,
    counts: &'a ItemCounts,
    worst: Mutex<Option<End>>,
    parents: Option<Followed<'a>>,
    /// Watches the parents' leases for all of the values.
    lost: Option<Shared<BoxFuture<'a, ()>>>,
}

impl Follow for Group<'_> {
    fn lost(&self) -> Option<BoxFuture<'_, ()>> {
        self.lost.clone().map(FutureExt::boxed)
    }

    fn end(&self, end: End, failure: Option<&Failure>) {
        if let Some(parents) = &self.parents {
            parents.end(end, failure);
        }
        let mut worst = lock(&self.worst);
        if worst.is_none_or(|worst| severity(end) > severity(worst)) {
            *worst = Some(end);
        }
    }
}

impl Drop for Group<'_> {
    fn drop(&mut self) {
        let worst = lock(&self.worst).unwrap_or(End::Unprocessed);
        self.counts.add_ended(worst, self.weight);
    }
}

/// How an item ended, and why.
type Fate = (End, Option<Failure>);

struct InWork<'a, S: Source> {
    source: &'a S,
    /// `None` once the item is done.
    receipt: Option<S::Receipt>,
    is_lost: AtomicBool,
    /// The worst outcome among the item's outputs so far.
    fate: Mutex<Option<Fate>>,
    ended: &'a EndedItems<S::Receipt>,
}

impl<S: Source> Follow for InWork<'_, S> {
    fn lost(&self) -> Option<BoxFuture<'_, ()>> {
        let receipt = self.receipt.as_ref()?;
        Some(Box::pin(async move {
            self.source.lost(receipt).await;
            self.is_lost.store(true, Ordering::Relaxed);
        }))
    }

    fn end(&self, end: End, failure: Option<&Failure>) {
        // Treat an item with a permanent error as skipped.
        let is_permanent = failure.is_some_and(|failure| failure.is_permanent);
        let end = if is_permanent { End::Skipped } else { end };
        let mut fate = lock(&self.fate);
        if fate.as_ref().is_none_or(|(earlier, _)| severity(end) > severity(*earlier)) {
            *fate = Some((end, failure.cloned()));
        }
    }
}

/// An item with several outputs is retried if one of them failed, and finished only if all were delivered.
const fn severity(end: End) -> u8 {
    match end {
        End::Filtered => 0,
        End::Delivered => 1,
        End::Skipped => 2,
        End::DeadLettered => 3,
        End::Unprocessed => 4,
        End::Failed => 5,
    }
}

impl<S: Source> Drop for InWork<'_, S> {
    fn drop(&mut self) {
        let Some(receipt) = self.receipt.take() else { return };
        let is_lost = *self.is_lost.get_mut();
        let (end, failure) = lock(&self.fate).take().unwrap_or((End::Unprocessed, None));
        lock(&self.ended.0).push(EndedItem { receipt, is_lost, end, failure });
    }
}

/// Finished items that have not been reported to the source yet.
pub(crate) struct EndedItems<T>(Mutex<Vec<EndedItem<T>>>);

pub(crate) struct EndedItem<T> {
    pub(crate) receipt: T,
    pub(crate) is_lost: bool,
    pub(crate) end: End,
    pub(crate) failure: Option<Failure>,
}

impl<T> EndedItems<T> {
    pub(crate) const fn new() -> Self {
        Self(Mutex::new(Vec::new()))
    }

    pub(crate) fn take(&self) -> Vec<EndedItem<T>> {
        mem::take(&mut *lock(&self.0))
    }
}

/// The leases of some items, if their source has leases. Work on the items is dropped when one of them is lost.
pub(crate) struct Lease<'a> {
    pub(crate) lost: Option<BoxFuture<'a, ()>>,
}

impl Lease<'_> {
    /// Whether a lease has been lost. Must not be called again after it returns `true`.
    #[inline]
    pub(crate) fn is_lost(&mut self, cx: &mut Context<'_>) -> bool {
        self.lost.as_mut().is_some_and(|lost| lost.as_mut().poll(cx).is_ready())
    }

    /// Runs `work`. Returns `None` if a lease is lost.
    ///
    /// The caller pins `work`, because futures are large and passing one by value moves it.
    pub(crate) async fn run<F: Future>(
        &mut self,
        mut work: Pin<&mut Option<F>>,
    ) -> Option<F::Output> {
        poll_fn(|cx| {
            self.poll(work.as_mut(), cx, |work, cx| {
                work.as_pin_mut().map_or(Poll::Pending, |work| work.poll(cx))
            })
        })
        .await
    }

    /// Polls `work` with `poll`. If a lease has been lost, drops the work instead and returns `None`.
    #[inline]
    pub(crate) fn poll<F, T>(
        &mut self,
        mut work: Pin<&mut Option<F>>,
        cx: &mut Context<'_>,
        poll: impl FnOnce(Pin<&mut Option<F>>, &mut Context<'_>) -> Poll<T>,
    ) -> Poll<Option<T>> {
        // Check the lease first, so that the work doesn't resume if the lease expired while the process was stalled.
        if self.is_lost(cx) {
            clear(&mut work);
            return Poll::Ready(None);
        }
        poll(work, cx).map(Some)
    }
}
