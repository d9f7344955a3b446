//! Metrics and alerts.

mod error_rate;
mod metrics;
mod pager;
