//! Metrics and alerts.

#[macro_use]
mod printed;

mod error_rate;
mod metrics;
mod routes;
mod stopped_loop;
