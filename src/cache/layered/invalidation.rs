//! Removes keys from both layers when an event is emitted.

use std::error::Error;
use std::hash::Hash;
use std::sync::Arc;

use super::layered_cache::LayeredCache;
use crate::cache::local::invalidation::Invalidate;
use crate::event::{Listener, View};

impl<K, V> LayeredCache<K, V>
where
    K: Hash + Eq + Clone + Send + Sync + 'static,
    V: Clone + Send + Sync + 'static,
{
    /// Removes the keys that `which` returns for each event, from the near cache and from the nodes.
    ///
    /// The emit waits for the nodes, and reports their errors. A removal of keys that fails or is
    /// cancelled is [replayed](Self::remove). [`Invalidate::All`] isn't, so emit that event again.
    ///
    /// In other respects, it works like
    /// [`TtlCache::invalidate_on`](crate::cache::TtlCache::invalidate_on).
    ///
    /// # Examples
    ///
    /// ```
    /// use mtaio::EventEmitter;
    /// use mtaio::cache::{DistributedCache, Invalidate, LayeredCache, MemoryNode};
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// let node = MemoryNode::new(&rt, 1 << 20)?;
    /// let invalidations = node.invalidations(10_000)?;
    /// let remote = DistributedCache::<u32, u32>::builder().namespace("prices");
    /// let remote = remote.node("cache-1", node).build(&rt)?;
    /// let prices = LayeredCache::builder(&remote).invalidations(invalidations).build()?;
    /// let emitter = EventEmitter::new();
    /// prices.invalidate_on(emitter.named::<u32>("price.changed"), |id| Invalidate::keys([*id]));
    ///
    /// prices.insert(&7, &400).await?;
    /// assert!(emitter.emit_named("price.changed", 7_u32).await.is_ok());
    /// assert_eq!(prices.get(&7).await?, None);
    /// # anyhow::Ok(())
    /// # }).unwrap();
    /// ```
    pub fn invalidate_on<T>(
        &self,
        events: impl Into<View<T>>,
        which: impl Fn(&T) -> Invalidate<K> + Send + Sync + 'static,
    ) -> Listener
    where
        T: Send + Sync + 'static,
    {
        let cache = Arc::downgrade(&self.0);
        let which = Arc::new(which);
        let listener = events.into().on_invalidation(move |event: &T| {
            let found = cache.upgrade().map(|cache| (Self(cache, None), which(event)));
            async move {
                match found {
                    Some((cache, Invalidate::Keys(keys))) => cache.remove_many(&keys).await?,
                    Some((cache, Invalidate::All)) => cache.clear().await?,
                    Some((_, Invalidate::Nothing)) | None => {}
                }
                Ok::<(), Box<dyn Error + Send + Sync>>(())
            }
        });
        self.0.local.inner.event_listeners.add(listener.clone());
        listener
    }
}
