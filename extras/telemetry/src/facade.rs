use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use metrics::{Key, Label, Level, Metadata, Recorder};
use mtaio::ConfigError;
use mtaio::monitor::{Family, Kind, Labels, Registry, Value};
use parking_lot::Mutex;

use crate::totals::Totals;

/// Exports a registry's metrics through the `metrics` facade.
///
/// Install your exporter's recorder first, or it will miss the values recorded before then.
///
/// # Examples
///
/// The loop publishes all counters and gauges every 10 s. Here, `recorder` stands in for your
/// exporter's, and keeps each series as text:
///
/// ```standalone_crate
/// use std::time::Duration;
/// use mtaio::RuntimeExt;
/// use mtaio::monitor::Registry;
/// use mtaio_telemetry::MetricsBridge;
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// # mod recorder {
/// #     include!(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/bridges/recorder.rs"));
/// # }
/// # let recorder = recorder::TextRecorder::default();
/// metrics::set_global_recorder(recorder.clone())?;
/// let registry = Registry::new();
/// let bridge = MetricsBridge::new(&registry)?;
/// let clock = rt.clone();
/// let publishing = rt.spawn(async move {
///     loop {
///         bridge.publish();
///         clock.sleep(Duration::from_secs(10)).await;
///     }
/// });
///
/// registry.counter("logins_total", "Logins.")?.inc();
/// rt.sleep(Duration::from_secs(15)).await;
/// assert_eq!(recorder.get("logins_total{}").as_deref(), Some("counter 1"));
/// # drop(publishing);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
#[doc(alias = "facade")]
pub struct MetricsBridge {
    registry: Registry,
    /// The families whose help text has been sent to the recorder.
    described: Mutex<BTreeSet<Arc<str>>>,
    totals: Mutex<Totals>,
}

const METADATA: Metadata<'static> = Metadata::new("mtaio", Level::INFO, None);

impl MetricsBridge {
    /// From now on, forwards each histogram value to the recorder as it is recorded.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if the registry already has a bridge.
    pub fn new(registry: &Registry) -> Result<Self, ConfigError> {
        registry.forward_histograms(|name, labels| {
            let key = key(name, labels);
            let histogram = metrics::with_recorder(|to| to.register_histogram(&key, &METADATA));
            Some(Box::new(move |value, times| {
                histogram.record_many(value, usize::try_from(times).unwrap_or(usize::MAX));
            }))
        })?;
        Ok(Self {
            registry: registry.clone(),
            described: Mutex::default(),
            totals: Mutex::default(),
        })
    }

    /// Sets the recorder's counters and gauges to the current values. Call it before each scrape, or at an interval.
    ///
    /// A counter restarts at zero if its key is evicted and comes back. The recorder's counter then
    /// continues from its last value. The bridge sees a restart if the count falls below half, or
    /// if the series was missing and returns with a lower count. So publish often enough that a
    /// restarted counter can't catch up between two calls.
    ///
    /// The bridge remembers the totals of up to 100,000 series that are gone, in about 6 MB.
    ///
    /// # Examples
    ///
    /// ```standalone_crate
    /// # use mtaio::monitor::Registry;
    /// # use mtaio_telemetry::MetricsBridge;
    /// # mod recorder {
    /// #     include!(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/bridges/recorder.rs"));
    /// # }
    /// # let recorder = recorder::TextRecorder::default();
    /// metrics::set_global_recorder(recorder.clone())?; // Your exporter's recorder.
    /// let registry = Registry::new();
    /// let bridge = MetricsBridge::new(&registry)?;
    ///
    /// registry.gauge("connections", "Open connections.")?.set(3.0);
    /// assert_eq!(recorder.get("connections{}"), None);
    ///
    /// bridge.publish();
    /// assert_eq!(recorder.get("connections{}").as_deref(), Some("gauge 3"));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn publish(&self) {
        // Collectors and the recorder are user code, so neither runs under the lock.
        let begun = self.totals.lock().begin();
        let metrics = self.registry.gather();

        let mut counters = Vec::new();
        metrics::with_recorder(|recorder| {
            for family in &metrics.families {
                if self.described.lock().insert(Arc::clone(&family.name)) {
                    describe(recorder, family);
                }
                for sample in &family.samples {
                    let key = key(&family.name, &sample.labels);
                    match sample.value {
                        Value::Counter(count) => counters.push((key, count)),
                        // The facade has only integer counters, so a fractional one is a gauge.
                        Value::Sum(value) | Value::Gauge(value) => {
                            recorder.register_gauge(&key, &METADATA).set(value);
                        }
                        _ => {}
                    }
                }
            }

            // `increment` would count a series' whole history again if its total were forgotten.
            self.totals.lock().carry_over(begun, &mut counters);
            for (key, total) in &counters {
                recorder.register_counter(key, &METADATA).absolute(*total);
            }
        });
    }
}

fn describe(recorder: &dyn Recorder, family: &Family) {
    let (name, help) = (family.name.to_string().into(), family.help.to_string().into());
    // Don't pass a unit: some recorders would append it to the name, which already includes it.
    match family.kind {
        Kind::Counter => recorder.describe_counter(name, None, help),
        Kind::Gauge => recorder.describe_gauge(name, None, help),
        _ => recorder.describe_histogram(name, None, help),
    }
}

fn key(name: &str, labels: &Labels) -> Key {
    let labels = labels.iter().map(|(name, value)| Label::new(name.to_owned(), value.to_owned()));
    Key::from_parts(name.to_owned(), labels.collect::<Vec<_>>())
}

impl fmt::Debug for MetricsBridge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MetricsBridge").field("registry", &self.registry).finish_non_exhaustive()
    }
}
