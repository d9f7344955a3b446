//! Workers and their attempts.

mod attempts;
mod chaos;
mod dead;
mod drain_limit;
mod edge_cases;
mod errors;
mod fairness;
mod hooks;
mod keys;
mod leases;
mod pipelines;
mod scoped;
pub(crate) mod spans;
mod warnings;
mod wasted_work;
mod workers;
