//! Generates call graphs from "Services that call services", gives each one fault, and checks that
//! the fault doesn't spread.
//!
//! A seed becomes a [`graph::Graph`]. `run.rs` simulates it, with the instances of `services.rs`,
//! the connections of `network.rs` and the databases of `backend.rs`. `accepted.rs` lists the
//! graphs that may do badly. The tests are in `sweep.rs`, `cases.rs` and `sockets.rs`.

mod accepted;
mod backend;
mod cases;
mod graph;
mod network;
mod run;
mod services;
mod sockets;
mod sweep;
