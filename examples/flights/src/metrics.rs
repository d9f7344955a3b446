//! The metrics of the run, for scrapes and for the final table.

use std::sync::{Arc, Mutex};

use mtaio::monitor::{Collection, Registry};
use mtaio::{ConfigError, Runtime};

use super::news::Newspaper;
use super::pipeline::{Desk, locked};
use super::summary::{Carrier, Summary};

/// Creates a registry with the metrics of all components.
pub fn registry<R: Runtime>(desk: &Desk<R>, paper: &Newspaper) -> Result<Registry, ConfigError> {
    let registry = Registry::new();
    let (summary, paper) = (Arc::clone(&desk.summary), paper.clone());
    registry.register(move |metrics: &mut Collection| collect(&summary, &paper, metrics))?;
    let runs = desk.runs.clone();
    registry.watch("flights", move || runs.clone())?;
    let emitter = desk.emitter.downgrade();
    registry.watch("flights", move || emitter.upgrade().map(|emitter| emitter.stats()))?;
    desk.lookups.register_metrics(&registry)?;
    Ok(registry)
}

fn collect(summary: &Mutex<Summary>, paper: &Newspaper, metrics: &mut Collection) {
    let summary = locked(summary);
    let news = paper.read();
    metrics.counter("flights_rows_total", "Well-formed rows.", &[], summary.rows);
    let malformed = "Malformed flight rows.";
    metrics.counter("flights_malformed_total", malformed, &[], news.malformed);
    let help = "Cancellation events received.";
    metrics.counter("flights_told_cancelled_total", help, &[], news.cancelled);
    metrics.counter("flights_written_total", "Flights written, in batches.", &[], news.written);
    let alerts = news.alerts.len() as u64;
    metrics.counter("flights_alerts_total", "Delay alerts raised for airports.", &[], alerts);
    for (code, carrier) in &summary.carriers {
        let airline = carrier.name.as_deref().unwrap_or_default();
        metrics.labelled("carrier", code, |metrics| {
            metrics.labelled("airline", airline, |metrics| collect_carrier(carrier, metrics));
        });
    }
}

fn collect_carrier(carrier: &Carrier, metrics: &mut Collection) {
    let mut count = |name, help, value| metrics.counter(name, help, &[], value);
    count("flights_departed_total", "Flights that departed.", carrier.flights);
    count("flights_cancelled_total", "Cancelled flights.", carrier.cancelled);
    count("flights_delayed_60_total", "Flights delayed by an hour or more.", carrier.delayed_60);
    count("flights_seats_total", "Seats on flights that departed.", carrier.seats);
    let unknown = "Flights with an unknown aircraft.";
    count("flights_unknown_aircraft_total", unknown, carrier.unknown_plane);
    let mean = carrier.dep_delay.value().map_or(f64::NAN, |minutes| minutes * 60.0);
    metrics.gauge("flights_delay_mean_seconds", "Mean departure delay.", &[], mean);
}
