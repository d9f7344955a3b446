//! Stages incidents and healthy services in the simulator, and checks what the Prometheus rules in
//! `docs/mtaio.rules.yml` and the live page show for each.
//!
//! `cases.rs` has the tables. The whole run is in `staged.rs`, and belongs to the `alerts` stage.

mod background;
mod caches;
mod calls;
mod cases;
mod http;
mod jobs;
mod monitoring;
mod outsiders;
mod promtool;
mod queues;
mod recording;
mod redis;
mod rules;
mod service;
mod set_up;
mod staged;
mod streams;
mod writers;
