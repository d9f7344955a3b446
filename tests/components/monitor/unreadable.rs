//! An alert keeps firing while its rule can't read the system, or its collector panics.

use std::ops::Range;
use std::sync::{Arc, Mutex};

use mtaio::monitor::{
    Alert, AlertState, Collection, Cpu, Io, Load, Memory, Monitor, MonitorBuilder, Process,
    Registry, Rule, Signal, System,
};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::Sim;

use crate::monitor::{SECOND, sim};
use crate::system::Fixture;

/// A machine that is overloaded for its first `busy_for` seconds, and then idle.
fn machine(second: u32, busy_for: u32) -> System {
    let busy = second.min(busy_for);
    let traffic = Io { read: 1_000 * u64::from(busy), written: 0 };
    let one = if second < busy_for { 8.0 } else { 0.0 };

    let mut system = System::default();
    system.cpu = Ok(Cpu { busy: SECOND * busy, idle: SECOND * (second - busy), cores: 1 });
    system.memory = Ok(Memory { total: 100, ..Memory::default() });
    system.load = Ok(Load { one, threads: 9, ..Load::default() });
    system.disk = Ok(traffic);
    system.network = Ok(traffic);
    system.process = Ok(Process { threads: 1, ..Process::default() });
    system
}

/// Returns a source for [`machine`] that is unreadable whenever `is_gap` says so.
pub(crate) fn source(
    rt: &Sim,
    busy_for: u32,
    is_gap: impl Fn(u32) -> bool + Send + Sync + 'static,
) -> impl Fn() -> System + Send + Sync + 'static {
    let clock = rt.clone();
    let start = rt.now();
    move || match (clock.now() - start).as_secs() as u32 {
        second if is_gap(second) => System::unsupported("too many open files"),
        second => machine(second, busy_for),
    }
}

fn during(gap: Range<u32>) -> impl Fn(u32) -> bool + Send + Sync {
    move |second| gap.contains(&second)
}

/// Runs a monitor for ten minutes, or for over an hour if an alert still fires. Returns the state
/// and the second of each alert.
async fn alerts(rt: &Sim, builder: MonitorBuilder) -> Vec<(AlertState, u64)> {
    let start = rt.now();
    let alerts = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&alerts);
    let handler = async move |alert: &Alert| {
        seen.lock().unwrap().push((alert.state, (alert.at - start).as_secs()));
    };
    let monitor = builder.on_alert(handler).start().unwrap();
    rt.sleep(SECOND * 605).await;
    if !monitor.firing().is_empty() {
        rt.sleep(SECOND * 3_400).await;
    }
    monitor.shutdown().await;
    alerts.lock().unwrap().clone()
}

/// Returns the second at which the only alert of `rule` resolves.
fn resolves_at(
    rule: Rule,
    busy_for: u32,
    is_gap: impl Fn(u32) -> bool + Send + Sync + 'static,
) -> u64 {
    Sim::run(0, async |rt| {
        let builder = Monitor::builder(&rt).system(source(&rt, busy_for, is_gap)).rule(rule);
        match alerts(&rt, builder).await[..] {
            [(AlertState::Firing, _), (AlertState::Resolved, at)] => at,
            ref alerts => panic!("expected one episode: {alerts:?}"),
        }
    })
}

fn high_load() -> Rule {
    Rule::above("load", Signal::value("system_load1"), 4.0)
}

fn high_traffic() -> Rule {
    let minute = Signal::increase("system_disk_read_bytes_total", SECOND * 60);
    Rule::above("traffic", minute, 45_000.0)
}

#[test]
fn a_gap_changes_no_alert_of_any_kind_of_rule() {
    let rate = Signal::rate("system_network_received_bytes_total", SECOND * 60);
    let relative = Signal::value("system_load1").sum().over(Signal::value("system_cpu_cores"));
    for rule in [
        high_load(),
        high_load().keep_for(SECOND * 30),
        high_traffic(),
        Rule::above("rate", rate, 500.0),
        Rule::above("usage", Signal::value("system_cpu_usage_ratio"), 0.9),
        Rule::above("relative", relative, 4.0),
        Rule::above("volume", Signal::value("system_threads"), 1.0)
            .min_volume(Signal::value("system_load1"), 1.0),
    ] {
        let expected = resolves_at(rule.clone(), 500, |_| false);
        for gap in [100..110, 100..140, 100..300] {
            assert_eq!(resolves_at(rule.clone(), 500, during(gap)), expected, "{rule}");
        }
    }
}

#[test]
fn an_incident_that_ends_in_a_gap_resolves_once_the_rule_can_tell() {
    let usage = Rule::above("usage", Signal::value("system_cpu_usage_ratio"), 0.9);
    let kept = high_load().keep_for(SECOND * 30);
    for (rule, expected) in [(high_load(), 300), (usage, 310), (kept, 330), (high_traffic(), 360)] {
        assert_eq!(resolves_at(rule.clone(), 200, during(100..300)), expected, "{rule}");
    }
}

#[test]
fn occasional_failures_do_not_delay_a_true_resolution() {
    for rule in [high_load().keep_for(SECOND * 60), high_traffic()] {
        let expected = resolves_at(rule.clone(), 200, |_| false);
        assert_eq!(resolves_at(rule.clone(), 200, |second| second % 50 == 40), expected, "{rule}");
    }
}

#[test]
fn an_alert_resolves_an_hour_late_if_the_system_stays_unreadable() {
    assert_eq!(resolves_at(high_load(), 500, during(100..9_999)), 3_700);
    assert_eq!(resolves_at(high_load().keep_for(SECOND * 60), 500, during(100..9_999)), 3_760);
}

#[test]
fn a_held_alert_repeats() {
    sim(|rt| async move {
        let builder = Monitor::builder(&rt).system(source(&rt, 150, during(100..300)));
        let alerts = alerts(&rt, builder.rule(high_load().repeat_every(SECOND * 120))).await;
        let firing = |at| (AlertState::Firing, at);
        assert_eq!(alerts, [firing(0), firing(120), firing(240), (AlertState::Resolved, 300)]);
    });
}

#[test]
fn every_metric_of_a_source_that_panics_is_held_with_its_last_value() {
    sim(|rt| async move {
        let probe = Monitor::builder(&rt).system(source(&rt, 500, |_| false)).start().unwrap();
        rt.sleep(SECOND * 15).await;
        let families = probe.current().unwrap().metrics.families.clone();
        let rules = families
            .iter()
            .map(|family| Rule::above(&*family.name, Signal::value(&*family.name).sum(), -1.0));

        let panics = |second| {
            assert!(second < 20, "on purpose");
            false
        };
        let builder = Monitor::builder(&rt).system(source(&rt, 500, panics));
        let monitor = rules.fold(builder, MonitorBuilder::rule).start().unwrap();
        rt.sleep(SECOND * 15).await;
        let before = monitor.firing();
        assert_eq!(before.len(), 18);

        rt.sleep(SECOND * 30).await;
        assert_eq!((monitor.firing(), monitor.stats().panics), (before, 3));
    });
}

/// As on a system whose default source reports nothing.
#[test]
fn a_programs_own_series_resolves_when_it_is_gone_even_if_it_has_a_system_name() {
    sim(|rt| async move {
        let registry = Registry::new();
        let own = |metrics: &mut Collection| metrics.gauge("system_load1", "Ours.", &[], 8.0);
        let id = registry.register(own).unwrap();
        let builder = || Monitor::builder(&rt).registry(&registry).rule(high_load());
        let builders = [builder().without_system(), builder().system(System::default)];
        let monitors = builders.map(|builder| builder.start().unwrap());
        let firing = || monitors.each_ref().map(|monitor| monitor.firing().len());

        rt.sleep(SECOND * 5).await;
        assert_eq!(firing(), [1, 1]);
        registry.unregister(id);
        rt.sleep(SECOND * 10).await;
        assert_eq!(firing(), [0, 0]);
    });
}

#[test]
fn the_process_collector_holds_its_alerts_until_it_is_unregistered() {
    sim(|rt| async move {
        let fixture = Fixture::new();
        let registry = Registry::new();
        let id = registry.register(fixture.proc()).unwrap();
        let rule = Rule::above("memory", Signal::value("process_resident_memory_bytes"), 0.0);
        let monitor = Monitor::builder(&rt).registry(&registry).without_system().rule(rule);
        let monitor = monitor.start().unwrap();
        rt.sleep(SECOND * 5).await;

        fixture.make_unreadable("self/status");
        rt.sleep(SECOND * 60).await;
        assert_eq!(monitor.firing().len(), 1);

        registry.unregister(id);
        rt.sleep(SECOND * 20).await;
        assert_eq!(monitor.firing().len(), 0);
    });
}

#[test]
fn a_watched_system_holds_its_alerts() {
    sim(|rt| async move {
        let registry = Registry::new();
        registry.watch("host", source(&rt, 200, during(100..300))).unwrap();
        let builder = Monitor::builder(&rt).registry(&registry).without_system();
        let alerts = alerts(&rt, builder.rule(high_load())).await;
        assert_eq!(alerts, [(AlertState::Firing, 0), (AlertState::Resolved, 300)]);
    });
}

/// It runs itself in a child process with a low limit.
#[test]
#[cfg(target_os = "linux")]
fn alerts_outlast_a_lack_of_descriptors() {
    if mtaio_test::process::rerun_with_few_descriptors("alerts_outlast_a_lack_of_descriptors") {
        return;
    }

    sim(|rt| async move {
        let names = ["system_load1", "system_memory_available_bytes", "process_threads"];
        let rules = names.into_iter().map(|name| Rule::above(name, Signal::value(name), -1.0));
        let monitor = rules.fold(Monitor::builder(&rt), MonitorBuilder::rule).start().unwrap();
        let missing = || monitor.current().unwrap().system.missing().count();
        rt.sleep(SECOND * 5).await;
        let always_missing = missing();

        let files: Vec<_> = (0..64).map_while(|_| std::fs::File::open("/dev/null").ok()).collect();
        rt.sleep(SECOND * 60).await;
        assert_eq!((monitor.firing().len(), missing()), (3, 6));

        drop(files);
        rt.sleep(SECOND * 60).await;
        assert_eq!((monitor.firing().len(), missing()), (3, always_missing));
        assert_eq!(monitor.stats().episodes, 3);
    });
}

/// Reports a backlog and counts errors until `busy_for`, and panics during `gap`.
fn watch_shop(rt: &Sim, registry: &Registry, name: &'static str, busy_for: u32, gap: Range<u32>) {
    let clock = rt.clone();
    let start = rt.now();
    let collector = move |metrics: &mut Collection| {
        let second = (clock.now() - start).as_secs() as u32;
        assert!(!gap.contains(&second), "on purpose");
        let labels = [("name", name)];
        metrics.gauge("backlog", "Backlog.", &labels, f64::from(second < busy_for));
        metrics.counter("errors_total", "Errors.", &labels, second.min(busy_for).into());
    };
    registry.register(collector).unwrap();
}

/// The north panics during `gap`. The south never does, and recovers after 150 s.
fn shop_alerts(rule: Rule, busy_for: u32, gap: Range<u32>) -> Vec<(AlertState, u64)> {
    Sim::run(0, async |rt| {
        let registry = Registry::new();
        watch_shop(&rt, &registry, "north", busy_for, gap);
        watch_shop(&rt, &registry, "south", 150, 0..0);
        alerts(&rt, Monitor::builder(&rt).registry(&registry).without_system().rule(rule)).await
    })
}

#[test]
#[ignore = "slow"]
fn a_collector_that_panics_changes_neither_its_own_alerts_nor_those_of_others() {
    let backlog = || Signal::value("backlog");
    let errors = || Signal::increase("errors_total", SECOND * 60);
    for rule in [
        Rule::above("value", backlog(), 0.5),
        Rule::above("sum", backlog().sum(), 0.5),
        Rule::above("sum by", backlog().sum_by(&["name"]), 0.5),
        Rule::above("other", backlog().having("name", "south").sum(), 0.5),
        Rule::above("increase", errors(), 45.0),
        Rule::above("volume", backlog(), 0.5).min_volume(errors().sum(), 45.0),
        Rule::below("stall", errors().having("name", "north"), 45.0),
    ] {
        // That volume is a sum, so the south's alert needs the north too.
        let gaps: &[_] = if rule.name() == "volume" {
            &[200..210, 200..400]
        } else {
            &[100..110, 100..140, 100..300]
        };
        let expected = shop_alerts(rule.clone(), 500, 0..0);
        assert!(!expected.is_empty(), "{rule}");
        for gap in gaps {
            assert_eq!(shop_alerts(rule.clone(), 500, gap.clone()), expected, "{rule} in {gap:?}");
        }
    }
}

#[test]
fn an_alert_of_a_collector_that_panics_resolves_after_its_recovery_or_an_hour() {
    let rule = Rule::above("backlog", Signal::value("backlog").having("name", "north"), 0.5);
    for (gap, resolved) in [(100..300, 300), (100..9_999, 3_700)] {
        let expected = [(AlertState::Firing, 0), (AlertState::Resolved, resolved)];
        assert_eq!(shop_alerts(rule.clone(), 200, gap), expected);
    }
}
