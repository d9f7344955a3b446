//! Durable jobs and leases.

mod application;
mod at_most_once;
mod export;
mod first_job;
mod first_steps;
mod leader_election;
mod lock;
mod newsletter;
mod nightly;
mod pipeline;
mod postgres;
pub(crate) mod simulated;
mod steps;
mod tenants;
