//! The registry's methods that register collectors and call them.

use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::collection::Collection;
use super::collector::{Collector, CollectorId};
use super::stats::Stats;
use crate::config::ConfigError;
use crate::contain::{contain, discard};
use crate::keyed::PerKey;
use crate::log;
use crate::monitor::metrics::registry::Registry;
use crate::sync::{SortedSet, lock};

/// The number of collector checks that each registration adds to the budget. This keeps the cost of a flood of rejected
/// registrations linear.
const CHECKS: usize = 8;

impl Registry {
    /// Calls `collector` each time the registry is read.
    ///
    /// The collector is also called once during registration, and is rejected if its metrics are
    /// invalid. Invalid samples in later reports are dropped and
    /// [counted](crate::monitor::RegistryStats::refused). Other collectors are only called if one
    /// of their series appears to conflict, so the cost of registering doesn't depend on how many
    /// there are.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if the collector panics, or if it reports an invalid name or label, a duplicate series (its own
    /// or another collector's), a name already registered with a different type or help text, or more series for a name
    /// than the [limit](Self::with_max_series) allows. After many failed registrations, the registry may take a while
    /// to notice that other collectors have stopped reporting some series.
    pub fn register(&self, collector: impl Collector) -> Result<CollectorId, ConfigError> {
        let collector: Arc<dyn Collector> = Arc::new(collector);
        let added = self.add(&collector);
        // If the collector was rejected, this drops the last reference to it.
        discard(collector);
        added
    }

    /// Registers the collector of a component that is watched under `name`.
    pub(super) fn register_as(
        &self,
        name: &str,
        collector: impl Collector,
    ) -> Result<CollectorId, ConfigError> {
        let id = self.register(collector)?;
        lock(&self.0.collectors).watched_as.insert_at(id.0, name.into());
        Ok(id)
    }

    fn add(&self, collector: &Arc<dyn Collector>) -> Result<CollectorId, ConfigError> {
        let Some(metrics) = self.report(None, &**collector) else {
            let allowed = "a collector that does not panic";
            return Err(ConfigError::new("collector", "one that panicked", allowed));
        };
        if let Some(error) = metrics.refused.first {
            return Err(error);
        }
        let families = metrics.families;
        let max_series = self.0.max_series;
        let mut collectors = lock(&self.0.collectors);
        collectors.checks += CHECKS;
        let mut conflict = collectors.conflict(&families, max_series);
        if let Some((_, others)) = conflict.take_if(|(_, others)| others.len() <= collectors.checks)
        {
            drop(collectors);
            // The conflicting collectors may no longer report some of their series.
            others.into_iter().for_each(|other| self.forget_gone(CollectorId(other)));
            collectors = lock(&self.0.collectors);
            conflict = collectors.conflict(&families, max_series);
        }
        match conflict {
            Some((error, _)) => Err(error),
            None => Ok(collectors.add(Arc::clone(collector), families)),
        }
    }

    /// Removes a collector, and returns whether it was registered.
    pub fn unregister(&self, collector: CollectorId) -> bool {
        let mut collectors = lock(&self.0.collectors);
        collectors.forget(collector, |_, _| true);
        #[cfg(feature = "pipeline")]
        collectors.pipelines.remove(collector.0);
        collectors.watched_as.remove(collector.0);
        let removed = collectors.all.remove(collector.0);
        drop(collectors);
        // Drop the collector after unlocking, because its destructor is user code.
        removed.map(discard).is_some()
    }

    /// Forgets the series that a collector no longer reports.
    fn forget_gone(&self, id: CollectorId) {
        let known = lock(&self.0.collectors).all.get(id.0).map(|(known, _)| Arc::clone(known));
        let Some(collector) = known else { return };
        let families = self.call(id.0, collector).families;
        let mut collectors = lock(&self.0.collectors);
        collectors.checks = collectors.checks.saturating_sub(1);
        collectors.forget(id, |name, labels| {
            let samples = families.get(name).map_or(&[][..], |family| &family.samples);
            samples.binary_search_by(|sample| sample.labels.cmp(labels)).is_err()
        });
    }

    /// The metrics of all collectors.
    pub(crate) fn collect(&self) -> Collection {
        let collectors = lock(&self.0.collectors);
        let all: Vec<_> = collectors.all.iter().map(|(id, (it, _))| (id, Arc::clone(it))).collect();
        drop(collectors);
        let mut metrics = Collection::default();
        all.into_iter().for_each(|(id, collector)| metrics.merge(self.call(id, collector)));
        metrics.sort();
        metrics
    }

    /// Calls a collector that is registered. If it panics, its whole report is discarded.
    fn call(&self, id: u64, collector: Arc<dyn Collector>) -> Collection {
        let metrics = self.report(Some(id), &*collector).unwrap_or_else(|| {
            self.report_panic(id);
            let mut metrics = Collection::default();
            metrics.notes.panicked.insert(id);
            metrics
        });
        // If the collector was unregistered in the meantime, this drops the last reference to it.
        discard(collector);
        metrics
    }

    /// Counts and logs the panic of a collector. One of its metrics identifies it if it has no name.
    fn report_panic(&self, id: u64) {
        let mut collectors = lock(&self.0.collectors);
        collectors.counts.panicked += 1;
        let name = collectors.watched_as.get(id).cloned();
        let series = collectors.all.get(id).and_then(|(_, series)| series.first());
        let metric = series.map(|(metric, _)| Arc::clone(metric));
        drop(collectors);

        log::collector_panicked(name.as_deref(), metric.as_deref());
    }

    /// Returns a collector's report, or `None` if it panics. No lock is held, because the collector may use the
    /// registry.
    fn report(&self, id: Option<u64>, collector: &dyn Collector) -> Option<Collection> {
        let mut metrics = Collection::for_collector(id, self.0.max_series);
        contain(|| collector.collect(&mut metrics)).map_err(discard).ok()?;
        metrics.sort();
        Some(metrics)
    }

    /// Exports the `stats()` of an mtaio component, with a `name="<name>"` label.
    ///
    /// `stats` is called each time the registry is read; see [Metrics] for the metrics. To keep the
    /// registry from holding the component alive, capture a [`Weak`](std::sync::Weak) and return `None` once the
    /// component is gone.
    ///
    /// Keep the `Arc` behind that `Weak` for as long as you want the metrics, because a clone of
    /// the component doesn't keep it alive. For example, `cached` holds only a clone of its cache.
    ///
    /// To watch a stream's `Progress`, store each report in an `Observable`, and return its value.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::sync::Arc;
    /// use mtaio::monitor::Registry;
    /// use mtaio::queue::Queue;
    ///
    /// let registry = Registry::new();
    /// let mails = Arc::new(Queue::bounded(100)?);
    /// let weak = Arc::downgrade(&mails);
    /// registry.watch("mails", move || weak.upgrade().map(|mails| mails.stats()))?;
    ///
    /// mails.try_put("welcome")?;
    /// assert!(registry.render().contains("mtaio_queue_items{name=\"mails\"} 1\n"));
    /// drop(mails);
    /// assert!(!registry.render().contains("mails"));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// The same as [`register`](Self::register), in particular if another component of the same type has this name.
    ///
    /// [Metrics]: ../../mtaio/guide/metrics/index.html
    pub fn watch<S: Stats>(
        &self,
        name: &str,
        stats: impl Fn() -> S + Send + Sync + 'static,
    ) -> Result<CollectorId, ConfigError> {
        let label = name.to_owned();
        self.register_as(name, move |metrics: &mut Collection| {
            let stats = stats();
            metrics.labelled("name", &label, |metrics| stats.tell(metrics));
        })
    }

    /// Exports the `stats()` of each component in a [`PerKey`], with the labels `name="<name>"` and `key="<key>"`.
    ///
    /// A key disappears from the metrics when its component is evicted; the registry doesn't keep
    /// components alive. If the number of keys exceeds the [series limit](Self::with_max_series),
    /// the registry exports up to 50 keys whose components [need attention](crate::keyed::Notice),
    /// such as open breakers, followed by the oldest keys. That way, a peer can't displace real
    /// keys with bogus ones, and the cost of a report depends only on the keys exported. A key
    /// longer than 1,024 bytes is omitted too. Omitted keys are
    /// [counted](crate::monitor::RegistryStats::refused).
    ///
    /// - For policies, store pairs of a policy and its `PolicyCounts`, and watch them with
    ///   `|(policy, counts)| (policy.breaker_stats(), counts.clone())`.
    /// - The component that keys beyond `max_keys` may share has no `key` label.
    /// - `mtaio_breaker_state` has five series per breaker, so keep `max_keys` below 200 to see
    ///   them all.
    /// - A `Monitor` tracks 10,000 series by default, enough for about 1,600 breakers at a time.
    ///   `rate` and `increase` rules ignore series beyond that limit, so lower `max_keys` or raise
    ///   `keep` if the live page lists that problem.
    ///
    /// # Errors
    ///
    /// The same as [`watch`](Self::watch).
    ///
    /// # Examples
    ///
    /// ```
    /// use mtaio::keyed::PerKey;
    /// use mtaio::monitor::Registry;
    /// use mtaio::policy::CircuitBreaker;
    /// use mtaio_tokio::Tokio;
    ///
    /// #[tokio::main]
    /// async fn main() -> Result<(), Box<dyn std::error::Error>> {
    ///     let registry = Registry::new();
    ///     let breakers = PerKey::builder(&Tokio::current()?)
    ///         .max_keys(150) // All further hosts share one breaker.
    ///         .build(|rt, _host| CircuitBreaker::builder(rt).build())?;
    ///     registry.watch_per_key("backends", &breakers, CircuitBreaker::stats)?;
    ///
    ///     breakers.get("api.example.com")?; // The first use of a key creates its breaker.
    ///     let closed = r#"mtaio_breaker_state{key="api.example.com",name="backends",state="closed"} 1"#;
    ///     assert!(registry.render().contains(closed));
    ///     Ok(())
    /// }
    /// ```
    #[doc(alias = "cardinality")]
    pub fn watch_per_key<K, T, S>(
        &self,
        name: &str,
        parts: &PerKey<K, T>,
        stats: impl Fn(&T) -> S + Send + Sync + 'static,
    ) -> Result<CollectorId, ConfigError>
    where
        K: Display + Send + Sync + 'static,
        T: Send + Sync + 'static,
        S: Stats,
    {
        let label = name.to_owned();
        let parts = parts.weak_parts();
        let max_series = self.0.max_series;
        // `register` rejects a collector with too many series, and there may already be too many keys. So the first
        // report, which is only used for validation, contains just the shared component.
        let is_registered = AtomicBool::new(false);
        self.register_as(name, move |metrics: &mut Collection| {
            let max = if is_registered.swap(true, Ordering::Relaxed) { max_series } else { 0 };
            let Some((parts, others)) = parts(max) else { return };
            if max > 0 {
                metrics.refused.samples += others as u64;
            }

            let mut keys = Vec::new();
            for part in parts {
                let key = part.key().map(|key| Arc::<str>::from(key.to_string()));
                metrics.reporter.key.clone_from(&key);
                metrics.labelled("name", &label, |metrics| match &key {
                    Some(key) => metrics.labelled("key", key, |metrics| stats(&part).tell(metrics)),
                    None => stats(&part).tell(metrics),
                });
                keys.extend(key);
            }
            if others == 0 {
                metrics.notes.keys.insert(metrics.reporter.collector, SortedSet::from_iter(keys));
            }
        })
    }

    /// Exports the registry's own [`stats`](Self::stats), with a `name="<name>"` label: series over the limit, and
    /// collector errors.
    ///
    /// # Errors
    ///
    /// The same as [`watch`](Self::watch).
    pub fn watch_itself(&self, name: &str) -> Result<CollectorId, ConfigError> {
        let weak = Arc::downgrade(&self.0);
        self.watch(name, move || weak.upgrade().map(|inner| Self(inner).stats()))
    }
}
