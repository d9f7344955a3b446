//! Hours of random metrics: the alerts must be those that `reference` defines.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mtaio::monitor::{Alert, AlertState, Collection, Monitor, Registry, Rule, Severity, Signal};
use mtaio::{Instant, Runtime, RuntimeExt};
use mtaio_sim::{Explore, Sim};
use mtaio_test::{FAULTS, Rng, is_soak};

use crate::profiler::by_hand;
use crate::reference::{self, Seen, Told};

const PERIOD: Duration = Duration::from_secs(15);
const MINUTE: Duration = Duration::from_mins(1);
const HOUR: Duration = Duration::from_hours(1);
const SERIES: usize = 4;

/// The values of all series at each reading.
#[derive(Default)]
struct Log {
    gauges: [Vec<Seen>; SERIES],
    requests: [Vec<Seen>; SERIES],
    seconds: [Vec<Seen>; SERIES],
}

/// Series that drift, stay constant, vanish, reappear, are NaN, and reset.
struct World {
    noise: Rng,
    levels: [f64; SERIES],
    requests: [u64; SERIES],
    seconds: [f64; SERIES],
    hidden_for: [u64; SERIES],
    still_for: [u64; SERIES],
}

impl World {
    fn new(seed: u64) -> Self {
        Self {
            noise: Rng::new(seed),
            levels: [50.0; SERIES],
            requests: [0; SERIES],
            seconds: [0.0; SERIES],
            hidden_for: [0; SERIES],
            still_for: [0; SERIES],
        }
    }

    fn step(&mut self, now: Instant, log: &mut Log, into: &mut Collection) {
        for series in 0..SERIES {
            let name = series.to_string();
            let labels = [("series", name.as_str())];
            self.wander(series);
            let hidden = self.hidden_for[series] > 0;
            self.hidden_for[series] = self.hidden_for[series].saturating_sub(1);
            let gauge = match self.noise.below(50) {
                0 => f64::NAN,
                1 => f64::INFINITY,
                _ => self.levels[series],
            };
            log.gauges[series].push((now, (!hidden).then_some(gauge)));
            log.requests[series].push((now, (!hidden).then_some(self.requests[series] as f64)));
            log.seconds[series].push((now, (!hidden).then_some(self.seconds[series])));
            if hidden {
                continue;
            }
            into.gauge("level", "A level.", &labels, gauge);
            into.counter("requests_total", "Requests.", &labels, self.requests[series]);
            into.sum("request_seconds_total", "Their time.", &labels, self.seconds[series]);
        }
    }

    fn wander(&mut self, series: usize) {
        let noise = &mut self.noise;
        if noise.below(200) == 0 {
            self.hidden_for[series] = noise.below(40);
        }
        if noise.below(60) == 0 {
            self.still_for[series] = noise.below(60);
        }
        if noise.below(500) == 0 {
            (self.requests[series], self.seconds[series]) = (0, 0.0);
        }
        if self.still_for[series] > 0 {
            self.still_for[series] -= 1;
            return;
        }
        let step = noise.below(21) as f64 - 10.0;
        self.levels[series] = (self.levels[series] + step).clamp(0.0, 100.0);
        let more = noise.below(100);
        self.requests[series] += more;
        self.seconds[series] += more as f64 * noise.below(1_000) as f64 / 1_000.0;
    }
}

/// A rule, and a function that computes its signal from the log.
struct Case {
    name: &'static str,
    signal: Signal,
    bound: f64,
    is_above: bool,
    hold: Duration,
    keep: Duration,
    value: fn(&Log, usize, usize) -> Option<f64>,
}

fn cases() -> Vec<Case> {
    fn level(log: &Log, series: usize, at: usize) -> Option<f64> {
        log.gauges[series][at].1
    }
    fn grown(seen: &[Seen], at: usize, window: Duration) -> Option<(f64, Duration)> {
        reference::growth(&seen[at.saturating_sub(60)..=at], window, PERIOD)
    }
    fn rate(log: &Log, series: usize, at: usize) -> Option<f64> {
        let (grown, time) = grown(&log.requests[series], at, MINUTE * 2)?;
        Some(grown / time.as_secs_f64())
    }
    /// A lower bound needs a whole window, to the nearest reading.
    fn whole_rate(log: &Log, series: usize, at: usize) -> Option<f64> {
        let (grown, time) = grown(&log.requests[series], at, MINUTE * 2)?;
        (time >= MINUTE * 2 - PERIOD / 2).then(|| grown / time.as_secs_f64())
    }
    fn increase(log: &Log, series: usize, at: usize) -> Option<f64> {
        reference::increase(&log.requests[series][at.saturating_sub(60)..=at], MINUTE, PERIOD)
    }
    fn average(log: &Log, series: usize, at: usize) -> Option<f64> {
        let (seconds, time) = grown(&log.seconds[series], at, MINUTE * 5)?;
        let (requests, _) = grown(&log.requests[series], at, MINUTE * 5)?;
        let seconds = seconds / time.as_secs_f64();
        Some(seconds / (requests / time.as_secs_f64()))
    }
    let level_signal = || Signal::value("level");
    let rate_signal = || Signal::rate("requests_total", MINUTE * 2);
    let average_signal = Signal::rate("request_seconds_total", MINUTE * 5)
        .over(Signal::rate("requests_total", MINUTE * 5));
    let seconds = Duration::from_secs;
    let case = |name, signal, bound, is_above, hold, keep, value| {
        let (hold, keep) = (seconds(hold), seconds(keep));
        Case { name, signal, bound, is_above, hold, keep, value }
    };
    vec![
        case("at once", level_signal(), 60.0, true, 0, 0, level),
        case("held", level_signal(), 55.0, true, 60, 0, level),
        case("kept", level_signal(), 70.0, true, 0, 120, level),
        case("held and kept", level_signal(), 50.0, true, 45, 90, level),
        case("between looks", level_signal(), 40.0, false, 50, 50, level),
        case("low", level_signal(), 20.0, false, 300, 600, level),
        case("rate", rate_signal(), 3.0, true, 60, 60, rate),
        case("no rate", rate_signal(), 0.5, false, 60, 0, whole_rate),
        case("increase", Signal::increase("requests_total", MINUTE), 250.0, true, 0, 30, increase),
        case("average", average_signal, 0.5, true, 60, 120, average),
    ]
}

fn rule(case: &Case) -> Rule {
    let signal = case.signal.clone();
    let rule = if case.is_above {
        Rule::above(case.name, signal, case.bound)
    } else {
        Rule::below(case.name, signal, case.bound)
    };
    rule.for_at_least(case.hold).keep_for(case.keep)
}

async fn hours_of_noise(rt: Sim, hours: u32) {
    let registry = Registry::new();
    let log = Arc::new(Mutex::new(Log::default()));
    let world = Mutex::new(World::new(rt.entropy()));
    registry
        .register({
            let (rt, log) = (rt.clone(), Arc::clone(&log));
            move |into: &mut Collection| {
                world.lock().unwrap().step(rt.now(), &mut log.lock().unwrap(), into);
            }
        })
        .unwrap();
    // Registering calls the collector once.
    *log.lock().unwrap() = Log::default();

    let cases = cases();
    let mut builder =
        Monitor::builder(&rt).registry(&registry).interval(PERIOD).keep(40, 100).without_system();
    for case in &cases {
        builder = builder.rule(rule(case));
    }
    let monitor = builder.build().unwrap();
    let told = Arc::new(Mutex::new(Vec::<Alert>::new()));
    monitor.emitter().on({
        let told = Arc::clone(&told);
        async move |alert: &Alert| told.lock().unwrap().push(alert.clone())
    });
    monitor.start();
    rt.sleep(HOUR * hours).await;
    monitor.shutdown().await;
    monitor.delivered().await;

    let (log, told) = (log.lock().unwrap(), told.lock().unwrap());
    let looks = log.gauges[0].len();
    assert!(looks as u32 >= hours * 200, "only {looks} readings");
    assert_eq!(monitor.stats().looks, looks as u64);
    check_against_reference(&cases, &log, &told);
    check_episodes(&told);
}

fn check_against_reference(cases: &[Case], log: &Log, told: &[Alert]) {
    let mut by_series: BTreeMap<(&str, usize), Vec<Told>> = BTreeMap::new();
    for alert in told {
        let series = alert.labels.get("series").unwrap().parse().unwrap();
        let key = (&*alert.name, series);
        by_series.entry(key).or_default().push((alert.state, alert.at, alert.since));
    }
    let mut all = 0;
    for case in cases {
        for series in 0..SERIES {
            let looks: Vec<_> = log.gauges[series]
                .iter()
                .enumerate()
                .map(|(at, (time, _))| {
                    let value = (case.value)(log, series, at);
                    let beyond = |value: f64| {
                        if case.is_above { value > case.bound } else { value < case.bound }
                    };
                    (*time, value.is_some_and(beyond))
                })
                .collect();
            let must = reference::alerts(&looks, case.hold, case.keep);
            all += must.len();
            let is = by_series.remove(&(case.name, series)).unwrap_or_default();
            let differ = must.iter().zip(&is).position(|(must, is)| must != is);
            assert_eq!(differ, None, "{} of {series}: expected {must:?}, got {is:?}", case.name);
            assert_eq!(must.len(), is.len(), "wrong alert count for {} of {series}", case.name);
        }
    }
    assert!(by_series.is_empty(), "{by_series:?}");
    assert!(all > 100, "only {all} alerts, too few for a meaningful test");
}

/// Each episode fires once, and is resolved at most once, later.
fn check_episodes(told: &[Alert]) {
    let (mut firing, mut over) = (BTreeMap::new(), BTreeSet::new());
    for alert in told {
        let who = (Arc::clone(&alert.name), alert.labels.clone(), alert.since);
        match alert.state {
            AlertState::Firing => {
                assert!(firing.insert(alert.episode, who).is_none(), "{alert} fires twice");
            }
            AlertState::Resolved => {
                assert_eq!(firing.get(&alert.episode), Some(&who), "{alert}");
                assert!(over.insert(alert.episode), "{alert} is resolved twice");
            }
            other => panic!("{other:?}"),
        }
    }
    let numbers: Vec<u64> = firing.keys().copied().collect();
    assert_eq!(numbers, (1..=numbers.len() as u64).collect::<Vec<_>>());
}

#[test]
#[ignore = "slow"]
fn alerts_match_the_reference_for_hours_of_noise() {
    let hours = if is_soak() { 30 * 24 } else { 4 };
    // The soak has more hours instead of more seeds.
    let explore = || Explore::new().max_polls(100_000_000).max_time(HOUR * 24 * 60);
    explore().run_seed(0, |rt| hours_of_noise(rt, hours)).unwrap();
    Sim::explore(explore().seeds(1..2).faults(FAULTS), |rt| hours_of_noise(rt, hours));
}

/// The alerts of a rule with one reading a second. In `readings`, `#` stands for a true condition and `.`
/// for a false one. The result has `F` where the rule fires and `R` where it is resolved.
fn alerts(readings: &str, for_at_least: u32, keep_for: u32) -> String {
    const SECOND: Duration = Duration::from_secs(1);
    Sim::run(0, |rt| async move {
        let registry = Registry::new();
        let level = registry.gauge("level", "A level.").unwrap();
        let rule = Rule::above("high", Signal::value("level"), 0.0)
            .for_at_least(SECOND * for_at_least)
            .keep_for(SECOND * keep_for);
        let monitor = Monitor::builder(&rt).registry(&registry).without_system().rule(rule);
        let monitor = monitor.interval(SECOND).build().unwrap();
        let result = Arc::new(Mutex::new(readings.as_bytes().to_vec()));
        monitor.emitter().on({
            let result = Arc::clone(&result);
            async move |alert: &Alert| {
                let reading = (alert.at - Instant::ZERO).as_secs() as usize;
                let is_firing = alert.state == AlertState::Firing;
                result.lock().unwrap()[reading] = if is_firing { b'F' } else { b'R' };
            }
        });
        for (number, reading) in readings.chars().enumerate() {
            level.set(if reading == '#' { 1.0 } else { 0.0 });
            if number == 0 {
                monitor.start();
                rt.sleep(SECOND / 2).await;
            } else {
                rt.sleep(SECOND).await;
            }
        }
        monitor.shutdown().await;
        monitor.delivered().await;
        let result = result.lock().unwrap().clone();
        String::from_utf8(result).unwrap()
    })
}

#[test]
fn a_rule_without_durations_fires_and_resolves_immediately() {
    assert_eq!(alerts("..##..#.#", 0, 0), "..F#R.FRF");
}

#[test]
fn a_rule_fires_after_its_time_and_starts_over_after_a_break() {
    assert_eq!(alerts("###.####.####", 3, 0), "###.###FR###F");
    assert_eq!(alerts("##.##.###.#..#...#", 2, 2), "##.##.##F.#..#..R#");
}

#[test]
fn a_rule_is_kept_firing_for_its_time() {
    assert_eq!(alerts("#..#...#...#", 0, 3), "F..#...#...#");
    assert_eq!(alerts("#....#.", 0, 3), "F...RF.");
}

#[test]
fn an_alert_has_the_labels_and_the_last_value_of_its_series() {
    Sim::run(0, |rt| async move {
        let registry = Registry::new();
        let errors = registry.counters("errors_total", "Errors.", ["route"]).unwrap();
        let rule = Rule::above("errors", Signal::value("errors_total"), 100.0)
            .severity(Severity::Critical)
            .label("team", "web")
            .label("route", "any");
        let monitor = Monitor::builder(&rt).registry(&registry).without_system().rule(rule);
        let monitor = monitor.build().unwrap();
        let told = Arc::new(Mutex::new(Vec::new()));
        monitor.emitter().on({
            let told = Arc::clone(&told);
            async move |alert: &Alert| told.lock().unwrap().push(alert.to_string())
        });
        monitor.start();
        errors.with(["/users"]).add(100);
        rt.sleep(Duration::from_secs(5)).await;
        assert_eq!(monitor.firing(), []);
        errors.with(["/users"]).inc();
        rt.sleep(Duration::from_secs(10)).await;
        let [firing] = &monitor.firing()[..] else { panic!("expected one firing alert") };
        assert_eq!((firing.since, firing.at), (Instant::ZERO + PERIOD * 10 / 15, firing.since));
        errors.with(["/users"]).inc();
        rt.sleep(Duration::from_secs(10)).await;
        assert_eq!(monitor.firing()[0].value, 102.0);
        errors.remove(["/users"]);
        rt.sleep(Duration::from_secs(10)).await;
        monitor.shutdown().await;
        monitor.delivered().await;
        let labels = r#"{route="any",team="web"}"#;
        assert_eq!(
            *told.lock().unwrap(),
            [
                format!("[critical] errors{labels} firing: errors_total > 100 (101)"),
                format!("[critical] errors{labels} resolved: errors_total > 100 (102)"),
            ]
        );
        assert_eq!(monitor.firing(), []);
    });
}

/// A clock that goes backwards is treated as standing still.
#[test]
fn a_clock_jump_counts_as_elapsed_time() {
    by_hand(async |rt| {
        let registry = Registry::new();
        let level = registry.gauge("level", "A level.").unwrap();
        let rule = Rule::above("high", Signal::value("level"), 0.0).keep_for(MINUTE);
        let monitor = Monitor::builder(&rt).registry(&registry).without_system().rule(rule);
        let monitor = monitor.build().unwrap();
        let mut firing = Vec::new();
        for (seconds, value) in
            [(1_000, 1.0), (90_000, 0.0), (500, 0.0), (90_059, 0.0), (90_060, 0.0)]
        {
            rt.set(Instant::ZERO + Duration::from_secs(seconds));
            level.set(value);
            let looks = monitor.stats().looks;
            monitor.start();
            while monitor.stats().looks == looks {
                rt.sleep(Duration::from_millis(1)).await;
                rt.yield_now().await;
            }
            monitor.shutdown().await;
            firing.push(monitor.firing().len());
        }
        assert_eq!(firing, [1, 1, 1, 1, 0]);
    });
}
