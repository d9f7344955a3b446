//! Debouncing per key.
//!
//! `state.rs` has the rules, without any waiting. One task (`timer.rs`) waits for all keys in the
//! order of `agenda.rs`, and spawns a task for each call (`save.rs`). A key isn't in the agenda
//! during its call, so its calls can't overlap.

mod agenda;
mod builder;
mod change;
#[cfg(feature = "scope")]
mod close;
mod entry;
mod error;
mod flushes;
mod given_up;
mod running;
mod save;
mod shared;
mod state;
mod stats;
mod timer;

use std::borrow::Borrow;
use std::hash::{BuildHasher, Hash};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select;
use mtaio_runtime::{Coop, Runtime, RuntimeExt};

pub use self::builder::DebouncerBuilder;
use self::change::{Change, Displaced};
pub use self::error::DebouncerError;
use self::shared::{Flush, Shared};
use self::state::State;
pub use self::stats::DebouncerStats;
use crate::contain::discard;
#[cfg(feature = "keyed")]
use crate::keyed::InUse;
use crate::log;
use crate::macros::{clone_fields, debug_shows};
use crate::sync::{count_handle, lock};
use crate::time::{start_time, timeout};

/// Calls a function with each key's newest value, once that key has stopped changing. Use it to
/// autosave documents, or to sync edited records.
///
/// A key is *due*, or ready to be saved, when it has had no [`put`](Self::put) for the *quiet
/// period* that you pass to [`builder`](Self::builder). A key that keeps changing is due
/// `max_delay` after its oldest unsaved change. Calls for one key never overlap. Keys wait for each
/// other only if you limit the [`concurrency`](DebouncerBuilder::concurrency).
///
/// A call that fails or panics is retried with the key's newest value until it succeeds. Calls
/// inherit no deadline: to limit their duration, run a [`Policy`](crate::policy::Policy) inside the
/// function.
///
/// To stop the retries, return a [`GiveUp`](crate::GiveUp), which also counts among the error's
/// sources. The debouncer keeps the value, and flushes and the shutdown report it as unsaved, until
/// it is replaced, [removed](Self::remove) or [evicted](DebouncerBuilder::max_keys). The debouncer
/// doesn't see your own [`Retryable`](crate::Retryable) implementation, so it retries your permanent
/// errors unless you wrap them in a `GiveUp`.
///
/// Clones share the values, and dropping the last clone doesn't stop their calls and retries.
/// Values are only in memory, so call [`shutdown`](Self::shutdown) before the process exits, or
/// [add](crate::ResourceScope::add) a clone to a scope.
///
/// A key's `Eq` and `Borrow` impls run under a lock, so they must not use the debouncer.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
/// use mtaio::batch::Debouncer;
///
/// async fn save((document, text): (u64, &str)) -> anyhow::Result<()> {
///     assert_eq!((document, text), (7, "Hello"));
///     Ok(())
/// }
///
/// # use mtaio::RuntimeExt;
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// let quiet = Duration::from_secs(2);
/// let max_delay = Duration::from_secs(10); // Saves a document that keeps changing.
/// let autosave = Debouncer::builder(&rt, quiet, max_delay).build(save)?;
/// autosave.put(7, "Hel")?;
/// autosave.put(7, "Hello")?;
///
/// rt.sleep(Duration::from_secs(3)).await;
/// assert_eq!(autosave.stats().calls, 1);
/// # anyhow::Ok(())
/// # }).unwrap();
/// ```
#[doc(alias("autosave", "write-behind", "coalesce"))]
pub struct Debouncer<K, V>(Arc<Shared<K, V>>);

impl<K, V> Debouncer<K, V>
where
    K: Hash + Eq + Clone + Send + Sync + 'static,
    V: Clone + Send + Sync + 'static,
{
    /// Replaces the value of `key`, and restarts its quiet period. This never waits.
    ///
    /// A put spawns a task if no key is waiting or being saved. So to put from threads outside
    /// tokio, build the debouncer with `Tokio::current()`. With `CurrentTokio`, such a put fails on
    /// those threads. With `StrictTokio`, it panics, and every later put fails, on any thread.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    /// use mtaio::batch::Debouncer;
    /// use mtaio::RuntimeExt;
    ///
    /// # async fn save_with_timeout(_: (u64, &str)) -> anyhow::Result<()> { Ok(()) }
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// let quiet = Duration::from_secs(2);
    /// let autosave = Debouncer::builder(&rt, quiet, 5 * quiet).build(save_with_timeout)?;
    /// for text in ["H", "Hel", "Hello"] {
    ///     autosave.put(7, text)?;
    ///     rt.sleep(Duration::from_secs(1)).await;
    /// }
    /// assert_eq!(autosave.stats().calls, 0); // Each put restarted the quiet period.
    ///
    /// rt.sleep(Duration::from_secs(2)).await;
    /// assert_eq!(autosave.stats().calls, 1);
    /// # anyhow::Ok(())
    /// # }).unwrap();
    /// ```
    ///
    /// # Errors
    ///
    /// [`DebouncerError`], which contains the value, if the key is new and
    /// [`max_keys`](DebouncerBuilder::max_keys) others have unsaved values, or if the debouncer or
    /// its runtime has shut down.
    pub fn put(&self, key: K, value: V) -> Result<(), DebouncerError<V>> {
        let shared = &self.0;
        let mut change = Change {
            at: start_time(&shared.rt),
            hash: shared.hasher.hash_one(&key),
            key: Some(key),
            value: Some(value),
            replaced: None,
            displaced: None,
        };

        let (result, hung) =
            shared.update(|state| (state.put(&mut change), state.take_hung(change.at)));
        if let Some(running_for) = hung {
            log::debounced_call_may_be_hung(shared.name.as_deref(), running_for);
        }

        let result = result.unwrap_or_else(|| timer::spawn(shared, &mut change));
        if let Some(Displaced { entry, evicted }) = change.displaced {
            if let Some(total) = evicted.filter(|total| total.is_power_of_two()) {
                log::debounced_value_evicted(shared.name.as_deref(), total);
            }
            discard(entry);
        }

        // Only a put that is accepted gives its value away.
        change.value.map_or(Ok(()), |value| result.map_err(|error| error.with_value(value)))
    }

    /// Withdraws the unsaved value of `key`, and waits for the key's running call to end.
    ///
    /// Await it before you delete a record, so that no save restores it. The running call may still
    /// store its value, but it isn't retried. Reject further edits first, since a later put is
    /// saved as usual.
    ///
    /// Returns the withdrawn value, unless that value or a newer value was saved during the wait.
    /// The wait has no time limit and ignores an inherited deadline, so give your function a
    /// timeout. Your function must not await `remove`, even for another key, since that can
    /// deadlock.
    ///
    /// # Cancel safety
    ///
    /// It does nothing until it is polled. After that, dropping the future drops the value, and the
    /// call may still be running: call it again before you delete the record.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    /// use mtaio::batch::Debouncer;
    ///
    /// # async fn save(_: (u64, &str)) -> anyhow::Result<()> { Ok(()) }
    /// # async fn delete(_: u64) -> anyhow::Result<()> { Ok(()) }
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// let quiet = Duration::from_secs(2);
    /// let autosave = Debouncer::builder(&rt, quiet, 5 * quiet).build(save)?;
    /// autosave.put(7, "Hello")?;
    ///
    /// delete(7).await?; // If this fails, the record keeps its last edit.
    /// assert_eq!(autosave.remove(&7).await, Some("Hello"));
    /// delete(7).await?; // A save may have restored it in the meantime.
    /// # anyhow::Ok(())
    /// # }).unwrap();
    /// ```
    ///
    /// [Batching and debouncing: Deleting a record] adds the timeouts.
    ///
    /// [Batching and debouncing: Deleting a record]: ../../mtaio/guide/batching/index.html#recipes
    #[doc(alias("cancel", "withdraw"))]
    pub async fn remove<Q>(&self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
        Q: Hash + Eq + ?Sized,
    {
        let shared = &*self.0;
        let hash = shared.hasher.hash_one(key);
        let withdrawal = shared.update(|state| state.withdraw(hash, key));
        if let Some(withdrawal) = &withdrawal {
            shared.announce(Some(&withdrawal.watch));
        }
        Coop::new().await;

        let withdrawal = withdrawal?;
        let watch = &withdrawal.watch;
        if let Some(put) = withdrawal.running {
            watch.changed.until(|| !lock(&shared.state).is_running(watch, put)).await;
        }

        let unsaved = withdrawal.unsaved.filter(|unsaved| !watch.has_saved(unsaved.newest))?;
        Some(Arc::unwrap_or_clone(unsaved.value))
    }

    /// Saves the values that have been put so far, without waiting for their quiet periods. Returns
    /// the keys that weren't saved, starting with the key that has been unsaved the longest.
    ///
    /// A flush retries failing keys immediately and restarts their backoff, even after a
    /// [`RetryAfter`](crate::RetryAfter). It waits for at most `limit`, or until the inherited
    /// deadline. Calls and retries continue after the flush has returned. Later puts are debounced
    /// as usual, and the flush doesn't wait for them. If the runtime is gone, the flush returns
    /// immediately.
    ///
    /// A value that is [removed](Self::remove) meanwhile is neither awaited nor reported.
    ///
    /// # Cancel safety
    ///
    /// Once polled, the values are saved even if the future is dropped.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    /// use mtaio::batch::Debouncer;
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// let index = async |(_id, _title): (u64, &str)| anyhow::Ok(());
    /// let quiet = Duration::from_mins(1);
    /// let search = Debouncer::builder(&rt, quiet, 5 * quiet).build(index)?;
    /// search.put(7, "Green tea")?;
    ///
    /// let stale = search.flush(Duration::from_secs(5)).await;
    /// anyhow::ensure!(stale.is_empty(), "not indexed: {stale:?}");
    /// assert_eq!(search.stats().calls, 1);
    /// # anyhow::Ok(())
    /// # }).unwrap();
    /// ```
    #[must_use = "the values of these keys were not saved"]
    pub async fn flush(&self, limit: Duration) -> Vec<K> {
        let flush = Flush::begin(&self.0);
        Coop::new().await;

        // Whether it timed out or not, the keys tell what is missing.
        let _ = timeout(&self.0.rt, limit, flush.ended()).await;
        flush.unsaved().into_iter().map(Arc::unwrap_or_clone).collect()
    }

    /// Saves the value of `key` without waiting for its quiet period, as for a Save button.
    ///
    /// Like [`flush`](Self::flush), it retries a failing key immediately, even after a
    /// [`RetryAfter`](crate::RetryAfter), and waits for at most `limit` or until the inherited
    /// deadline. Other keys keep their quiet periods and backoffs.
    ///
    /// Returns `true` once the key's value or a newer one is saved, or if it has no unsaved value.
    /// Returns `false` if the time runs out, if the value is removed meanwhile, or if its call has
    /// returned a [`GiveUp`](crate::GiveUp), even earlier. Such a value isn't retried.
    ///
    /// # Cancel safety
    ///
    /// Once polled, the value is saved even if the future is dropped.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    /// use mtaio::batch::Debouncer;
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// let save = async |_: (u64, &str)| anyhow::Ok(());
    /// let quiet = Duration::from_mins(1);
    /// let autosave = Debouncer::builder(&rt, quiet, 5 * quiet).build(save)?;
    /// autosave.put(7, "Hello")?;
    ///
    /// let is_saved = autosave.flush_key(&7, Duration::from_secs(5)).await;
    /// anyhow::ensure!(is_saved, "document 7 was not saved");
    /// # anyhow::Ok(())
    /// # }).unwrap();
    /// ```
    #[must_use = "`false` means that the value was not saved"]
    pub async fn flush_key<Q>(&self, key: &Q, limit: Duration) -> bool
    where
        K: Borrow<Q>,
        Q: Hash + Eq + ?Sized,
    {
        let Shared { rt, state, hasher, .. } = &*self.0;
        let hash = hasher.hash_one(key);
        let flushed = self.0.update(|state| state.flush_key(hash, key));
        Coop::new().await;

        let Some((watch, put)) = flushed else { return true };
        let settled = watch.changed.until(|| !lock(state).is_pending(&watch, put));
        let _ = timeout(rt, limit, settled).await;
        watch.has_saved(put)
    }

    /// Rejects new puts on all clones, saves each unsaved key without delay, and returns the keys
    /// and values that weren't saved, longest unsaved first.
    ///
    /// Calls that fail are retried, with a backoff that starts over, so an outage takes the whole
    /// `limit`. After that, running calls are cancelled and their values are returned, although
    /// they may have been stored. No call runs once this has returned. An inherited deadline
    /// doesn't shorten the wait. If the runtime is gone, it returns immediately.
    ///
    /// With limited [`concurrency`](DebouncerBuilder::concurrency), keys that get no free slot in
    /// time are returned without a last call.
    ///
    /// # Cancel safety
    ///
    /// Once polled, puts are rejected and the calls continue even if the future is dropped,
    /// though without the limit. Call it again for the result: each call returns all unsaved
    /// values.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    /// use mtaio::batch::Debouncer;
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// let save = async |_: (u64, &str)| Err("the store is down");
    /// let quiet = Duration::from_secs(2);
    /// let autosave = Debouncer::builder(&rt, quiet, 5 * quiet).build(save)?;
    /// autosave.put(7, "Hello")?;
    ///
    /// assert_eq!(autosave.shutdown(Duration::from_secs(5)).await, [(7, "Hello")]);
    /// assert_eq!(autosave.put(7, "Too late").unwrap_err().into_inner(), "Too late");
    /// # anyhow::Ok(())
    /// # }).unwrap();
    /// ```
    #[doc(alias("close", "drain", "graceful shutdown"))]
    #[must_use = "these values were not saved"]
    pub async fn shutdown(&self, limit: Duration) -> Vec<(K, V)> {
        let shared = &*self.0;
        shared.update(State::close);
        Coop::new().await;

        select(pin!(shared.idle()), pin!(shared.rt.sleep(limit))).await;
        shared.cancel();
        shared.idle().await;

        let unsaved = lock(&shared.state).report_unsaved();
        unsaved.iter().map(|(key, value)| (K::clone(key), V::clone(value))).collect()
    }
}

impl<K, V> Debouncer<K, V> {
    /// Returns the number of unsaved keys, and the debouncer's counters.
    pub fn stats(&self) -> DebouncerStats {
        let now = self.0.rt.now();
        lock(&self.0.state).stats(now)
    }
}

#[cfg(feature = "keyed")]
impl<K, V> InUse for Debouncer<K, V> {
    fn is_in_use(&self) -> bool {
        count_handle(&self.0);
        self.stats().unsaved > 0
    }
}

clone_fields! { [K, V] Debouncer[K, V] { 0 } }
debug_shows! { [K, V] Debouncer[K, V] { stats: stats() } }
