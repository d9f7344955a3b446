//! Batches whose results are matched to their callers by key.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;

use futures_util::FutureExt;
use mtaio_runtime::{DynRuntime, Runtime};

use super::Batcher;
use super::builder::BatcherBuilder;
use super::error::BatcherError;
use super::shared::Results;
use crate::callback::Callback;
use crate::error::Error;
use crate::error::flatten::not_loaded;
use crate::error::flatten::sealed::AsCause;
use crate::sync::KeyedState;

impl<K, V> Batcher<K, Option<V>, Error>
where
    K: Hash + Eq + Clone + Send + 'static,
    V: Clone + Send + 'static,
{
    /// Returns a builder for a batcher that looks up keys, as a DataLoader does.
    ///
    /// `load` gets a batch's keys without duplicates, and returns key-value pairs in any order. Each
    /// caller gets a clone of its key's value, or `None` if there is none. Pairs with other keys are
    /// ignored. If a key has several pairs, its callers get
    /// [`Mismatched`](crate::batch::BatcherError::Mismatched), so collect the rows of a
    /// one-to-many query into a `Vec` per key.
    ///
    /// `load` can fail with a standard error, or one from anyhow, eyre or a box. All callers of the
    /// batch share that error. So each caller gets an [`Error`] that has your error as its source,
    /// as with a cache. Use [`find_cause`](crate::error::find_cause) to get your error. The wrapper
    /// hides your own [`Retryable`](crate::Retryable) implementation, so put retries inside `load`.
    ///
    /// Nothing is cached, and a call never joins a batch that has been sent.
    /// [`max_size`](BatcherBuilder::max_size), [`max_weight`](BatcherBuilder::max_weight) and the
    /// stats count every call, including duplicates.
    ///
    /// # Examples
    ///
    /// ```
    /// use mtaio::batch::Batcher;
    ///
    /// async fn query(ids: Vec<u32>) -> anyhow::Result<Vec<(u32, &'static str)>> {
    ///     assert_eq!(ids, [1, 2]);
    ///     Ok(vec![(1, "ada")]) // The rows of `SELECT .. WHERE id = ANY($1)`.
    /// }
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// let users = Batcher::builder_keyed(&rt, query).build()?;
    /// let found = futures::try_join!(users.call(1), users.call(2), users.call(1))?;
    /// assert_eq!(found, (Some("ada"), None, Some("ada")));
    /// # anyhow::Ok(())
    /// # }).unwrap();
    /// ```
    pub fn builder_keyed<R, F, L, E, Via>(rt: &R, load: F) -> BatcherBuilder<K, Option<V>, Error>
    where
        R: Runtime,
        F: Callback<Vec<K>, Output = Result<L, E>, Future: Send + 'static> + Send + Sync + 'static,
        L: IntoIterator<Item = (K, V)>,
        E: AsCause<Via>,
        Via: 'static,
    {
        let hasher = KeyedState::new(rt);
        let look_up = move |keys: Vec<K>| {
            let (lookup, distinct) = Lookup::new(keys, hasher.clone());
            let distribute = move |loaded: Result<L, E>| match loaded.map_err(Arc::new) {
                Ok(pairs) => lookup.results(pairs),
                Err(cause) => {
                    let error = not_loaded::<E, Via>(cause);
                    let failure = |_| Err(BatcherError::Failed(error.clone()));
                    lookup.callers.iter().map(failure).collect()
                }
            };
            load.clone().call(distinct).map(distribute).boxed()
        };
        BatcherBuilder::new(DynRuntime::new(rt), Box::new(look_up))
    }
}

/// The keys of one batch.
struct Lookup<K> {
    /// Each key's position among the distinct keys.
    positions: HashMap<K, usize, KeyedState>,
    /// The position of each caller's key.
    callers: Vec<usize>,
}

impl<K: Hash + Eq + Clone> Lookup<K> {
    /// Also returns the distinct keys, in the order of their first calls.
    fn new(keys: Vec<K>, hasher: KeyedState) -> (Self, Vec<K>) {
        let mut positions = HashMap::with_capacity_and_hasher(keys.len(), hasher);
        let mut callers = Vec::with_capacity(keys.len());
        let mut distinct = Vec::new();
        for key in keys {
            let position = positions.entry(key).or_insert_with_key(|key| {
                distinct.push(key.clone());
                distinct.len() - 1
            });
            callers.push(*position);
        }
        (Self { positions, callers }, distinct)
    }

    /// Returns each caller's result, in call order. A key with several values fails.
    fn results<V: Clone, E>(
        self,
        pairs: impl IntoIterator<Item = (K, V)>,
    ) -> Results<Option<V>, E> {
        let mut found = vec![(0, None); self.positions.len()];
        for (key, value) in pairs {
            if let Some(&position) = self.positions.get(&key) {
                let (count, last) = &mut found[position];
                *count += 1;
                *last = Some(value);
            }
        }

        let result = |&position: &usize| match &found[position] {
            (0 | 1, value) => Ok(value.clone()),
            (count, _) => Err(BatcherError::Mismatched { inputs: 1, results: *count }),
        };
        self.callers.iter().map(result).collect()
    }
}
