//! A concurrency limiter that finds its own limit.

#[expect(clippy::module_inception, reason = "the type that the module is about")]
pub(super) mod adaptive_concurrency;
mod controller;
mod dip_change;
mod run;
