//! Recovery thresholds and minimum volumes.

use std::time::Duration;

use mtaio::monitor::{Monitor, Registry, Rule, Signal};
use mtaio::{Runtime, RuntimeExt};
use mtaio_runtime::DynRuntime;
use mtaio_sim::Sim;
use mtaio_test::in_virtual_time;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_mins(1);

in_virtual_time! { seeds = 1;
    an_error_rate_and_a_traffic_rule_report_each_incident_once,
    a_volume_is_matched_by_labels_unless_it_is_a_sum,
}

/// Returns `#` for each reading of a level and a volume after which the rule is firing.
fn firing(rule: Rule, readings: &[(f64, f64)]) -> String {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        let [level, volume] =
            ["level", "volume"].map(|name| registry.gauge(name, "A gauge.").unwrap());
        let monitor = Monitor::builder(&rt).registry(&registry).without_system();
        let monitor = monitor.interval(SECOND).rule(rule).build().unwrap();

        let mut result = String::new();
        for reading in readings {
            level.set(reading.0);
            volume.set(reading.1);
            monitor.start();
            rt.sleep(if result.is_empty() { SECOND / 2 } else { SECOND }).await;
            result.push(if monitor.firing().is_empty() { '.' } else { '#' });
        }
        monitor.shutdown().await;
        result
    })
}

fn of_levels(rule: Rule, levels: &[f64]) -> String {
    firing(rule, &levels.iter().map(|level| (*level, 0.0)).collect::<Vec<_>>())
}

fn above(bound: f64) -> Rule {
    Rule::above("high", Signal::value("level"), bound)
}

#[test]
fn a_rule_resolves_at_its_recovery_threshold() {
    let levels = [3.0, 5.0, 6.0, 4.0, 2.1, 2.0, 4.0, 6.0, f64::NAN, 4.0];
    assert_eq!(of_levels(above(5.0), &levels), "..#....#..");
    assert_eq!(of_levels(above(5.0).recovery_threshold(5.0), &levels), "..#....#..");
    assert_eq!(of_levels(above(5.0).recovery_threshold(2.0), &levels), "..###..#..");
    assert_eq!(of_levels(above(5.0).recovery_threshold(0.0), &[6.0, 1.0, 0.0]), "##.");

    let below = Rule::below("low", Signal::value("level"), -5.0).recovery_threshold(-2.0);
    assert_eq!(of_levels(below, &levels.map(|level| -level)), "..###..#..");
}

#[test]
fn a_pending_rule_ignores_its_recovery_threshold() {
    let rule = above(5.0).recovery_threshold(2.0).for_at_least(SECOND * 2);
    assert_eq!(of_levels(rule, &[6.0, 6.0, 4.0, 6.0, 6.0, 6.0, 4.0]), ".....##");
}

#[test]
fn falling_volume_resolves_a_rule_unless_it_is_kept() {
    let rule = || above(5.0).min_volume(Signal::value("volume"), 100.0);
    let readings = [99.0, 100.0, 99.0, 100.0, f64::NAN, 0.0, 0.0].map(|volume| (6.0, volume));
    assert_eq!(firing(rule(), &readings), ".#.#...");
    assert_eq!(firing(rule().recovery_threshold(2.0), &readings), ".#.#...");
    assert_eq!(firing(rule().keep_for(SECOND * 2), &readings), ".#####.");
    assert_eq!(rule().to_string(), "high: level > 5 and volume >= 100");

    let unknown = above(5.0).min_volume(Signal::value("unknown"), 0.0);
    assert_eq!(firing(unknown, &readings), ".......");
}

#[test]
fn all_options_together_match_a_model() {
    for seed in 0..40 {
        let draw = async |rt: Sim| {
            let number = || (rt.entropy() % 8) as f64;
            (0..60).map(|_| (number(), number())).collect::<Vec<_>>()
        };
        let readings = Sim::run(seed, draw);
        let hold = seed as u32 % 2;
        let keep = seed as u32 % 3;

        // The state changes once this many readings in a row have contradicted it.
        let mut is_firing = false;
        let mut run = 0;
        let model = readings.iter().map(|&(level, volume)| {
            let is_met = volume >= 2.0 && level > if is_firing { 1.0 } else { 4.0 };
            run = if is_met == is_firing { 0 } else { run + 1 };
            if run > if is_firing { keep } else { hold } {
                is_firing = !is_firing;
                run = 0;
            }
            if is_firing { '#' } else { '.' }
        });
        let expected: String = model.collect();

        let rule = above(4.0).recovery_threshold(1.0).min_volume(Signal::value("volume"), 2.0);
        let rule = rule.for_at_least(SECOND * hold).keep_for(SECOND * keep);
        assert_eq!(firing(rule, &readings), expected, "seed {seed}");
    }
}

#[test]
fn the_window_of_a_volume_is_validated() {
    Sim::run(0, async |rt| {
        let rule = above(5.0).min_volume(Signal::increase("requests_total", SECOND), 1.0);
        let error = Monitor::builder(&rt).rule(rule).build().unwrap_err();
        assert_eq!(error.field(), "window");
    });
}

async fn a_volume_is_matched_by_labels_unless_it_is_a_sum(rt: DynRuntime) {
    let registry = Registry::new();
    let [level, volume] =
        ["level", "volume"].map(|name| registry.gauges(name, "A gauge.", ["route"]).unwrap());
    ["/a", "/b", "/c"].into_iter().for_each(|route| level.with([route]).set(1.0));
    volume.with(["/a"]).set(100.0);
    volume.with(["/b"]).set(99.0);

    let each = Rule::above("each", Signal::value("level"), 0.0);
    let all = Rule::above("all", Signal::value("level"), 0.0);
    let monitor = Monitor::builder(&rt)
        .registry(&registry)
        .without_system()
        .rule(each.min_volume(Signal::value("volume"), 100.0))
        .rule(all.min_volume(Signal::value("volume").sum(), 199.0))
        .start()
        .unwrap();
    rt.sleep(SECOND).await;
    monitor.shutdown().await;

    let firing = monitor.firing();
    let firing: Vec<_> =
        firing.iter().map(|it| (&*it.name, it.labels.get("route").unwrap())).collect();
    assert_eq!(firing, [("each", "/a"), ("all", "/a"), ("all", "/b"), ("all", "/c")]);
}

async fn an_error_rate_and_a_traffic_rule_report_each_incident_once(rt: DynRuntime) {
    let registry = Registry::new();
    let replies = registry.counters("requests_total", "Requests.", ["status"]).unwrap();
    let requests = || Signal::increase("requests_total", MINUTE);
    let error_rate = requests().having("status", "500").sum().over(requests().sum());
    let errors = Rule::above("errors", error_rate, 0.05)
        .recovery_threshold(0.02)
        .min_volume(requests().sum(), 100.0)
        .for_at_least(MINUTE)
        .keep_for(MINUTE);
    let low_traffic = Rule::below("low_traffic", requests().sum(), 100.0);
    let monitor = Monitor::builder(&rt).registry(&registry).without_system();
    let monitor = monitor.rule(errors).rule(low_traffic).start().unwrap();
    rt.sleep(SECOND * 5).await;

    // Requests and failures in each 10 s of five minutes, what fires then, and the episodes so far.
    for (requests, failures, expected, episodes) in [
        (100, 0, None, 0),
        (100, 4, None, 0),
        (100, 8, Some("errors"), 1),
        (100, 3, Some("errors"), 1),
        (100, 8, Some("errors"), 1),
        (100, 2, None, 1),
        (100, 100, Some("errors"), 2),
        (2, 2, Some("low_traffic"), 3),
        (100, 0, None, 3),
    ] {
        for _ in 0..30 {
            replies.with(["200"]).add(requests - failures);
            replies.with(["500"]).add(failures);
            rt.sleep(SECOND * 10).await;
        }
        let firing = monitor.firing();
        let firing: Vec<_> = firing.iter().map(|alert| &*alert.name).collect();
        assert_eq!(firing, expected.as_slice(), "{failures} of {requests}");
        assert_eq!(monitor.stats().episodes, episodes, "{failures} of {requests}");
    }
    monitor.shutdown().await;
}
