//! Helpers shared by the real-server and scripted-server tests.

#![allow(
    dead_code,
    unreachable_pub,
    unused_imports,
    unused_macros,
    reason = "each test file uses a part of it"
)]
#![allow(clippy::expect_used, reason = "a test may fail")]

pub mod cluster;
#[path = "../../../tests/common/hooked.rs"]
mod hooked;
pub mod hosts;
pub mod limits;
pub mod network;
pub mod node_contract;
pub mod server;

use std::time::Duration;

pub use hooked::{Hooked, Hooks};

pub const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// The number of rounds. `MTAIO_SIM_SEEDS` multiplies it, even with real servers.
pub fn rounds(ordinary: u64) -> u64 {
    let factor = std::env::var("MTAIO_SIM_SEEDS").ok().and_then(|factor| factor.parse().ok());
    ordinary * factor.unwrap_or(1)
}
