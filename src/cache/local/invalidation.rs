use std::hash::{BuildHasher, Hash};
use std::mem;
use std::sync::{Arc, Mutex};

use super::ttl_cache::TtlCache;
use crate::event::{Listener, View};
use crate::sync::lock;

/// The keys that an event invalidates; for [`TtlCache::invalidate_on`] and
/// [`LayeredCache::invalidate_on`](crate::cache::LayeredCache::invalidate_on).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Invalidate<K> {
    /// No key.
    Nothing,
    /// These keys.
    Keys(Vec<K>),
    /// All keys.
    All,
}

impl<K> Invalidate<K> {
    /// Creates an `Invalidate::Keys`, converting each item to the cache's key type.
    pub fn keys<Q: Into<K>>(keys: impl IntoIterator<Item = Q>) -> Self {
        Self::Keys(keys.into_iter().map(Into::into).collect())
    }
}

impl<K, V, S> TtlCache<K, V, S>
where
    K: Hash + Eq + Send + Sync + 'static,
    V: Send + Sync + 'static,
    S: BuildHasher + Send + Sync + 'static,
{
    /// Removes the keys that `which` returns for each event.
    ///
    /// This continues until you call [`Listener::off`], drop its [guard](Listener::guarded) or drop the
    /// cache's last clone. The listener doesn't keep the cache alive.
    ///
    /// `events` is an [`EventEmitter`](crate::event::EventEmitter), for events of one type, or a [`View`], for named,
    /// filtered or mapped events. The keys are removed before listeners of normal priority run, so they never see the
    /// old values, even on a concurrent emitter. A load that is in flight when its key is
    /// invalidated is not cached.
    ///
    /// If an emit is cancelled before it gets here, the keys are still removed, unless a handler
    /// has stopped the event. A cancelled emit can therefore remove a value needlessly.
    ///
    /// If one cache loads from another, call this method on the inner cache first. Otherwise, a
    /// read can copy the old value back into the outer cache. If you [pipe](View::pipe) events,
    /// pass the first emitter, because a pipe runs at normal priority.
    ///
    /// # Examples
    ///
    /// ```
    /// use mtaio::cache::Invalidate;
    /// use mtaio::event::Event;
    /// use mtaio::{EventEmitter, TtlCache};
    ///
    /// struct DataUpdated {
    ///     affected_keys: Vec<String>,
    /// }
    ///
    /// impl Event for DataUpdated {
    ///     const NAME: &'static str = "data_updated";
    /// }
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// let cache = TtlCache::builder(100).build(&rt)?;
    /// let emitter = EventEmitter::new();
    /// cache.invalidate_on(&emitter, |event: &DataUpdated| Invalidate::keys(&event.affected_keys));
    ///
    /// cache.insert_many([("a".to_owned(), 1), ("b".to_owned(), 2)]);
    /// let report = emitter.emit(DataUpdated { affected_keys: vec!["a".into()] }).await;
    /// assert_eq!((report.ran, report.failed()), (1, 0));
    /// assert_eq!((cache.get("a"), cache.get("b")), (None, Some(2)));
    /// # Ok::<(), mtaio::ConfigError>(())
    /// # }).unwrap();
    /// ```
    ///
    /// # Several caches for one origin
    ///
    /// If several caches notify each other of their writes, put the name of the writer into the event, and return
    /// [`Invalidate::Nothing`] for a cache's own events, so that its new value stays. To insert that value, take a
    /// [`lease`](Self::lease) before the write to the origin. If another cache reports a change in the meantime, the
    /// lease is revoked.
    pub fn invalidate_on<T>(
        &self,
        events: impl Into<View<T>>,
        which: impl Fn(&T) -> Invalidate<K> + Send + Sync + 'static,
    ) -> Listener
    where
        T: Send + Sync + 'static,
    {
        let cache = self.downgrade();
        let which = Arc::new(which);
        let listener = events.into().on_invalidation(async move |event: &T| {
            let Some(cache) = cache.upgrade() else { return };
            match which(event) {
                Invalidate::Nothing => {}
                Invalidate::All => cache.clear(),
                Invalidate::Keys(keys) => {
                    for key in &keys {
                        cache.invalidate(key);
                    }
                }
            }
        });
        self.inner.event_listeners.add(listener.clone());
        listener
    }
}

/// The listeners of a cache's `invalidate_on` calls, which are removed when the cache is dropped.
#[derive(Default)]
pub(in crate::cache) struct EventListeners(Mutex<Vec<Listener>>);

impl EventListeners {
    pub(in crate::cache) fn add(&self, listener: Listener) {
        let mut all = lock(&self.0);
        if all.len() == all.capacity() {
            // Forget removed listeners before growing. Checking one can drop its handler, which is
            // user code, so do it outside the lock.
            let mut kept = mem::take(&mut *all);
            drop(all);
            kept.retain(Listener::is_listening);

            all = lock(&self.0);
            all.reserve(2 * kept.len());
            all.append(&mut kept);
        }
        all.push(listener);
    }
}

impl Drop for EventListeners {
    fn drop(&mut self) {
        let all = mem::take(&mut *lock(&self.0));
        all.iter().for_each(|listener| drop(listener.off()));
    }
}
