use std::error::Error;
use std::marker::PhantomData;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::TryFutureExt;
use mtaio_runtime::{DynRuntime, Runtime};

use super::Debouncer;
use super::change::Limits;
use super::shared::{Call, OnError, Shared};
use super::state::State;
use crate::callback::Callback;
use crate::config::{ConfigError, check, check_period};
use crate::macros::{clone_fields, debug_shows};
use crate::sync::{KeyedState, Signal};
use crate::time::{Backoff, Jitter};

const DEFAULT_BACKOFF: Backoff = Backoff::exponential(Duration::from_secs(1))
    .with_max(Duration::from_secs(30))
    .with_jitter(Jitter::Full);

/// Builds a [`Debouncer`].
#[must_use = "a builder does nothing until it is built"]
pub struct DebouncerBuilder<K, V> {
    rt: DynRuntime,
    name: Option<String>,
    limits: Limits,
    backoff: Backoff,
    on_error: Option<Arc<OnError<K>>>,
    values: PhantomData<fn(V)>,
}

impl<K, V> Debouncer<K, V> {
    /// Returns a builder. A key is due once it has had no [`put`](Self::put) for `quiet`.
    ///
    /// A key that keeps changing is due `max_delay` after its oldest change that no call has seen.
    /// With `None`, such a key is saved only by a flush or the shutdown. Pass `None` only if the
    /// silence itself is what you wait for, as when you detect devices that have stopped reporting.
    #[doc(alias("max_delay", "max_wait"))]
    pub fn builder<R: Runtime>(
        rt: &R,
        quiet: Duration,
        max_delay: impl Into<Option<Duration>>,
    ) -> DebouncerBuilder<K, V> {
        let max_delay = max_delay.into();
        DebouncerBuilder {
            rt: DynRuntime::new(rt),
            name: None,
            limits: Limits { quiet, max_delay, max_keys: 10_000, concurrency: None },
            backoff: DEFAULT_BACKOFF,
            on_error: None,
            values: PhantomData,
        }
    }
}

impl<K, V> DebouncerBuilder<K, V> {
    /// Adds a `debouncer` field with this name to the debouncer's log events. Default: no field.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = Some(name.into());
        self
    }

    /// Sets the maximum number of keys with unsaved values. At the limit,
    /// [`put`](Debouncer::put) rejects new keys, but still replaces values. Default: 10,000.
    ///
    /// The values that are kept after a [`GiveUp`](crate::GiveUp) never block a put. At the limit,
    /// the oldest of them is evicted with a warning, and is then missing from the reports.
    pub const fn max_keys(mut self, keys: usize) -> Self {
        self.limits.max_keys = keys;
        self
    }

    /// Sets the maximum number of calls that run concurrently. Default: no limit.
    ///
    /// Each call gets the value that is newest when its turn comes. Prefer this to a limiter inside
    /// the function, where a call keeps its value while it waits.
    ///
    /// It doesn't limit the rate: calls that fail quickly free their slots quickly, so only the
    /// [`backoff`](Self::backoff) spaces out their retries.
    ///
    /// Keys get a slot in the order in which they became due, so a flush doesn't skip the queue. A
    /// key holds no slot during its backoff. Calls that hang keep their slots, so give the function
    /// a timeout.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    /// use mtaio::batch::Debouncer;
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// let index = async |(_id, _title): (u64, &str)| anyhow::Ok(());
    /// let quiet = Duration::from_secs(2);
    /// let search = Debouncer::builder(&rt, quiet, 5 * quiet).concurrency(8).build(index)?;
    /// for id in 0..1_000 {
    ///     search.put(id, "Green tea")?;
    /// }
    ///
    /// let stale = search.flush(Duration::from_mins(1)).await; // Eight calls at a time.
    /// anyhow::ensure!(stale.is_empty(), "not indexed: {stale:?}");
    /// # anyhow::Ok(())
    /// # }).unwrap();
    /// ```
    pub const fn concurrency(mut self, calls: usize) -> Self {
        self.limits.concurrency = Some(calls);
        self
    }

    /// Sets the delays before a key's retries. An error can ask for a longer delay with
    /// [`RetryAfter`](crate::RetryAfter), up to an hour. Default: exponential from 1 s to 30 s,
    /// with full jitter.
    pub const fn backoff(mut self, backoff: Backoff) -> Self {
        self.backoff = backoff;
        self
    }

    /// Calls `hook` with the key and the error of every call that fails or panics. It runs in the
    /// call's task, so it must not block.
    ///
    /// The error was converted into a box, which hides the type of an `anyhow::Error`'s outermost
    /// error from a downcast. If you need to match on that type, do so inside your function.
    ///
    /// With or without a hook, the `tracing` feature logs failures, though without their keys.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    /// use mtaio::batch::Debouncer;
    /// use mtaio::{GiveUp, with_causes};
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// let quiet = Duration::from_secs(2);
    /// let autosave = Debouncer::<u64, &str>::builder(&rt, quiet, 5 * quiet)
    ///     .on_error(|document, error| {
    ///         let next = if GiveUp::is_in(error) { "not retried" } else { "retried" };
    ///         eprintln!("document {document} is {next}: {}", with_causes(error));
    ///     })
    ///     .build(async |_| Err(GiveUp::new("the document was deleted")))?;
    ///
    /// autosave.put(7, "Hello")?;
    /// assert_eq!(autosave.flush(Duration::from_secs(5)).await, [7]);
    /// assert_eq!(autosave.stats().gave_up, 1);
    /// # anyhow::Ok(())
    /// # }).unwrap();
    /// ```
    pub fn on_error(
        mut self,
        hook: impl Fn(&K, &(dyn Error + 'static)) + Send + Sync + 'static,
    ) -> Self {
        self.on_error = Some(Arc::new(hook));
        self
    }

    /// Builds a debouncer that calls `f` with a key and its newest value, as a pair.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if the quiet period or `max_delay` is zero or more than 100 years, if
    /// `max_delay` is less than the quiet period, if `max_keys` or `concurrency` is zero, or if the
    /// backoff is [invalid](Backoff::validate).
    pub fn build<F, E>(self, f: F) -> Result<Debouncer<K, V>, ConfigError>
    where
        F: Callback<(K, V), Output = Result<(), E>, Future: Send + 'static> + Send + Sync + 'static,
        E: Into<Box<dyn Error + Send + Sync>> + 'static,
    {
        self.build_boxed(Box::new(move |pair| Box::pin(f.clone().call(pair).map_err(E::into))))
    }

    fn build_boxed(self, f: Box<Call<K, V>>) -> Result<Debouncer<K, V>, ConfigError> {
        let Self { rt, name, limits, backoff, on_error, .. } = self;
        check_period("quiet", limits.quiet)?;
        check_period("max_delay", limits.max_delay)?;
        if let Some(delay) = limits.max_delay {
            check(delay >= limits.quiet, "max_delay", format!("{delay:?}"), "at least `quiet`")?;
        }
        check(limits.max_keys > 0, "max_keys", limits.max_keys, "1 or more")?;
        check(limits.concurrency != Some(0), "concurrency", 0, "1 or more")?;
        backoff.validate()?;

        Ok(Debouncer(Arc::new(Shared {
            hasher: KeyedState::new(&rt),
            state: Mutex::new(State::new(limits)),
            rt,
            name,
            f,
            on_error,
            backoff,
            cancelling: Signal::new(),
            progressed: Signal::new(),
        })))
    }
}

clone_fields! {
    [K, V] DebouncerBuilder[K, V] { rt, name, limits, backoff, on_error, values }
}
debug_shows! {
    [K, V] DebouncerBuilder[K, V] { limits: limits, backoff: backoff }
}
