//! A monitor with a rule, and a health check, over metrics that have a bad minute.

use std::collections::BTreeSet;
use std::sync::Arc;

use mtaio::RuntimeExt;
use mtaio::monitor::{Alert, AlertState, Monitor, MonitorBuilder, Page, Registry, Rule, Signal};
use parking_lot::Mutex;

use crate::world::{Error, World, ms};

const CHECKS_PER_MINUTE: u64 = 6;
/// A rule's window can still hold errors for this many checks after the bad minute.
const CHECKS_TO_RECOVER: u64 = 4;
/// The limit of a registry that is meant to overflow.
const FEW_SERIES: usize = 8;

pub(crate) async fn run(w: World) -> Result<(), Error> {
    let registry = Registry::with_max_series(w.number("max_series", "1000 1000 8"))?;
    let mut monitor = Monitor::builder(&w);
    if w.flag("short_history") {
        monitor = monitor.keep(10, 8);
    }

    let rule = w.choose("rule", "none value rate increase misspelled sum_by percentile");
    let has_latency = rule == "percentile";
    let rule = named_rule(&w, rule).map(|rule| refine(&w, rule));
    watch(&w, &registry, monitor, rule, has_latency, w.optional("bad_minute", "none 0 1")).await
}

/// Junk paths overflow three metrics, whose series leave little room in the history.
pub(crate) async fn crowded(w: World) -> Result<(), Error> {
    let registry = Registry::with_max_series(FEW_SERIES)?;
    for name in ["requests_total", "responses_total", "bytes_total"] {
        let counters = registry.counters(name, "Traffic.", ["path", "status"])?;
        for path in 0..w.number::<usize>("paths", "4 20 20") {
            let status = 400 + path % FEW_SERIES;
            counters.with([format!("/{path}").as_str(), status.to_string().as_str()]).add(1);
        }
    }

    let monitor = Monitor::builder(&w).keep(10, w.number("history", "100 50 40 30"));
    let rule = named_rule(&w, w.choose("rule", "rate increase value"));
    watch(&w, &registry, monitor, rule, false, Some(w.number("bad_minute", "1 1 0"))).await
}

async fn watch(
    w: &World,
    registry: &Registry,
    monitor: MonitorBuilder,
    rule: Option<Rule>,
    has_latency: bool,
    bad_minute: Option<u64>,
) -> Result<(), Error> {
    let errors = registry.counters("errors_total", "Errors.", ["route"])?;
    let depth = registry.gauge("depth", "Depth.")?;
    // Only for its rule, since it takes room in the history.
    let latency = has_latency.then(|| registry.histogram("call_seconds", "Calls.")).transpose()?;
    let pager = Pager { w: w.clone(), state: Arc::default() };
    let monitor = start(w, monitor.registry(registry), rule, pager.clone())?;
    let page = Page::new(w, "shop", registry).monitor(&monitor);

    let bad_from = bad_minute.map(|minute| minute * CHECKS_PER_MINUTE);
    for check in 0..3 * CHECKS_PER_MINUTE {
        let is_within =
            |checks| bad_from.is_some_and(|from| (from..from + checks).contains(&check));
        let is_bad = is_within(CHECKS_PER_MINUTE);
        let is_due = is_within(CHECKS_PER_MINUTE + CHECKS_TO_RECOVER);
        pager.state.lock().is_due = is_due;

        // While it recovers, the depth is between the rule's bound and its recovery threshold.
        let settled = if is_due { 4.0 } else { 0.0 };
        depth.set(if is_bad { 9.0 } else { settled });
        if let Some(latency) = &latency {
            latency.record(if is_bad { 3.0 } else { 0.1 });
        }
        if is_bad || w.choose("counter", "from_start on_error") == "from_start" {
            for route in 0..w.number::<u32>("routes", "2 20") {
                errors.with([route.to_string().as_str()]).add(if is_bad { 20 } else { 0 });
            }
        }
        w.sleep(w.about(ms(60_000 / CHECKS_PER_MINUTE), check)).await;

        let problems = page.problems();
        problems.iter().for_each(|problem| w.log("problem", problem));
        if problems.is_empty() && !is_due {
            w.succeed("healthy");
        }
    }

    monitor.shutdown().await;
    w.fields("monitor", &monitor.stats());
    Ok(())
}

fn named_rule(w: &World, name: &str) -> Option<Rule> {
    let window = ms(20_000);
    let select = |signal: Signal| match w.choose("matching", "all all all all 1*") {
        "all" => signal,
        pattern => signal.matching("route", pattern),
    };

    Some(match name {
        "value" => Rule::above("deep", Signal::value("depth"), 5.0),
        "misspelled" => Rule::above("deep", Signal::value("dept"), 5.0),
        "rate" => Rule::above("failing", select(Signal::rate("errors_total", window)), 0.5),
        "increase" => Rule::above("failing", Signal::increase("errors_total", window), 10.0),
        "sum_by" => {
            Rule::above("failing", Signal::rate("errors_total", window).sum_by(&["route"]), 0.5)
        }
        "percentile" => {
            Rule::above("slow", Signal::recent_percentile("call_seconds", 99.0, window), 1.0)
        }
        _ => return None,
    })
}

fn refine(w: &World, mut rule: Rule) -> Rule {
    if w.flag("recovery_threshold") {
        rule = rule.recovery_threshold(0.0);
    }
    if let Some(min) = w.optional("min_volume", "none none none 5 20") {
        rule = rule.min_volume(Signal::value("depth"), min);
    }
    rule
}

fn start(
    w: &World,
    monitor: MonitorBuilder,
    rule: Option<Rule>,
    pager: Pager,
) -> Result<Monitor, Error> {
    let mut monitor = monitor.without_system().interval(ms(w.number("interval", "10000 3000")));
    if let Some(rule) = rule {
        monitor = monitor.rule(rule);
    }
    Ok(monitor.on_alert(async move |alert: &Alert| pager.receive(alert)).start()?)
}

/// Counts the alerts that should fire, and their resolutions, once for each series.
#[derive(Clone)]
struct Pager {
    w: World,
    state: Arc<Mutex<Paged>>,
}

#[derive(Default)]
struct Paged {
    /// Whether an alert would be right now.
    is_due: bool,
    fired: BTreeSet<String>,
    resolved: BTreeSet<String>,
}

impl Pager {
    fn receive(&self, alert: &Alert) {
        self.w.log("alert", alert);

        let series = String::from_iter(alert.labels.iter().map(|(_, value)| value));
        let Paged { is_due, fired, resolved } = &mut *self.state.lock();
        if alert.state == AlertState::Firing {
            if *is_due && fired.insert(series) {
                self.w.deliver("alert");
            }
        } else if fired.contains(&series) && resolved.insert(series) {
            self.w.succeed("resolved");
        }
    }
}
