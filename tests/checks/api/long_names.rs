//! A name or a message from outside can't exhaust the memory, flood the log, or break a table.

use std::fs::{self, File};
use std::future::pending;
use std::io;

use futures_util::stream;
use mtaio::batch::BatchWriter;
use mtaio::event::Topics;
use mtaio::monitor::Profiler;
use mtaio::pipeline::pipeline;
use mtaio::queue::Overflow;
use mtaio::settings::{HumanDuration, ServiceSettings, SettingsFile, SettingsFileError};
use mtaio::supervisor::Supervisor;
use mtaio::time::timeout;
use mtaio::{
    CancellationToken, EventEmitter, Retryable, Runtime, RuntimeExt, TaskExecutor, with_causes,
};
use mtaio_sim::Sim;
use mtaio_test::log::{Recorder, set_subscriber};
use mtaio_test::process::rerun_with_little_memory;
use mtaio_test::{TempDir, block_on, ms, on_every_runtime};

const HEADER: usize = 60_000;
const MEGABYTE: usize = 1_000_000;

/// Returns a name of `bytes` that starts with `number`.
fn name(number: usize, bytes: usize) -> String {
    format!("{number:05}{}", "v".repeat(bytes - 5))
}

#[track_caller]
fn assert_short(texts: impl IntoIterator<Item = String>) {
    for text in texts {
        assert!(text.len() < 2_500, "{} bytes: {text:.200}", text.len());
    }
}

#[test]
fn long_span_names_fit_in_little_memory() {
    if rerun_with_little_memory("long_span_names_fit_in_little_memory") {
        return;
    }

    Sim::run(0, async |rt| {
        let profiler = Profiler::new(&rt);
        for number in 0..10_000 {
            profiler.span(name(number, HEADER)).run(|| ());
        }

        assert_eq!(profiler.stats().kept, 10_000);
        assert_eq!(profiler.summary().to_string().lines().count(), 1_002);
    });
}

async fn a_span_name_is_cut_at_200_bytes<R: Runtime>(rt: R) {
    let profiler = Profiler::new(&rt);
    let names = [name(0, 200), name(1, 65_536), "€".repeat(100)];
    for name in &names {
        profiler.span(name.clone()).trace(async {}).await;
    }

    let summary = profiler.summary();
    assert_eq!(summary.to_string().lines().count(), 4);
    assert!(names.iter().all(|name| summary.get(name).is_some()));

    let recorded = Vec::from_iter(profiler.spans().iter().map(|span| span.name.to_string()));
    assert_eq!(recorded, [name(0, 200), name(1, 200) + "…", "€".repeat(66) + "…"]);
    assert!(recorded.iter().all(|name| summary.get(name).is_some()));
}

async fn a_name_stays_in_its_row_of_a_table<R: Runtime>(rt: R) {
    let cases = [
        ("a\nb\u{1b}[2J".to_owned(), r"a\nb\u{1b}[2J".to_owned()),
        (name(0, 65_536), name(0, 200) + "…"),
    ];
    for (name, shown) in cases {
        let profiler = Profiler::new(&rt);
        profiler.span(name.clone()).run(|| ());
        let stages = pipeline::<String>().map(|item: u8| item).named(name).build().unwrap();
        let report = stages.run(&rt, stream::iter([1])).await;

        for table in [profiler.summary().to_string(), report.stage_table().to_string()] {
            let lines = Vec::from_iter(table.lines());
            assert_eq!(lines.len(), 2, "{table}");
            assert!(lines[1].starts_with(&shown), "{table}");
            assert_eq!(lines[0].chars().count(), lines[1].chars().count(), "{table}");
        }
    }
}

on_every_runtime!(a_span_name_is_cut_at_200_bytes, a_name_stays_in_its_row_of_a_table);

#[test]
#[ignore = "slow"]
fn a_retained_topic_has_at_most_1024_bytes() {
    if rerun_with_little_memory("a_retained_topic_has_at_most_1024_bytes") {
        return;
    }

    let topics = Topics::retaining(10_000);
    let mut all = topics.subscribe("#", Overflow::Latest).unwrap();
    let retain = |number, bytes| block_on(topics.publish_retained(name(number, bytes), number));
    assert_eq!((0..10_000).filter(|number| retain(*number, HEADER).is_ok()).count(), 0);

    let error = retain(7, 1_025).unwrap_err();
    assert!(error.to_string().contains("1,024 bytes") && !error.is_retryable(), "{error}");
    assert_eq!(error.into_inner(), 7);
    assert_eq!((topics.stats().retained, all.stats().waiting), (0, 0));

    assert!((0..10_000).all(|number| retain(number, 1_024).is_ok()));
    topics.try_publish(name(0, HEADER), 8).unwrap();
    assert_eq!(*block_on(all.recv()).unwrap(), 8, "other topics may have any length");
}

#[test]
fn a_pattern_has_at_most_1024_bytes() {
    if rerun_with_little_memory("a_pattern_has_at_most_1024_bytes") {
        return;
    }

    let topics = Topics::<u8>::new();
    let subscribe = |number, bytes| topics.subscribe(&name(number, bytes), Overflow::Latest);
    let results = Vec::from_iter((0..10_000).map(|number| subscribe(number, HEADER)));
    assert!(results.iter().all(Result::is_err));
    assert!(subscribe(0, 1_024).is_ok());

    let error = EventEmitter::new().on_pattern(&name(0, 1_025), async |_: &_| {}).unwrap_err();
    assert_eq!(error.to_string(), "invalid `pattern`: 1025 bytes, expected at most 1,024 bytes");
}

#[test]
#[ignore = "slow"]
fn long_event_names_are_cut_in_the_log() {
    if rerun_with_little_memory("long_event_names_are_cut_in_the_log") {
        return;
    }

    let log = Recorder::warnings();
    let _subscriber = set_subscriber(log.clone());
    Sim::run(0, async |rt| {
        let emitter = EventEmitter::new();
        emitter.on_pattern("#", async |_: &_| Err::<(), _>("failed")).unwrap();
        emitter.on_pattern("#", async |_: &_| pending::<()>().await).unwrap();

        for number in 0..200 {
            let emit = emitter.emit_named(name(number, 2 * MEGABYTE), 1_u8);
            timeout(&rt, ms(1), emit).await.unwrap_err();
        }
    });

    assert!(log.events().len() > 100);
    assert_short(log.fields());
}

#[test]
#[ignore = "slow"]
fn long_names_of_mismatched_events_are_not_kept() {
    if rerun_with_little_memory("long_names_of_mismatched_events_are_not_kept") {
        return;
    }

    let log = Recorder::warnings();
    let _subscriber = set_subscriber(log.clone());
    let emitter = EventEmitter::new();
    for number in 0..100 {
        let name = name(number, 4 * MEGABYTE);
        let listener = emitter.named(name.clone()).on(async |_: &u8| {});
        let _ = block_on(emitter.emit_named(name, "another type"));
        assert!(block_on(listener.off()));
    }

    assert_eq!(log.events().len(), 100);
    assert_short(log.fields());
}

#[test]
fn a_long_error_of_a_sink_is_cut() {
    if rerun_with_little_memory("a_long_error_of_a_sink_is_cut") {
        return;
    }

    Sim::run(0, async |rt| {
        let sink = async |_: Vec<u8>| Err::<(), _>(io::Error::other(name(0, MEGABYTE) + "end"));
        let writer = BatchWriter::builder(&rt, 10).build(sink, |_| true).unwrap();

        let written = writer.write(1, ms(60_000)).await.unwrap_err();
        writer.put(2).await.unwrap();
        let flushed = writer.shutdown(ms(60_000)).await.unwrap_err();

        assert!(with_causes(&written).ends_with("vend"));
        assert_short([with_causes(&written), with_causes(&flushed), format!("{flushed:?}")]);
    });
}

fn open(directory: &TempDir, text: &str) -> Result<SettingsFile, SettingsFileError> {
    let path = directory.join("settings.json");
    fs::write(&path, text).unwrap();
    SettingsFile::open(path, |text| serde_json::from_str(text))
}

#[test]
fn a_long_invalid_setting_is_cut() {
    if rerun_with_little_memory("a_long_invalid_setting_is_cut") {
        return;
    }

    let long = name(0, MEGABYTE);
    let directory = TempDir::new();
    for (text, end) in [
        (format!(r#"{{"policies": {{"a": {{"timeout": "{long}"}}}}}}"#), "expected a time"),
        (format!(r#"{{"policies": {{"a": {{"{long}": 1}}}}}}"#), "expected one of"),
        (format!(r#"{{"policies": {{"{long}": {{}}, "{long}": {{}}}}}}"#), "set twice"),
    ] {
        let parsed = serde_json::from_str::<ServiceSettings>(&text).unwrap_err();
        let error = open(&directory, &text).unwrap_err();
        assert_short([parsed.to_string(), with_causes(&error), format!("{error:?}")]);
        assert!(error.to_string().contains(end) && error.to_string().contains("line 1"), "{error}");
    }

    // A parser can quote its input too.
    let parse = |text: &str| Err(text.to_owned());
    let error = SettingsFile::open(directory.join("settings.json"), parse).unwrap_err();
    assert_short([format!("{error}"), format!("{error:#}"), format!("{error:?}")]);

    let error = long.parse::<HumanDuration>().unwrap_err();
    assert_short([format!("{error}"), format!("{error:?}")]);
}

#[test]
#[ignore = "slow"]
fn a_settings_file_has_at_most_16_mib() {
    if rerun_with_little_memory("a_settings_file_has_at_most_16_mib") {
        return;
    }

    let directory = TempDir::new();
    let path = directory.join("settings.json");
    fs::write(&path, format!("{{}}{}", " ".repeat((16 << 20) - 2))).unwrap();
    drop(SettingsFile::open(&path, |text| serde_json::from_str(text)).unwrap());

    let settings = open(&directory, r#"{"policies": {"a": {}}}"#).unwrap();
    for bytes in [(16 << 20) + 1, 100 << 20, 400 << 20] {
        File::options().write(true).open(&path).unwrap().set_len(bytes).unwrap();

        let opened = SettingsFile::open(&path, |text| serde_json::from_str(text));
        for error in [opened.unwrap_err(), settings.reload(&[]).unwrap_err()] {
            assert!(error.to_string().contains("larger than 16 MiB"), "{error}");
        }
        assert!(settings.current().policy("a").is_ok());
    }
}

#[test]
fn a_shutdown_names_at_most_20_tasks() {
    if rerun_with_little_memory("a_shutdown_names_at_most_20_tasks") {
        return;
    }

    let log = Recorder::warnings();
    let _subscriber = set_subscriber(log.clone());
    Sim::run(0, async |rt| {
        let executor = TaskExecutor::new(&rt);
        let supervisor = Supervisor::new(&rt, &CancellationToken::new());
        for number in 0..5_000 {
            let name = name(number, if number == 0 { MEGABYTE } else { 20 });
            executor.spawn_background(name.clone(), pending::<io::Result<()>>());
            supervisor.spawn(name, pending::<()>);
        }
        rt.sleep(ms(1)).await;

        let error = executor.shutdown(ms(10)).await.into_result().unwrap_err();
        assert_short([format!("{error}"), format!("{error:?}")]);
        assert_eq!(error.report().cut_off.len(), 5_000);

        let error = supervisor.run_until(async {}, ms(10)).await.unwrap_err().to_string();
        assert!(error.ends_with(&format!("`{}` and 4980 more", name(19, 20))), "{error:.2000}");
        assert_short([error]);
    });

    assert!(log.fields().iter().any(|field| field.contains(" and 4980 more")));
    assert_short(log.fields());
}
