//! Schedules and their overlap policies.

mod overlap;
mod schedules;
mod versions;
