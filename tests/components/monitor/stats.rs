//! `Registry::watch` shows every `stats()` of the library.

use std::sync::Arc;

use futures::stream;
use mtaio::batch::Batcher;
use mtaio::cache::TtlCache;
use mtaio::event::{Event, EventEmitter, Topics};
use mtaio::executor::TaskExecutor;
use mtaio::limit::{
    Adaptation, AdaptiveConcurrency, AdaptiveRateLimiter, ConcurrencyLimiter, KeyedRateLimiter,
    Rate, RateLimiter, Window, WindowLimiter,
};
use mtaio::monitor::{PolicyCounts, Registry, RunTotals, Stats};
use mtaio::observable::Observable;
use mtaio::pipeline::{RunEnd, pipeline};
use mtaio::policy::{Attempt, CircuitBreaker, GaveUp, Listener, PolicyEvent, Retry, RetryBudget};
use mtaio::queue::{LifoQueue, PriorityQueue, Queue};
use mtaio::stream::{BroadcastStats, MapStats};
use mtaio::time::Timeouts;
use mtaio_sim::Sim;
use mtaio_test::ms;

use crate::parser::parse;

/// Watches `stats`, and compares all metrics with `expected`. Their names must follow the conventions.
#[track_caller]
fn shows<S: Stats>(stats: impl Fn() -> S + Send + Sync + 'static, expected: &[(&str, f64)]) {
    let expected: Vec<_> =
        expected.iter().map(|(name, value)| ((*name).to_owned(), *value)).collect();
    shows_owned(stats, &expected);
}

#[track_caller]
fn shows_owned<S: Stats>(
    stats: impl Fn() -> S + Send + Sync + 'static,
    expected: &[(String, f64)],
) {
    let registry = Registry::new();
    registry.watch("it", stats).unwrap();
    let mut told = Vec::new();
    for family in parse(&registry.render()) {
        let (unit, name) = (family.name.trim_end_matches("_total"), &family.name);
        assert!(
            name.starts_with("mtaio_") && name.chars().all(|c| c == '_' || c.is_ascii_lowercase())
        );
        assert!(!["_ms", "_nanos", "_millis", "_kb"].iter().any(|other| unit.ends_with(other)));
        assert!(family.help.ends_with('.') && family.help.len() > 8, "{family:?}");
        for line in family.lines {
            let (own, rest): (Vec<_>, Vec<_>) =
                line.labels.into_iter().partition(|(name, _)| name == "name");
            assert_eq!(own, [("name".to_owned(), "it".to_owned())]);
            let rest: Vec<_> = rest.into_iter().map(|(_, value)| value).collect();
            let short = family.name.trim_start_matches("mtaio_");
            told.push(([&[short.to_owned()], &rest[..]].concat().join(" "), line.value));
        }
    }
    let mut expected = expected.to_vec();
    expected.sort_by(|one, other| one.0.cmp(&other.0));
    told.sort_by(|one, other| one.0.cmp(&other.0));
    assert_eq!(told, expected);
}

#[test]
fn cache_metrics() {
    Sim::run(0, |rt| async move {
        let cache = Arc::new(TtlCache::<u32, u32>::new(&rt, 2).unwrap());
        for key in 0..5 {
            cache.insert(key, key);
        }
        cache.insert(100, 1);
        cache.insert(100, 2);
        cache.get(&100);
        cache.get(&777);
        cache.get(&778);
        let stats = cache.stats();
        assert!(stats.evictions > 0 && stats.hits == 1 && stats.misses == 2);
        shows(
            move || cache.stats(),
            &[
                ("cache_hits_total", 1.0),
                ("cache_misses_total", 2.0),
                ("cache_insertions_total", 7.0),
                ("cache_evictions_total", stats.evictions as f64),
                ("cache_expirations_total", 0.0),
                ("cache_replacements_total", stats.replacements as f64),
                ("cache_removals_total", 0.0),
                ("cache_rejections_total", 0.0),
                ("cache_loads_total", 0.0),
                ("cache_load_failures_total", 0.0),
                ("cache_listener_panics_total", 0.0),
                ("cache_entries", stats.len as f64),
                ("cache_oldest_load_seconds", 0.0),
                ("cache_weight", stats.weight as f64),
            ],
        );
    });
}

#[test]
fn limiter_metrics() {
    Sim::run(0, |rt| async move {
        let rate = Rate::per_second(10).unwrap();
        let limiter = RateLimiter::new(&rt, rate, 5).unwrap();
        limiter.try_acquire().unwrap();
        shows(
            move || limiter.stats(),
            &[
                ("rate_limit_hertz", 10.0),
                ("rate_limit_burst", 5.0),
                ("rate_limit_available", 4.0),
                ("rate_limit_waiting", 0.0),
            ],
        );
        let window = Window::Fixed(ms(1_000));
        let limiter = WindowLimiter::new(&rt, window, 3).unwrap();
        limiter.try_acquire().unwrap();
        shows(
            move || limiter.stats(),
            &[
                ("window_limit_most", 3.0),
                ("window_limit_available", 2.0),
                ("window_limit_waiting", 0.0),
            ],
        );
        let limiter = ConcurrencyLimiter::new(&rt, 2).unwrap();
        let permit = limiter.try_acquire().unwrap();
        let limiter = limiter.clone();
        shows(
            move || limiter.stats(),
            &[
                ("concurrency_limit_most", 2.0),
                ("concurrency_limit_in_use", 1.0),
                ("concurrency_limit_waiting", 0.0),
                ("concurrency_limit_turned_away_total", 0.0),
                ("concurrency_limit_elapsed_total", 0.0),
            ],
        );
        drop(permit);
        let limiter = Arc::new(KeyedRateLimiter::<u32>::new(&rt, rate, 1).unwrap());
        limiter.try_acquire(&7).unwrap();
        let bytes = limiter.stats().bytes as f64;
        shows(move || limiter.stats(), &[("keyed_limit_keys", 1.0), ("keyed_limit_bytes", bytes)]);
        let limiter = AdaptiveRateLimiter::<String>::new(&rt);
        limiter.adjust_rate("db", 0.95).unwrap();
        shows(
            move || limiter.stats(),
            &[
                ("adaptive_rate_resources", 1.0),
                ("adaptive_rate_ratio", 0.5),
                ("adaptive_rate_waiting", 0.0),
            ],
        );
        let limiter = AdaptiveConcurrency::new(&rt, Adaptation::new().start(7)).unwrap();
        assert_eq!(limiter.stats().latency, None);
        shows(
            move || limiter.stats(),
            &[
                ("concurrency_limit_most", 7.0),
                ("concurrency_limit_in_use", 0.0),
                ("concurrency_limit_waiting", 0.0),
                ("concurrency_limit_turned_away_total", 0.0),
                ("concurrency_limit_elapsed_total", 0.0),
                ("adaptive_concurrency_raised_total", 0.0),
                ("adaptive_concurrency_lowered_total", 0.0),
            ],
        );
    });
}

#[test]
fn policy_metrics() {
    Sim::run(0, |rt| async move {
        let counts = PolicyCounts::new();
        let budget = RetryBudget::builder(0.5).build().unwrap();
        let retry =
            Retry::constant(ms(1)).max_attempts(2).listener(counts.clone()).any_error().build();
        let retry = retry.unwrap();
        let second =
            async |attempt: Attempt| if attempt.number() == 1 { Err("busy") } else { Ok(()) };
        retry.run(&rt, second).await.unwrap();
        retry.run(&rt, async |_: Attempt| Err::<(), _>("down")).await.unwrap_err();
        for event in [PolicyEvent::Limited, PolicyEvent::TimedOut { limit: ms(1) }] {
            counts.on_event(&event);
        }
        let breaker = CircuitBreaker::builder(&rt).listener(counts.clone()).build();
        let breaker = breaker.unwrap();
        breaker.run(async { Err::<(), _>("down") }).await.unwrap_err();
        let states = ["closed", "open", "half_open", "forced_closed", "forced_open"];
        let numbers = |state: &str, calls: f64, refused: f64| {
            let state =
                states.map(|known| (format!("breaker_state {known}"), f64::from(known == state)));
            let rest = [
                ("breaker_window_calls".to_owned(), calls),
                ("breaker_window_failures".to_owned(), calls),
                ("breaker_window_slow".to_owned(), 0.0),
                ("breaker_refused_total".to_owned(), refused),
                ("breaker_opened_total".to_owned(), 0.0),
            ];
            [&state[..], &rest[..]].concat()
        };
        let seen = breaker.clone();
        shows_owned(move || seen.stats(), &numbers("closed", 1.0, 0.0));
        breaker.force_open();
        assert!(breaker.try_begin().is_err());
        let seen = breaker.clone();
        shows_owned(move || seen.stats(), &numbers("forced_open", 0.0, 1.0));
        breaker.force_closed();
        shows_owned(move || breaker.stats(), &numbers("forced_closed", 0.0, 1.0));
        shows(
            move || counts.clone(),
            &[
                ("policy_attempts_total", 4.0),
                ("policy_retries_total", 2.0),
                ("policy_gave_up_total stopped", 0.0),
                ("policy_gave_up_total attempts", 1.0),
                ("policy_gave_up_total time", 0.0),
                ("policy_gave_up_total deadline", 0.0),
                ("policy_gave_up_total budget", 0.0),
                ("policy_opened_total", 1.0),
                ("policy_half_opened_total", 0.0),
                ("policy_closed_total", 1.0),
                ("policy_limited_total", 2.0),
                ("policy_timed_out_total", 1.0),
            ],
        );
        (0..4).for_each(|_| budget.deposit());
        assert!(budget.try_withdraw(mtaio::Runtime::now(&rt)));
        shows(
            move || budget.stats(),
            &[
                ("retry_budget_saved", 1.0),
                ("retry_budget_granted_total", 1.0),
                ("retry_budget_refused_total", 0.0),
            ],
        );
        let bulk = Batcher::builder_in_order(&rt, async |inputs: Vec<u32>| {
            inputs.into_iter().map(Ok::<_, String>).collect()
        });
        let bulk = bulk.max_size(2).max_delay(ms(1)).build().unwrap();
        let (one, two) = futures::join!(bulk.call(1), bulk.call(2));
        assert!(one.is_ok() && two.is_ok());
        shows(
            move || bulk.stats(),
            &[
                ("bulk_batches_total", 1.0),
                ("bulk_failed_total", 0.0),
                ("bulk_inputs_total", 2.0),
                ("bulk_largest", 2.0),
            ],
        );
    });
}

#[derive(Clone)]
struct Ping;

impl Event for Ping {
    const NAME: &'static str = "ping";
}

#[test]
fn event_metrics() {
    Sim::run(0, |rt| async move {
        let _ = &rt;
        let emitter = EventEmitter::new();
        emitter.on(async |_: &Ping| {});
        emitter.on(async |_: &Ping| Err::<(), _>("on purpose"));
        emitter.emit(Ping).await;
        shows(
            move || emitter.stats(),
            &[
                ("emitter_listeners", 2.0),
                ("emitter_emitted_total", 1.0),
                ("emitter_handled_total", 2.0),
                ("emitter_failed_total", 1.0),
                ("emitter_suppressed_total", 0.0),
                ("emitter_dropped_total", 0.0),
                ("emitter_looped_total", 0.0),
                ("emitter_overflowed_total", 0.0),
                ("emitter_in_flight", 0.0),
            ],
        );
        let topics = Topics::<u32>::retaining(5);
        topics.publish_retained("a", 1).await.unwrap();
        shows(
            move || topics.stats(),
            &[
                ("topics_subscribers", 0.0),
                ("topics_retained", 1.0),
                ("topics_published_total", 1.0),
                ("topics_overflowed_total", 0.0),
            ],
        );
        let mut stats = mtaio::event::SubscriberStats::default();
        (stats.waiting, stats.missed) = (2, 3);
        shows(
            move || stats,
            &[
                ("subscriber_waiting", 2.0),
                ("subscriber_received_total", 0.0),
                ("subscriber_missed_total", 3.0),
            ],
        );
        let value = Observable::new(1);
        let watch = value.watch();
        value.set(2);
        let version = value.stats().version as f64;
        shows(
            move || value.stats(),
            &[
                ("observable_sets_total", version),
                ("observable_watches", 1.0),
                ("observable_changes", 0.0),
            ],
        );
        drop(watch);
    });
}

#[test]
fn task_and_queue_metrics() {
    Sim::run(0, |rt| async move {
        let executor = TaskExecutor::new(&rt);
        executor.run(async {}).await.unwrap();
        let expected = [
            ("executor_started_total", 1.0),
            ("executor_live", 0.0),
            ("executor_errors_total", 0.0),
            ("executor_panics_total", 0.0),
        ];
        shows(move || executor.stats(), &expected);
        let timeouts = Timeouts::new(&rt);
        let slow = mtaio::RuntimeExt::sleep(&rt, ms(100));
        timeouts.run_with(ms(1), slow).await.unwrap_err();
        let seen = timeouts.clone();
        shows(
            move || seen.stats(),
            &[("timeouts_run_total", 1.0), ("timeouts_elapsed_total", 1.0)],
        );
        let expected = [
            ("queue_items", 1.0),
            ("queue_in_work", 1.0),
            ("queue_waiting_puts", 0.0),
            ("queue_waiting_gets", 0.0),
            ("queue_dropped_total", 0.0),
            ("queue_rejected_total", 0.0),
            ("queue_taken_total", 1.0),
        ];
        let (queue, heap, stack) =
            (Queue::unbounded(), PriorityQueue::unbounded(), LifoQueue::unbounded());
        for number in [1, 2] {
            queue.try_put(number).unwrap();
            heap.try_put(number, number).unwrap();
            stack.try_put(number).unwrap();
        }
        queue.try_get().unwrap();
        heap.try_get().unwrap();
        stack.try_get().unwrap();
        shows(move || queue.stats(), &expected);
        shows(move || heap.stats(), &expected);
        shows(move || stack.stats(), &expected);

        let mut map = MapStats::default();
        (map.taken, map.in_flight, map.ready, map.waiting) = (1, 2, 3, 4);
        shows(
            move || map,
            &[
                ("map_taken_total", 1.0),
                ("map_in_flight", 2.0),
                ("map_ready", 3.0),
                ("map_waiting", 4.0),
            ],
        );
        let mut broadcast = BroadcastStats::default();
        (broadcast.waiting, broadcast.missed) = (5, 6);
        shows(move || broadcast, &[("broadcast_waiting", 5.0), ("broadcast_missed_total", 6.0)]);
    });
}

#[test]
fn pipeline_metrics() {
    Sim::run(0, |rt| async move {
        let totals = RunTotals::new();
        let numbers = pipeline::<String>()
            .then(async |word: &'static str| word.parse::<u64>().map_err(|error| error.to_string()))
            .skip(|_| true)
            .filter(|number: &u64| number % 2 == 1)
            .build()
            .unwrap();
        for words in [vec!["1", "x", "2"], vec!["3"]] {
            let (_, report) = numbers.run(&rt, stream::iter(words)).collect().await;
            totals.add(&report);
        }
        let registry = Registry::new();
        registry.watch("it", move || totals.clone()).unwrap();
        let snapshot = registry.gather();
        parse(&registry.render());
        let of = |name: &str, labels: &[(&str, &str)]| {
            let labels = [&[("name", "it")], labels].concat();
            snapshot.get(&format!("mtaio_pipeline_{name}"), &labels).map(|value| value.as_f64())
        };
        let outcomes =
            ["delivered", "filtered", "skipped", "dead_lettered", "failed", "unprocessed"];
        let counts = outcomes.map(|outcome| of("items_total", &[("outcome", outcome)]));
        assert_eq!(counts, [2.0, 1.0, 1.0, 0.0, 0.0, 0.0].map(Some));
        let ends = ["finished", "cancelled", "time_up", "failed"];
        let counts = ends.map(|end| of("runs_total", &[("end", end)]));
        assert_eq!(counts, [2.0, 0.0, 0.0, 0.0].map(Some));
        assert_eq!((of("taken_total", &[]), of("outputs_total", &[])), (Some(4.0), Some(2.0)));
        assert_eq!(of("close_errors_total", &[]), Some(0.0));
        let family = snapshot.family("mtaio_pipeline_stage_taken_total").unwrap();
        let first = family.samples.iter().find(|sample| sample.labels.get("position") == Some("0"));
        let first = first.unwrap();
        assert!(first.labels.get("stage").is_some_and(|name| !name.is_empty()));
        assert_eq!(first.value.as_f64(), 4.0, "the first stage should take all items");
        let labels: Vec<_> = first.labels.iter().filter(|(name, _)| *name != "name").collect();
        assert_eq!(of("stage_errors_total", &labels), Some(1.0));
        assert_eq!(of("stage_given_total", &labels), Some(3.0));
        assert!(of("stage_mean_seconds", &labels).is_some_and(|mean| mean >= 0.0));
        assert!(of("stage_longest_seconds", &labels).is_some_and(|longest| longest >= 0.0));
    });
}

/// The counters are in the order of the two enums.
#[test]
fn metrics_for_each_failure_reason_and_run_outcome() {
    Sim::run(0, |rt| async move {
        let reasons = [
            (GaveUp::Stopped, "stopped"),
            (GaveUp::Attempts, "attempts"),
            (GaveUp::Time, "time"),
            (GaveUp::Deadline, "deadline"),
            (GaveUp::Budget, "budget"),
            (GaveUp::Open, "open"),
            (GaveUp::RetryAfter, "retry_after"),
            (GaveUp::RuntimeGone, "runtime_gone"),
        ];
        let counts = PolicyCounts::new();
        for (times, (reason, _)) in (1_u32..).zip(reasons) {
            let gave_up = PolicyEvent::GaveUp { attempt: Attempt::FIRST, reason };
            (0..times).for_each(|_| counts.on_event(&gave_up));
        }

        let numbers = pipeline::<()>().filter(|number: &u32| number % 2 == 1).build();
        let numbers = numbers.unwrap();
        let (_, mut report) = numbers.run(&rt, stream::iter(1..4)).collect().await;
        let ends = [
            (RunEnd::Finished, "finished"),
            (RunEnd::Cancelled, "cancelled"),
            (RunEnd::TimeUp, "time_up"),
            (RunEnd::Failed, "failed"),
        ];
        let totals = RunTotals::new();
        for (times, (end, _)) in (1_u32..).zip(ends) {
            report.end = end;
            (0..times).for_each(|_| totals.add(&report));
        }

        let registry = Registry::new();
        registry.watch("it", move || counts.clone()).unwrap();
        registry.watch("it", move || totals.clone()).unwrap();
        let metrics = registry.gather();
        let of = |metric: &str, label: (&str, &str)| {
            metrics.get(metric, &[("name", "it"), label]).map(|value| value.as_f64())
        };
        for (times, (_, reason)) in (1_u32..).zip(reasons) {
            let count = of("mtaio_policy_gave_up_total", ("reason", reason));
            assert_eq!(count, Some(f64::from(times)), "{reason}");
        }
        for (times, (_, end)) in (1_u32..).zip(ends) {
            let count = of("mtaio_pipeline_runs_total", ("end", end));
            assert_eq!(count, Some(f64::from(times)), "{end}");
        }
    });
}
