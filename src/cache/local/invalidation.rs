use std::hash::{BuildHasher, Hash};
use std::sync::{Arc, OnceLock};

use super::ttl_cache::TtlCache;
use crate::event::{Listener, Priority, View};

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
    /// This continues until you call [`Listener::off`], drop its [guard](Listener::guarded) or drop the cache. The
    /// listener doesn't keep the cache alive.
    ///
    /// `events` is an [`EventEmitter`](crate::event::EventEmitter), for events of one type, or a [`View`], for named,
    /// filtered or mapped events. The keys are removed before listeners of normal priority run, so they never see the
    /// old values. A load that is in flight when its key is invalidated is not cached.
    ///
    /// If one cache loads from another, call this method on the inner cache first. Otherwise, a
    /// read can copy the old value back into the outer cache. If you [pipe](View::pipe) events,
    /// pass the first emitter, because a pipe runs at normal priority.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::sync::Arc;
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
    /// let (cache, emitter) = (Arc::new(TtlCache::builder(100).build(&rt)?), EventEmitter::new());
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
        self: &Arc<Self>,
        events: impl Into<View<T>>,
        which: impl Fn(&T) -> Invalidate<K> + Send + Sync + 'static,
    ) -> Listener
    where
        T: Send + Sync + 'static,
    {
        let cache = Arc::downgrade(self);
        let which = Arc::new(which);
        let own = Arc::new(OnceLock::<Listener>::new());
        let known = Arc::clone(&own);
        let listener = events.into().on_with(Priority::HIGH, async move |event: &T| {
            let Some(cache) = cache.upgrade() else {
                // The cache has been dropped, so unregister this listener.
                drop(known.get().map(Listener::off));
                return;
            };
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
        own.get_or_init(|| listener).clone()
    }
}
