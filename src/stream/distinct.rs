use std::collections::{HashSet, VecDeque};
use std::hash::Hash;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_util::Stream;
use futures_util::stream::{Fuse, StreamExt as _};
use mtaio_runtime::__private::RandomKeys;
use mtaio_runtime::Coop;
use pin_project_lite::pin_project;

use crate::config::{ConfigError, check};
use crate::macros::debug_shows;

pin_project! {
    /// The stream returned by [`StreamExt::distinct`](super::StreamExt::distinct) and
    /// [`StreamExt::distinct_by`](super::StreamExt::distinct_by).
    #[must_use = "streams do nothing unless polled"]
    pub struct Distinct<S, K, KeyOf> {
        #[pin]
        source: Fuse<S>,
        key_of: KeyOf,
        memory: usize,
        // The keys of the last items that were returned, oldest first.
        order: VecDeque<K>,
        keys: HashSet<K, RandomKeys>,
        dropped: u64,
        coop: Coop,
    }
}

impl<S: Stream, K, KeyOf> Distinct<S, K, KeyOf> {
    pub(super) fn new(source: S, memory: usize, key_of: KeyOf) -> Result<Self, ConfigError> {
        check(memory > 0, "memory", memory, "1 or more")?;
        let source = source.fuse();
        let order = VecDeque::new();
        let keys = HashSet::default();
        Ok(Self { source, key_of, memory, order, keys, dropped: 0, coop: Coop::new() })
    }

    /// Returns how many items were dropped as duplicates.
    pub const fn dropped(&self) -> u64 {
        self.dropped
    }
}

impl<S, K, KeyOf> Stream for Distinct<S, K, KeyOf>
where
    S: Stream,
    K: Hash + Eq + Clone,
    KeyOf: FnMut(&S::Item) -> K,
{
    type Item = S::Item;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<S::Item>> {
        let mut this = self.project();
        loop {
            ready!(this.coop.poll_proceed(cx));
            let Some(item) = ready!(this.source.as_mut().poll_next(cx)) else {
                return Poll::Ready(None);
            };
            this.coop.next();
            let key = (this.key_of)(&item);
            if this.keys.insert(key.clone()) {
                if this.order.len() == *this.memory
                    && let Some(oldest) = this.order.pop_front()
                {
                    this.keys.remove(&oldest);
                }
                this.order.push_back(key);
                return Poll::Ready(Some(item));
            }
            *this.dropped += 1;
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (0, self.source.size_hint().1)
    }
}

debug_shows! { [S, K, KeyOf] Distinct[S, K, KeyOf] { dropped: dropped } }
