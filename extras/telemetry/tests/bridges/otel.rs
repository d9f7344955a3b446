//! OpenTelemetry's SDK exports our metrics, while the only thread of the runtime waits for it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use mtaio::TaskExecutor;
use mtaio::monitor::{Collection, HistogramOptions, Registry};
use mtaio_telemetry::OpenTelemetryBridge;
use opentelemetry::metrics::MeterProvider;
use opentelemetry_sdk::metrics::{Instrument, SdkMeterProvider, Stream};

use crate::exporter::TextExporter;

#[test]
fn the_sdk_reads_all_metrics_on_a_runtime_with_one_thread() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let rt = mtaio_tokio::Tokio::current().unwrap();
        let registry = Registry::new();
        let executor = TaskExecutor::new(&rt);
        registry
            .watch("jobs", {
                let executor = executor.clone();
                move || executor.stats()
            })
            .unwrap();
        let replies = registry.counters("replies_total", "Replies.", ["route"]).unwrap();
        let bounds = HistogramOptions::new().bounds([0.3, 1.0]);
        let seconds = registry.histograms("reply_seconds", "Time.", ["route"], &bounds).unwrap();
        let reads = Arc::new(AtomicU32::new(0));
        registry
            .register({
                let reads = Arc::clone(&reads);
                move |_: &mut Collection| _ = reads.fetch_add(1, Ordering::Relaxed)
            })
            .unwrap();

        let exported = TextExporter::default();
        let provider = SdkMeterProvider::builder().with_periodic_exporter(exported.clone()).build();
        let bridge = OpenTelemetryBridge::new(&registry, &provider.meter("test")).unwrap();
        let before = reads.load(Ordering::Relaxed);

        executor.run(async {}).await.unwrap();
        replies.with(["/a"]).add(2);
        seconds.with(["/a"]).record(0.25);
        seconds.with(["/a"]).record_many(0.5, 2);
        provider.force_flush().unwrap();
        for (series, value) in [
            ("replies_total{route=/a}", "counter 2"),
            ("mtaio_executor_started_total{name=jobs}", "counter 1"),
            ("mtaio_executor_live{name=jobs}", "gauge 0"),
            ("reply_seconds{route=/a}", "1.25 in 3, [(0.3, 1), (1.0, 2)]s"),
        ] {
            assert_eq!(exported.get(series).as_deref(), Some(value), "{series}");
        }
        assert_eq!(reads.load(Ordering::Relaxed) - before, 1, "the registry should be read once");

        registry.gauge("open_bytes", "Open.").unwrap().set(7.0);
        replies.with(["/b"]).inc();
        bridge.update();
        provider.force_flush().unwrap();
        assert_eq!(exported.get("open_bytes{}").as_deref(), Some("gauge 7By"));
        assert_eq!(exported.get("replies_total{route=/b}").as_deref(), Some("counter 1"));
        provider.shutdown().unwrap();
    });
}

/// Without bounds of its own, a histogram with a window would get those for milliseconds.
#[test]
fn seconds_and_bytes_get_bounds_that_suit_them() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let rt = mtaio_tokio::Tokio::current().unwrap();
        let registry = Registry::new();
        let window = HistogramOptions::new().window(&rt, Duration::from_mins(1));
        let seconds = registry.histogram_with("reply_seconds", "Time.", &window).unwrap();
        let bytes = registry.histogram_with("reply_bytes", "Size.", &window).unwrap();
        let exported = TextExporter::default();
        let provider = SdkMeterProvider::builder().with_periodic_exporter(exported.clone()).build();
        let _bridge = OpenTelemetryBridge::new(&registry, &provider.meter("test")).unwrap();

        seconds.record_many(0.396, 100);
        bytes.record(3_000.0);
        provider.force_flush().unwrap();
        let text = exported.get("reply_seconds{}").unwrap();
        assert!(
            text.contains("(0.25, 0), (0.5, 100), (0.75, 0)") && text.ends_with("]s"),
            "{text}"
        );
        let text = exported.get("reply_bytes{}").unwrap();
        assert!(text.contains("(1024.0, 0), (4096.0, 1), (16384.0, 0)"), "{text}");
        assert!(text.ends_with("]By"), "{text}");
        provider.shutdown().unwrap();
    });
}

/// The limit is the SDK's. The README shows how to raise it.
#[test]
fn a_view_raises_the_limit_of_series() {
    for (is_raised, expected) in [(true, 2_500), (false, 2_000)] {
        let registry = Registry::with_max_series(5_000).unwrap();
        let customers = registry.counters("orders_total", "Orders.", ["customer"]).unwrap();
        (0..2_500).for_each(|customer| customers.with([&customer.to_string()]).inc());
        let exported = TextExporter::default();
        let mut provider = SdkMeterProvider::builder().with_periodic_exporter(exported.clone());
        if is_raised {
            provider = provider.with_view(|_: &Instrument| {
                Stream::builder().with_cardinality_limit(10_000).build().ok()
            });
        }
        let provider = provider.build();
        let _bridge = OpenTelemetryBridge::new(&registry, &provider.meter("test")).unwrap();
        provider.force_flush().unwrap();
        let series = exported.0.lock().unwrap().len();
        let is_right = if is_raised { series == expected } else { series <= expected + 1 };
        assert!(is_right, "{series}, expected {expected}");
        provider.shutdown().unwrap();
    }
}
