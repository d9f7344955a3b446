use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use mtaio::ConfigError;
use mtaio::monitor::{Kind, LATE_METRICS, Labels, Registry, Snapshot};
use opentelemetry::KeyValue;
use opentelemetry::metrics::{AsyncInstrument, Histogram, Meter};
use parking_lot::{Mutex, RwLock};

/// Exports a registry's metrics through OpenTelemetry.
///
/// Counters and gauges are observable instruments: the SDK reads them for each export, on its own thread. Histograms
/// forward each value as it is recorded. OpenTelemetry accepts only one value per call, so `record_many` makes one call
/// for each repetition.
///
/// If several replicas push their metrics, give each one a unique `service.instance.id` in the
/// provider's resource. Otherwise, they all write to the same series.
///
/// # Examples
///
/// Here, `exporter` stands in for yours, and keeps each series as text:
///
/// ```
/// use mtaio::monitor::Registry;
/// use mtaio_telemetry::OpenTelemetryBridge;
/// use opentelemetry::metrics::MeterProvider;
/// use opentelemetry_sdk::metrics::SdkMeterProvider;
///
/// let registry = Registry::new();
/// let logins = registry.counter("logins_total", "Logins.")?;
/// # mod exporter {
/// #     include!(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/bridges/exporter.rs"));
/// # }
/// # let exporter = exporter::TextExporter::default();
/// let provider = SdkMeterProvider::builder().with_periodic_exporter(exporter.clone()).build();
/// let _bridge = OpenTelemetryBridge::new(&registry, &provider.meter("my-service"))?;
///
/// logins.inc();
/// provider.force_flush()?;
/// assert_eq!(exporter.get("logins_total{}").as_deref(), Some("counter 1"));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[doc(alias = "OTLP")]
pub struct OpenTelemetryBridge {
    meter: Meter,
    readings: Arc<Readings>,
    histograms: Histograms,
    /// The families that have an instrument.
    known: Mutex<BTreeSet<Arc<str>>>,
}

type Histograms = Arc<RwLock<BTreeMap<Arc<str>, Histogram<f64>>>>;

impl OpenTelemetryBridge {
    /// Creates an instrument for each metric of `registry`.
    ///
    /// It also creates instruments for the built-in metrics that a watched component reports only
    /// later, such as those of a supervisor's tasks. If you add a metric or watch another component
    /// afterwards, call [`update`](Self::update).
    ///
    /// The instruments belong to the meter's provider. They remain, and keep the registry alive, after the bridge is
    /// dropped.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if the registry already has a bridge.
    pub fn new(registry: &Registry, meter: &Meter) -> Result<Self, ConfigError> {
        let histograms = Histograms::default();
        let known = Arc::clone(&histograms);
        // Don't create an instrument here. That could block on an export, which could in turn be waiting for the code
        // that is recording.
        registry.forward_histograms(move |name, labels| {
            let histogram = known.read().get(name)?.clone();
            let attributes = attributes(labels);
            Some(Box::new(move |value, times| {
                (0..times).for_each(|_| histogram.record(value, &attributes));
            }))
        })?;
        let readings = Readings { registry: registry.clone(), cycle: Mutex::default() };
        let bridge = Self {
            meter: meter.clone(),
            readings: Arc::new(readings),
            histograms,
            known: Mutex::default(),
        };

        bridge.update();
        // An instrument can't be created during an export, so these get theirs from the start. The
        // SDK exports nothing for an instrument without values.
        for &(name, help) in LATE_METRICS {
            let kind = if name.ends_with("_total") { Kind::Counter } else { Kind::Gauge };
            bridge.add(&name.into(), help, kind, None);
        }
        Ok(bridge)
    }

    /// Creates instruments for metrics added since the last call. New series of existing metrics are exported without
    /// this call.
    ///
    /// Don't call it from a [`Collector`](mtaio::monitor::Collector), because the SDK holds its lock while it
    /// calls collectors.
    ///
    /// # Examples
    ///
    /// ```
    /// # use mtaio::monitor::Registry;
    /// # use mtaio_telemetry::OpenTelemetryBridge;
    /// # use opentelemetry::metrics::MeterProvider;
    /// # use opentelemetry_sdk::metrics::SdkMeterProvider;
    /// # mod exporter {
    /// #     include!(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/bridges/exporter.rs"));
    /// # }
    /// # let exporter = exporter::TextExporter::default();
    /// let provider = SdkMeterProvider::builder().with_periodic_exporter(exporter.clone()).build();
    /// let registry = Registry::new();
    /// let bridge = OpenTelemetryBridge::new(&registry, &provider.meter("my-service"))?;
    ///
    /// registry.counter("logins_total", "Logins.")?.inc(); // Newer than the bridge.
    /// bridge.update();
    ///
    /// provider.force_flush()?;
    /// assert_eq!(exporter.get("logins_total{}").as_deref(), Some("counter 1"));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn update(&self) {
        for family in self.readings.registry.gather().families {
            self.add(&family.name, &family.help, family.kind, family.bounds.as_deref());
        }
    }

    fn add(&self, family: &Arc<str>, help: &str, kind: Kind, bounds: Option<&[f64]>) {
        if !self.known.lock().insert(Arc::clone(family)) {
            return;
        }

        let name = family.to_string();
        let help = help.to_owned();
        let unit = unit(&name);
        let readings = Arc::clone(&self.readings);
        let observed = Arc::clone(family);
        let observe = move |to: &dyn AsyncInstrument<f64>| readings.observe(&observed, to);

        // The SDK retains the callback of an observable instrument, so the handle can be dropped.
        match kind {
            Kind::Counter => {
                let counter = self.meter.f64_observable_counter(name).with_description(help);
                let _ = counter.with_unit(unit).with_callback(observe).build();
            }
            Kind::Gauge => {
                let gauge = self.meter.f64_observable_gauge(name).with_description(help);
                let _ = gauge.with_unit(unit).with_callback(observe).build();
            }
            _ => {
                let mut histogram = self.meter.f64_histogram(name).with_description(help);
                let own = bounds.map(<[f64]>::to_vec);
                if let Some(bounds) = own.or_else(|| usual_bounds(unit)) {
                    histogram = histogram.with_boundaries(bounds);
                }
                let histogram = histogram.with_unit(unit).build();
                self.histograms.write().insert(Arc::clone(family), histogram);
            }
        }
    }
}

/// Reads the registry only once per export, even though each instrument requests its own metric.
struct Readings {
    registry: Registry,
    cycle: Mutex<Cycle>,
}

#[derive(Default)]
struct Cycle {
    metrics: Arc<Snapshot>,
    /// The metrics that the current export has read. A second read of the same metric starts the next export.
    read: BTreeSet<Arc<str>>,
}

impl Readings {
    fn observe(&self, name: &Arc<str>, to: &dyn AsyncInstrument<f64>) {
        let metrics = self.metrics(name);
        for sample in metrics.family(name).into_iter().flat_map(|family| &family.samples) {
            to.observe(sample.value.as_f64(), &attributes(&sample.labels));
        }
    }

    fn metrics(&self, name: &Arc<str>) -> Arc<Snapshot> {
        {
            let mut cycle = self.cycle.lock();
            if !cycle.read.is_empty() && cycle.read.insert(Arc::clone(name)) {
                return Arc::clone(&cycle.metrics);
            }
        }
        // Gather without holding the lock, because this calls collectors.
        let metrics = Arc::new(self.registry.gather());
        let read = BTreeSet::from([Arc::clone(name)]);
        *self.cycle.lock() = Cycle { metrics: Arc::clone(&metrics), read };
        metrics
    }
}

fn attributes(labels: &Labels) -> Vec<KeyValue> {
    let pairs = labels.iter();
    pairs.map(|(name, value)| KeyValue::new(name.to_owned(), value.to_owned())).collect()
}

/// Returns the UCUM unit that corresponds to a metric name's suffix.
fn unit(name: &str) -> &'static str {
    let name = name.trim_suffix("_total");
    let units = [
        ("_seconds", "s"),
        ("_milliseconds", "ms"),
        ("_bytes", "By"),
        ("_ratio", "1"),
        ("_percent", "%"),
        ("_hertz", "Hz"),
        ("_celsius", "Cel"),
    ];
    units.into_iter().find(|(end, _)| name.ends_with(end)).map_or("", |(_, unit)| unit)
}

/// Returns default bounds for a histogram that has none because the registry exports it as a summary. The SDK's own
/// defaults, from 5 to 10,000, only suit milliseconds.
fn usual_bounds(unit: &str) -> Option<Vec<f64>> {
    match unit {
        // The bounds that the semantic conventions recommend for request durations, plus some larger ones.
        "s" => Some(vec![
            0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.075, 0.1, 0.25, 0.5, 0.75, 1.0, 2.5, 5.0,
            7.5, 10.0, 30.0, 60.0, 300.0,
        ]),
        // From 64 bytes to 1 GiB.
        "By" => Some((3..=15).map(|power| 4_f64.powi(power)).collect()),
        "1" => Some((1..=20).map(|step| f64::from(step) / 20.0).collect()),
        _ => None,
    }
}

impl fmt::Debug for OpenTelemetryBridge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OpenTelemetryBridge")
            .field("registry", &self.readings.registry)
            .finish_non_exhaustive()
    }
}
