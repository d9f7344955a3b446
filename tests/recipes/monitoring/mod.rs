//! Metrics and alerts.

#[macro_use]
mod printed;

mod error_rate;
mod hang;
mod metrics;
mod routes;
mod stopped_loop;
