//! Large input is bounded in memory, and ten times as much takes about ten times the work.

use std::cell::Cell;
use std::hash::{Hash, Hasher};
use std::io;

use allocation_counter::measure;
use mtaio::event::Topics;
use mtaio::limit::{KeyedRateLimiter, Rate};
use mtaio::monitor::{Collection, HistogramOptions, Registry};
use mtaio::policy::Endpoints;
use mtaio::queue::Overflow;
use mtaio::settings::{ServiceSettings, SettingsFile};
use mtaio::{EventEmitter, Runtime, RuntimeExt, TaskExecutor, with_causes};
use mtaio_sim::Sim;
use mtaio_test::log::{Recorder, set_subscriber};
use mtaio_test::{TempDir, block_on, ms};

#[track_caller]
fn assert_linear(work: impl Fn(usize) -> u64) {
    let small = work(100);
    let large = work(1_000);
    assert!(large <= 15 * small, "the work grew from {small} to {large}");
}

fn levels(count: usize) -> String {
    vec!["a"; count].join(".")
}

#[test]
fn a_pattern_has_at_most_128_levels() {
    let topics = Topics::<u8>::new();
    let emitter = EventEmitter::new();

    for count in [129, 4_500] {
        let pattern = levels(count);
        let used = measure(|| {
            let errors = [
                topics.subscribe(&pattern, Overflow::Latest).unwrap_err(),
                emitter.on_pattern(&pattern, async |_: &_| {}).unwrap_err(),
            ];
            for error in errors.map(|error| error.to_string()) {
                assert!(error.contains(&format!("{count} levels")), "{error}");
                assert!(error.contains("at most 128"), "{error}");
            }
        });
        assert!(used.bytes_max < 2_000, "{used:?}");
    }
}

#[test]
fn the_deepest_pattern_matches_a_topic_of_any_depth() {
    let topics = Topics::retaining(1);
    let pattern = format!("{}.#", levels(127));
    let mut early = topics.subscribe(&pattern, Overflow::Latest).unwrap();

    let topic = levels(100_000);
    let used = measure(|| _ = block_on(topics.publish(topic.clone(), 6)).unwrap());
    assert!(used.bytes_max < 8 * topic.len() as u64, "{used:?}");
    assert_eq!(*block_on(early.recv()).unwrap(), 6);

    block_on(topics.publish_retained(levels(512), 7)).unwrap();
    let mut late = topics.subscribe(&pattern, Overflow::Latest).unwrap();
    assert_eq!([&mut early, &mut late].map(|it| *block_on(it.recv()).unwrap()), [7, 7]);
}

fn long(number: usize) -> String {
    format!("{}{number}", "v".repeat(8_000))
}

#[test]
fn a_keyed_rate_limiter_does_not_store_long_keys() {
    Sim::run(0, async |rt| {
        let users = KeyedRateLimiter::<String>::new(&rt, Rate::per_second(1).unwrap(), 1).unwrap();

        let used = measure(|| (0..1_000).for_each(|user| users.try_acquire(&long(user)).unwrap()));
        assert!(used.bytes_max < 1_000 * 100, "{used:?}");
        assert_eq!(users.stats().keys, 1_000);
        assert!(users.try_acquire(&long(0)).is_err());

        users.refund(&long(1), 1);
        assert!(users.remove(&long(2)));
        assert!([1, 2].iter().all(|user| users.try_acquire(&long(*user)).is_ok()));

        let start = rt.now();
        users.pause_until(&long(3), start + ms(5_000));
        users.acquire(&long(4)).await.unwrap();
        assert_eq!(rt.now() - start, ms(1_000));
        assert!(users.try_acquire(&long(3)).is_err());

        for _ in 0..60 {
            rt.sleep(ms(1_000)).await;
            users.try_acquire("short").unwrap();
        }
        assert_eq!(users.stats().keys, 1, "long keys should be evicted too");
    });
}

#[test]
fn a_long_label_value_goes_to_the_overflow_series() {
    let registry = Registry::new();
    let hits = registry.counters("hits_total", "Hits.", ["code", "path"]).unwrap();
    let open = registry.gauges("open", "Open.", ["path"]).unwrap();
    let seconds = registry.histograms("seconds", "Time.", ["path"], &HistogramOptions::new());
    let seconds = seconds.unwrap();

    let used = measure(|| {
        for path in (0..1_000).map(long) {
            hits.with(["404", &path]).inc();
            open.with([&path]).add(1.0);
            seconds.with([&path]).record(0.1);
        }
        drop(registry.render());
    });
    assert!(used.bytes_max < 100_000, "{used:?}");

    let longest = "v".repeat(1_024);
    hits.with(["200", &longest]).inc();
    let text = registry.render();
    assert!(text.contains("hits_total{code=\"404\",overflow=\"true\"} 1000\n"), "{text}");
    assert!(text.contains("open{overflow=\"true\"} 1000\n"), "{text}");
    assert!(text.contains("seconds_count{overflow=\"true\"} 1000\n"), "{text}");
    assert!(text.contains(&format!("hits_total{{code=\"200\",path=\"{longest}\"}} 1\n")));
    assert_eq!(hits.overflowed(), 1_000);
}

#[test]
fn long_label_values_keep_their_sum_in_a_full_family() {
    let registry = Registry::with_max_series(5).unwrap();
    let hits = registry.counters("hits_total", "Hits.", ["agent", "path"]).unwrap();

    for number in 0..200 {
        let short = number.to_string();
        hits.with([&long(number), &short]).inc();
        hits.with(["curl", &short]).inc();
        hits.with([&short, &long(number)]).inc();
    }

    let text = registry.render();
    let samples = text.lines().filter(|line| line.starts_with("hits_total"));
    let counts = samples.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap());
    assert_eq!(counts.sum::<u64>(), 600);
    assert!(text.len() < 1_000, "{text}");
}

#[test]
fn long_label_values_do_not_cost_later_series_their_status() {
    let registry = Registry::with_max_series(10).unwrap();
    let hits = registry.counters("hits_total", "Hits.", ["path", "status", "tenant"]).unwrap();

    for number in 0..20 {
        hits.with([&long(number), ["404", "414"][number % 2], &number.to_string()]).inc();
    }
    for number in 0..100 {
        hits.with([&format!("/{number}"), "500", &(number % 20).to_string()]).inc();
    }

    let text = registry.render();
    let failures = text.lines().filter(|line| line.contains("status=\"500\""));
    let counts = failures.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap());
    assert_eq!(counts.sum::<u64>(), 100, "{text}");
}

#[test]
fn a_collector_cannot_export_a_long_label_value() {
    let collector =
        |metrics: &mut Collection| metrics.gauge("open", "Open.", &[("path", &long(1))], 1.0);

    let error = Registry::new().register(collector).unwrap_err().to_string();
    assert!(error.contains("8001 bytes") && error.contains("at most 1,024 bytes"), "{error}");
}

/// An error of 1 MB, with a character across the limit of 1,000 bytes.
fn huge_error() -> io::Error {
    io::Error::other("€".repeat(333_334))
}

#[test]
fn a_long_error_is_cut_in_the_log() {
    let recorder = Recorder::warnings();
    let _subscriber = set_subscriber(recorder.clone());

    Sim::run(0, async |rt| {
        let emitter = EventEmitter::new();
        emitter.named("paid").on(async |_: &u8| Err::<(), _>(huge_error()));
        assert_eq!(emitter.emit_named("paid", 1_u8).await.failed(), 1);

        let executor = TaskExecutor::new(&rt);
        executor.spawn_background("upload", async { Err::<(), _>(huge_error()) });
        rt.sleep(ms(1)).await;
    });

    let events = recorder.events();
    let errors = Vec::from_iter(events.iter().filter_map(|event| event.field("error")));
    assert_eq!(errors.len(), 2);
    for error in errors {
        assert!((900..1_010).contains(&error.len()), "{} bytes", error.len());
        assert!(error.contains("€…"), "{error}");
    }
}

#[derive(Debug, thiserror::Error)]
#[error("{text}")]
struct Layer {
    text: String,
    source: Option<Box<Self>>,
}

fn chain(depth: usize, text: impl Fn(usize) -> String) -> Layer {
    let wrap = |source: Layer, level| Layer { text: text(level), source: Some(source.into()) };
    (1..depth).fold(Layer { text: text(0), source: None }, wrap)
}

#[test]
fn the_log_keeps_the_root_cause_of_a_long_error() {
    let recorder = Recorder::warnings();
    let _subscriber = set_subscriber(recorder.clone());

    let query = format!("failed to run `insert into orders values {}`", "(?, ?), ".repeat(500));
    let error = chain(2, |level| ["the disk is full", &query][level].to_owned());
    Sim::run(0, async |rt| {
        let executor = TaskExecutor::new(&rt);
        executor.spawn_background("upload", async { Err::<(), _>(error) });
        rt.sleep(ms(1)).await;
    });

    let events = recorder.events();
    let error = events.iter().find_map(|event| event.field("error")).unwrap();
    assert!(error.contains("failed to run") && error.contains(": the disk is full"), "{error}");
    assert!(error.len() < 1_010, "{} bytes", error.len());
}

#[test]
fn formatting_causes_is_linear() {
    assert_linear(|depth| {
        let error = chain(depth, |level| format!("level {level:04}"));
        measure(|| assert!(with_causes(&error).ends_with("level 0001: level 0000"))).bytes_total
    });
}

#[test]
fn a_deep_chain_omits_the_causes_that_it_has_just_shown() {
    let twice = chain(200, |level| format!("level {:04}", level / 2));
    let once = chain(100, |level| format!("level {level:04}"));
    assert_eq!(with_causes(&twice), with_causes(&once));
}

thread_local! {
    static COMPARISONS: Cell<u64> = const { Cell::new(0) };
}

/// An endpoint that counts its comparisons.
struct Address(usize);

impl PartialEq for Address {
    fn eq(&self, other: &Self) -> bool {
        COMPARISONS.update(|count| count + 1);
        self.0 == other.0
    }
}

impl Eq for Address {}

impl Hash for Address {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.hash(state);
    }
}

#[test]
fn replacing_endpoints_is_linear() {
    assert_linear(|count| {
        Sim::run(0, async move |rt| {
            let endpoints = Endpoints::least_busy((0..count).map(Address)).build(&rt).unwrap();

            // Half of the list is new, and the other half is in another order.
            COMPARISONS.set(0);
            endpoints.replace((count / 2..count / 2 + count).rev().map(Address)).unwrap();
            assert_eq!(endpoints.stats().endpoints[count - 1].name, (count / 2).to_string());
            COMPARISONS.get()
        })
    });
}

#[test]
fn finding_the_caches_of_a_settings_file_is_linear() {
    assert_linear(|count| {
        let directory = TempDir::new();
        let path = directory.join("settings.json");
        let caches = (0..count).map(|name| format!(r#""{name}": {{"capacity": "1 MiB"}}"#));
        let caches = Vec::from_iter(caches).join(",");
        std::fs::write(&path, format!(r#"{{"caches": {{{caches}}}}}"#)).unwrap();

        let used = measure(|| {
            let parse = |text: &str| serde_json::from_str::<ServiceSettings>(text);
            let file = SettingsFile::open(&path, parse).unwrap();
            (0..count).for_each(|name| drop(file.cache::<u8, u8>(&name.to_string()).unwrap()));
        });
        used.count_total
    });
}

#[test]
fn a_histogram_series_takes_at_most_1700_bytes() {
    let registry = Registry::new();
    let seconds = registry.histograms("seconds", "Time.", ["route"], &HistogramOptions::new());
    let seconds = seconds.unwrap();

    let used = measure(|| {
        for route in 0..100 {
            let series = seconds.with([&route.to_string()]);
            // From 100 µs to 50 ms.
            (0..1_000).for_each(|step| series.record(1e-4 * 500_f64.powf(f64::from(step) / 1e3)));
        }
    });
    assert!(used.bytes_current <= 100 * 1_700, "{used:?}");
}
