//! Tests that run a distributed service in one process: three instances of `seats::instance`, their
//! Redis, and the upstream `seats::Fleet`.
//!
//! `tests/service/simulated.rs` breaks connections, partitions the network and crashes hosts.
//! `tests/service/runtimes.rs` runs the same code on tokio and on smol.
//!
//! ```text
//! cargo test -p simulated-service
//! ```
