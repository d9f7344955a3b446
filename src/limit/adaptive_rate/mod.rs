//! A rate limiter that follows the load that its resources report.

pub(super) mod adaptive_rate_limiter;
mod in_use;
mod resources;
mod shared_budget;
