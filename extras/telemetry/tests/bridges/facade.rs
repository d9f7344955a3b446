//! The facade `metrics`, with a recorder that keeps everything as text.

use mtaio::monitor::{Collection, Registry};
use mtaio_telemetry::MetricsBridge;

use crate::recorder::TextRecorder;

#[test]
fn the_facade_gets_all_metrics() {
    let seen = TextRecorder::default();
    metrics::with_local_recorder(&seen, || {
        let registry = Registry::new();
        let bridge = MetricsBridge::new(&registry).unwrap();
        assert!(MetricsBridge::new(&registry).is_err(), "a second bridge should be rejected");

        let replies = registry.counters("replies_total", "Replies.", ["route"]).unwrap();
        replies.with(["/\"a\""]).add(2);
        registry.gauge("open", "Open.").unwrap().set(1.5);
        let busy = |metrics: &mut Collection| metrics.sum("busy_seconds_total", "Busy.", &[], 0.5);
        registry.register(busy).unwrap();
        let seconds = registry.histogram("reply_seconds", "Time.").unwrap();
        seconds.record(0.25);
        seconds.record_many(0.5, 2);
        seconds.record(-1.0);
        assert_eq!(seen.get("reply_seconds{}").as_deref(), Some(" 0.25 0.5 0.5"));

        assert_eq!(seen.get("open{}"), None);
        bridge.publish();
        replies.with(["/\"a\""]).inc();
        bridge.publish();
    });
    for (name, value) in [
        ("replies_total{route=\"/\\\"a\\\"\"}", "counter 3"),
        ("open{}", "gauge 1.5"),
        ("busy_seconds_total{}", "gauge 0.5"),
        ("reply_seconds{}", " 0.25 0.5 0.5"),
        ("help of reply_seconds", "Time."),
        ("help of replies_total", "Replies."),
    ] {
        assert_eq!(seen.get(name).as_deref(), Some(value), "{name}");
    }
}
