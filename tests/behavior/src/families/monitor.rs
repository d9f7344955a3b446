//! A monitor with a rule, and a health check, over metrics that have a bad minute.

use mtaio::RuntimeExt;
use mtaio::monitor::{Alert, Monitor, Page, Registry, Rule, Signal};

use crate::world::{Error, World, ms};

const CHECKS_PER_MINUTE: u64 = 6;

pub(crate) async fn run(w: World) -> Result<(), Error> {
    let registry = Registry::with_max_series(w.number("max_series", "1000 1000 8"))?;
    let errors = registry.counters("errors_total", "Errors.", ["route"])?;
    let depth = registry.gauge("depth", "Depth.")?;
    let monitor = monitor(&w, &registry)?;
    let page = Page::new(&w, "shop", &registry).monitor(&monitor);

    let bad_minute = w.optional("bad_minute", "none 0 1");
    for check in 0..3 * CHECKS_PER_MINUTE {
        let is_bad = bad_minute == Some(check / CHECKS_PER_MINUTE);
        depth.set(if is_bad { 9.0 } else { 1.0 });
        for route in 0..w.number::<u32>("routes", "2 20") {
            errors.with([route.to_string().as_str()]).add(if is_bad { 20 } else { 0 });
        }
        w.sleep(w.about(ms(60_000 / CHECKS_PER_MINUTE), check)).await;

        let problems = page.problems();
        problems.iter().for_each(|problem| w.log("problem", problem));
        if problems.is_empty() {
            w.succeed("healthy");
        }
    }

    monitor.shutdown().await;
    w.fields("monitor", &monitor.stats());
    Ok(())
}

fn monitor(w: &World, registry: &Registry) -> Result<Monitor, Error> {
    let mut monitor = Monitor::builder(w)
        .registry(registry)
        .without_system()
        .interval(ms(w.number("interval", "10000 3000")));
    if w.flag("short_history") {
        monitor = monitor.keep(10, 8);
    }
    if let Some(rule) = rule(w) {
        monitor = monitor.rule(rule);
    }

    let w = w.clone();
    Ok(monitor.on_alert(async move |alert: &Alert| w.log("alert", alert)).start()?)
}

fn rule(w: &World) -> Option<Rule> {
    match w.choose("rule", "none value rate misspelled") {
        "value" => Some(Rule::above("deep", Signal::value("depth"), 5.0)),
        "rate" => Some(Rule::above("failing", Signal::rate("errors_total", ms(20_000)), 0.5)),
        "misspelled" => Some(Rule::above("deep", Signal::value("dept"), 5.0)),
        _ => None,
    }
}
