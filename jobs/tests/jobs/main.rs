//! Queues on tokio, on smol and in the simulator, with each store.

#![allow(clippy::expect_used, clippy::unwrap_used, reason = "a test may fail")]

#[path = "../../../tests/common/mod.rs"]
mod common;

mod admin;
mod attempts;
mod bulk;
mod bulk_races;
mod call_sites;
mod chaos;
mod chunks;
mod claims;
mod clock;
mod conformance;
mod control;
mod costs;
mod crash_test;
mod custom;
mod dead;
mod deprecated;
mod direct;
mod drain_limit;
mod edge_cases;
mod errors;
mod every_store;
mod fairness;
mod faulty;
mod file_load;
mod files;
mod formats;
mod full_disk;
mod hooks;
mod instance;
mod keys;
mod kill;
mod kill_steps;
mod kinds;
mod leases;
mod limits;
mod marked;
mod marks;
mod operated;
mod overlap;
mod payloads;
mod pipelines;
mod planted_bugs;
mod power_cuts;
mod promises;
mod proxy;
mod pushes;
mod recipes;
mod recover;
mod rejected;
mod retention;
mod scenarios;
mod schedules;
mod simulated;
mod spans;
mod steps;
mod stored_values;
mod stores;
#[path = "../../../tests/common/subscriber.rs"]
mod subscriber;
mod together;
mod undo;
mod undo_edges;
mod upgrades;
mod warnings;
#[allow(dead_code, reason = "the Redis tests use the rest")]
mod witness;
mod workers;
