//! The cache as a stage of a [`Policy`](crate::policy::Policy).

use std::borrow::Borrow;
use std::hash::{BuildHasher, Hash};
use std::sync::Arc;

use super::ttl_cache::TtlCache;
use crate::cache::error::LoadError;
use crate::macros::{clone_fields, debug_shows};
use crate::policy::{
    Around, Attempt, Builder, KeyStage, Listener, Next, Once, Plan, PolicyError, StageKind,
    Stageable,
};
use crate::sync::KeyedState;

/// The stage added by [`Builder::cache`]. Run a policy that has this stage with
/// [`run_for`](crate::policy::Policy::run_for), which takes the cache key.
pub struct CacheStage<K, V, S = KeyedState> {
    cache: Arc<TtlCache<K, V, S>>,
}

impl<S, L: Listener + Clone> Builder<S, L> {
    /// Returns the cached result for the key that the policy is [run for](crate::policy::Policy::run_for), or runs the
    /// inner stages and caches their result.
    ///
    /// Concurrent calls for a key are coalesced into one run of the inner stages. The outer stages run for each caller.
    /// An outer deadline therefore ends only its own caller's wait, and the inner stages don't see it, so give them a
    /// [`timeout`](Self::timeout).
    ///
    /// # Examples
    ///
    /// ```
    /// use std::sync::Arc;
    /// use std::time::Duration;
    /// use mtaio::TtlCache;
    /// use mtaio::policy::{Policy, Retry};
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// # async fn seats(tailnum: &str) -> Result<u32, String> { Ok(tailnum.len() as u32) }
    /// let cache = Arc::new(TtlCache::<String, u32>::builder(512).build(&rt)?);
    /// let retry = Retry::builder().give_up_if(|error: &String| error == "unknown plane").build()?;
    /// let policy = Policy::builder(&rt)
    ///     .deadline(Duration::from_secs(5))
    ///     .cache(&cache)
    ///     .retry(retry)
    ///     .timeout(Duration::from_secs(1))
    ///     .build()?;
    ///
    /// for _ in 0..2 {
    ///     let seats = policy.run_for("N14228", async |_| seats("N14228").await);
    ///     assert_eq!(seats.await, Ok(6));
    /// }
    /// assert_eq!((cache.stats().loads, cache.stats().hits), (1, 1));
    /// # Ok::<(), mtaio::ConfigError>(())
    /// # }).unwrap();
    /// ```
    pub fn cache<K, V, H>(
        self,
        cache: &Arc<TtlCache<K, V, H>>,
    ) -> Builder<Around<S, CacheStage<K, V, H>>, L> {
        self.stage(CacheStage { cache: Arc::clone(cache) })
    }
}

impl<Q, K, T, E, H> KeyStage<Q, T, E> for CacheStage<K, T, H>
where
    Q: Hash + Eq + ToOwned<Owned = K> + Sync + ?Sized,
    K: Hash + Eq + Clone + Borrow<Q> + Send + Sync,
    T: Clone + Send + Sync + 'static,
    E: Clone + Send + Sync + 'static,
    H: BuildHasher + Send + Sync,
{
    #[inline]
    async fn call_key<N: Next<T, E>>(
        &self,
        key: &Q,
        attempt: Attempt,
        next: N,
    ) -> Result<T, PolicyError<E>> {
        let loaded = self.cache.get_or_load(key, || next.call(attempt)).await;
        loaded.map_err(|error| match error {
            LoadError::Failed(error) => Arc::unwrap_or_clone(error),
            LoadError::Elapsed(elapsed) => PolicyError::Elapsed(elapsed),
        })
    }
}

impl<K, V, S> Stageable for CacheStage<K, V, S>
where
    K: Send + Sync,
    V: Send + Sync,
    S: Send + Sync,
{
    type Calls = Once;

    fn describe(&self, plan: &mut Plan) {
        plan.add_stage(StageKind::Cache);
    }
}

clone_fields! { [K, V, S] CacheStage[K, V, S] { cache } }
debug_shows! { [K, V, S] CacheStage[K, V, S] { cache: cache } }
