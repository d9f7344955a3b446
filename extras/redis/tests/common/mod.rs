//! Helpers shared by the real-server and scripted-server tests.

#![allow(
    dead_code,
    unreachable_pub,
    unused_imports,
    unused_macros,
    reason = "each test file uses a part of it"
)]
#![allow(clippy::expect_used, reason = "a test may fail")]

pub mod hosts;
pub mod limits;

use mtaio_redis::Endpoint;
use mtaio_test::redis::Server;

pub trait ServerExt {
    fn endpoint(&self) -> Endpoint;
}

impl ServerExt for Server {
    fn endpoint(&self) -> Endpoint {
        Endpoint::new("127.0.0.1", self.port())
    }
}

/// The number of rounds. `MTAIO_SIM_SEEDS` multiplies it, even with real servers.
pub fn rounds(ordinary: u64) -> u64 {
    let factor = std::env::var("MTAIO_SIM_SEEDS").ok().and_then(|factor| factor.parse().ok());
    ordinary * factor.unwrap_or(1)
}

/// Parses a file of `tests/data`: one command per line, with `|` after each argument.
pub fn commands(fixture: &str) -> impl Iterator<Item = Vec<&[u8]>> {
    let lines = fixture.lines().filter(|line| !line.starts_with('#'));
    lines.map(|line| line.split_terminator('|').map(str::as_bytes).collect())
}
