//! Records a service's errors and response times, and raises alerts when they cross a threshold.
//!
//! ```text
//! cargo run --example metrics_alerts -- --runtime smol
//! ```

mod common;

use std::time::Duration;

use anyhow::Context;
use futures::StreamExt;
use mtaio::monitor::{Monitor, Registry, Rule, Severity, Signal};
use mtaio::queue::Overflow;
use mtaio::{Runtime, RuntimeExt};

/// How often the rules are evaluated. It is short so that the example ends quickly.
const INTERVAL: Duration = Duration::from_millis(50);

/// How far back the rules look.
const WINDOW: Duration = Duration::from_secs(15);

async fn start_monitor(rt: &impl Runtime, registry: &Registry) -> anyhow::Result<Monitor> {
    // A counter's total never falls, so a rule on its `value` would never resolve or fire again.
    let errors = Signal::increase("errors_total", WINDOW);
    let latency = Signal::mean("response_seconds", WINDOW);

    // A rule fires once per incident, unless you set `repeat_every`.
    let monitor = Monitor::builder(rt)
        .registry(registry)
        .without_system()
        .interval(INTERVAL)
        .rule(Rule::above("too_many_errors", errors, 100.0).severity(Severity::Critical))
        .rule(Rule::above("slow_responses", latency, 0.5))
        .start()?;

    // The first reading is the baseline, so the rules miss whatever is counted before it.
    while monitor.current().is_none() {
        rt.sleep(INTERVAL).await;
    }
    Ok(monitor)
}

async fn run(rt: impl Runtime) -> anyhow::Result<()> {
    let registry = Registry::new();
    let errors = registry.counter("errors_total", "Failed requests.")?;
    let latency = registry.histogram("response_seconds", "Response times.")?;
    let monitor = start_monitor(&rt, &registry).await?;

    // To receive alerts in a callback instead, use the builder's `on_alert`.
    let mut alerts = monitor.alerts(Overflow::DropOldest(16))?;
    let mut print_next_alert = async || {
        let alert = alerts.next().await.context("the monitor has stopped")?;
        println!("  [{}] {}: {:?}", alert.severity, alert.name, alert.state);
        anyhow::Ok(())
    };

    println!("400 requests take 0.1 s each, and 3 fail");
    latency.record_many(0.1, 400);
    errors.add(3);
    rt.sleep(INTERVAL * 2).await;
    println!("  {} alerts are firing", monitor.firing().len());

    println!("the database goes down, and 120 requests fail");
    errors.add(120);
    print_next_alert().await?;

    println!("it restarts with a cold cache, and 200 requests take 2 s each");
    latency.record_many(2.0, 200);
    print_next_alert().await?;

    println!("its cache is warm again, and 2000 requests take 0.1 s each");
    latency.record_many(0.1, 2_000);
    print_next_alert().await?;

    monitor.shutdown().await;
    let mean = latency.total().mean().context("no response time was recorded")?;
    println!("in total: {} errors, and a mean response time of {mean:.2} s", errors.get());
    Ok(())
}

fn main() -> anyhow::Result<()> {
    common::block_on(run)
}
