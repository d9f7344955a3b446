//! A rate limiter that follows the load that its resources report.

pub(super) mod adaptive_rate_limiter;
mod in_use;
mod resources;
pub(super) mod rule;
mod shared_budget;
