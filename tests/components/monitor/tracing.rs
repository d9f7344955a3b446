//! `tracing` events and spans, with the `tracing` feature.

use mtaio::RuntimeExt;
use mtaio::monitor::{Collection, Monitor, Profiler, Registry, Severity};
use mtaio_sim::Sim;
use mtaio_test::log::{Entry, Recorder, set_subscriber};

fn lines(log: &Recorder) -> Vec<String> {
    let line = |entry| match entry {
        Entry::Span(span) => span.line(&format!("{} span", span.level)),
        Entry::Event(event) => event.line(&format!("{} event", event.level)),
        Entry::Enter(span) => format!("enter {span}"),
        Entry::Exit(span) => format!("exit {span}"),
    };
    log.entries().into_iter().map(line).collect()
}

#[test]
fn a_panic_of_a_collector_is_an_event() {
    let log = Recorder::all();
    let registry = Registry::new();
    let calls = std::sync::atomic::AtomicU32::new(0);
    let collector = move |_: &mut Collection| {
        assert_eq!(calls.fetch_add(1, std::sync::atomic::Ordering::Relaxed), 0, "on purpose");
    };
    registry.register(collector).unwrap();
    let _guard = set_subscriber(log.clone());
    registry.gather();
    let lines = lines(&log);
    assert!(
        lines.len() == 1 && lines[0].starts_with("ERROR event message=a collector panicked"),
        "{lines:?}"
    );
}

#[test]
fn an_alert_is_an_event_with_a_level_by_severity() {
    let log = Recorder::all();
    let _guard = set_subscriber(log.clone());
    Sim::run(0, |rt| async move {
        let monitor = Monitor::builder(&rt).without_system().build().unwrap();
        for severity in [Severity::Info, Severity::Warning, Severity::Critical] {
            monitor.alert(severity, "too \"many\" errors");
        }
    });
    let lines: Vec<_> = lines(&log).into_iter().filter(|line| line.contains("many")).collect();
    assert_eq!(lines.len(), 3, "{lines:?}");
    for (line, level) in lines.iter().zip(["INFO", "WARN", "ERROR"]) {
        assert!(line.starts_with(&format!("{level} event message=")), "{line}");
        assert!(line.contains(" alert=") && line.contains(" state="), "{line}");
    }
}

/// A span of the profiler is entered for each poll and exited after it. Inner spans are nested.
#[test]
fn a_span_is_entered_for_each_poll() {
    let log = Recorder::all();
    let _guard = set_subscriber(log.clone());
    Sim::run(0, |rt| async move {
        let profiler = Profiler::new(&rt);
        let inner = profiler.clone();
        let work = async {
            rt.yield_now().await;
            inner.span("inner").run(|| ());
        };
        profiler.span("outer").trace(work).await;
    });
    let lines: Vec<_> = lines(&log).into_iter().map(|line| named(&line)).collect();
    let expected =
        ["outer", "enter 1", "exit 1", "enter 1", "inner", "enter 2", "exit 2", "exit 1"];
    assert_eq!(lines, expected);
}

/// The name of the span for a line that creates one; otherwise the line.
fn named(line: &str) -> String {
    match line.split_once(" span name=") {
        Some((_, name)) => name.split_whitespace().next().unwrap_or_default().to_owned(),
        None => line.to_owned(),
    }
}
