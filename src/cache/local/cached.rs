use std::hash::{BuildHasher, Hash};

use super::ttl_cache::TtlCache;
use crate::cache::error::LoadError;
use crate::callback::Callback;
use crate::macros::{clone_fields, debug_shows};
use crate::retryable::as_error::AsError;
use crate::sync::KeyedState;

/// Caches the results of the function `f`. `key` returns the cache key for an argument.
///
/// # Examples
///
/// ```
/// use mtaio::TtlCache;
/// use mtaio::cache::cached;
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// let lengths = TtlCache::builder(100).build(&rt)?;
/// let length = cached(&lengths, |word: &String| word.clone(), async |word: String| {
///     Ok::<_, std::io::Error>(word.len())
/// });
/// assert_eq!(length.call("hello".into()).await.unwrap(), 5);
/// assert_eq!(length.call("hello".into()).await.unwrap(), 5);
/// assert_eq!((lengths.stats().loads, lengths.stats().hits), (1, 1));
/// # Ok::<(), mtaio::ConfigError>(())
/// # }).unwrap();
/// ```
#[doc(alias = "memoize")]
pub fn cached<K, V, S, A, Key, F>(
    cache: &TtlCache<K, V, S>,
    key: Key,
    f: F,
) -> Cached<K, V, Key, F, S>
where
    Key: Fn(&A) -> K,
    F: Callback<A>,
{
    Cached { cache: cache.clone(), key, f }
}

/// A function whose results are cached, returned by [`cached`].
pub struct Cached<K, V, Key, F, S = KeyedState> {
    cache: TtlCache<K, V, S>,
    key: Key,
    f: F,
}

impl<K, V, Key, F, S> Cached<K, V, Key, F, S>
where
    K: Hash + Eq + Clone + Send + Sync + 'static,
    V: Clone + Send + Sync + 'static,
    S: BuildHasher + Send + Sync + 'static,
{
    /// Returns the cached result for `arg`, or calls the function and caches its result. Concurrent calls
    /// with the same key share one call of the function, as in [`get_or_refresh`](TtlCache::get_or_refresh).
    ///
    /// # Errors
    ///
    /// The same as [`get_or_load`](TtlCache::get_or_load).
    ///
    /// # Cancel safety
    ///
    /// The same as [`get_or_refresh`](TtlCache::get_or_refresh).
    pub async fn call<A, E, Via>(&self, arg: A) -> Result<V, LoadError<E>>
    where
        A: Send + 'static,
        E: AsError<Via> + Send + Sync + 'static,
        Key: Fn(&A) -> K,
        F: Callback<A, Output = Result<V, E>> + Send + 'static,
        F::Future: Future<Output = Result<V, E>> + Send + 'static,
    {
        let key = (self.key)(&arg);
        let f = self.f.clone();
        self.cache.get_or_refresh(&key, move || call(f, arg)).await
    }

    /// Returns the cache.
    pub const fn cache(&self) -> &TtlCache<K, V, S> {
        &self.cache
    }
}

/// Hides the type of the callback's future. The compiler can't prove that a caller that holds it is `Send` if `A` has a
/// lifetime.
fn call<F, A, T>(f: F, arg: A) -> impl Future<Output = T> + Send
where
    F: Callback<A, Output = T, Future: Send>,
{
    f.call(arg)
}

clone_fields! { [K, V, Key: Clone, F: Clone, S] Cached[K, V, Key, F, S] { cache, key, f } }
debug_shows! { [K, V, Key, F, S] Cached[K, V, Key, F, S] { cache: cache } }
