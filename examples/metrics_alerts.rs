//! Application metrics with alerts: requests, errors and the average response time. One rule fires every minute
//! while there are more than 100 errors; another fires while responses are slow.
//!
//! ```text
//! cargo run --example metrics_alerts -- --runtime smol
//! ```
//!
//! It prints the alerts, and exits with an error if they are wrong.

use std::process::ExitCode;
use std::time::Duration;

use futures::StreamExt;
use mtaio::event::EventStream;
use mtaio::monitor::{
    Alert, AlertState, Counter, Histogram, Monitor, Registry, Rule, Severity, Signal,
};
use mtaio::queue::Overflow;
use mtaio::time::timeout;
use mtaio::{Error, Runtime, RuntimeExt};

#[path = "common/checked.rs"]
mod common;

/// A shortened minute, so that the example ends quickly. A real application would use 60 s.
const MINUTE: Duration = Duration::from_millis(100);

/// An application whose metrics are sampled every minute.
struct Application {
    errors: Counter,
    response_time: Histogram,
    monitor: Monitor,
}

impl Application {
    fn start<R: Runtime>(rt: &R) -> Result<Self, Error> {
        let registry = Registry::new();
        let too_many = Rule::above("high_error_rate", Signal::value("errors_total"), 100.0)
            .severity(Severity::Critical)
            .message("a high rate of errors was seen")
            .repeat_every(MINUTE);
        let slow = Rule::above("slow_answers", Signal::mean("response_seconds", MINUTE * 30), 0.5);
        Ok(Self {
            errors: registry.counter("errors_total", "Requests that failed.")?,
            response_time: registry.histogram("response_seconds", "How long answers took.")?,
            monitor: Monitor::builder(rt)
                .registry(&registry)
                .interval(MINUTE)
                .rule(too_many)
                .rule(slow)
                .on_alert(async |alert: &Alert| println!("{alert}"))
                .start()?,
        })
    }
}

async fn day<R: Runtime>(rt: R, sabotage: bool) -> Result<(), String> {
    let Application { errors, response_time, monitor } =
        Application::start(&rt).map_err(|error| error.to_string())?;
    let alerts = monitor.alerts(Overflow::DropOldest(16)).map_err(|error| error.to_string())?;
    let mut alerts = Alerts { rt: rt.clone(), alerts };

    // Neither 100 errors nor fast responses raise an alert.
    errors.add(if sabotage { 101 } else { 100 });
    response_time.record_many(0.1, 400);
    rt.sleep(MINUTE * 3).await;
    if !monitor.firing().is_empty() {
        return Err(format!("{:?} fires too early", monitor.firing()));
    }

    // One more error raises an alert every minute.
    errors.inc();
    let first = alerts.next("high_error_rate", AlertState::Firing).await?;
    let second = alerts.next("high_error_rate", AlertState::Firing).await?;
    if first.episode != second.episode || second.value != 101.0 {
        return Err(format!("wrong alert: {second:?}, expected the same with 101 errors"));
    }

    // Responses become slow and then fast again, with one alert for each change.
    response_time.record_many(2.0, 800);
    let slow = alerts.next("slow_answers", AlertState::Firing).await?;
    response_time.record_many(0.1, 10_000);
    let over = alerts.next("slow_answers", AlertState::Resolved).await?;
    if over.episode != slow.episode {
        return Err(format!("wrong alert: {over:?}, expected the end of the episode"));
    }

    monitor.shutdown().await;
    let average = response_time.total().mean().unwrap_or_default();
    println!("{} errors, {average:.3} s for a reply on average", errors.get());
    let expected = (10_400.0 * 0.1 + 800.0 * 2.0) / 11_200.0;
    if (average - expected).abs() > 1e-6 {
        return Err(format!("wrong average: {average} s, expected {expected} s"));
    }
    Ok(())
}

struct Alerts<R> {
    rt: R,
    alerts: EventStream<Alert>,
}

impl<R: Runtime> Alerts<R> {
    /// Waits for the next alert of a rule, and checks its state.
    async fn next(&mut self, name: &str, state: AlertState) -> Result<Alert, String> {
        loop {
            let next = timeout(&self.rt, Duration::from_secs(10), self.alerts.next()).await;
            let alert = next.map_err(|_| format!("no alert of {name}"))?;
            let alert = alert.ok_or("the monitor is gone")?;
            if *alert.name == *name {
                let is_right = alert.state == state;
                return if is_right {
                    Ok((*alert).clone())
                } else {
                    Err(format!("wrong: {}", *alert))
                };
            }
        }
    }
}

fn main() -> ExitCode {
    common::run(day)
}
