//! Tests of the running service.

#![cfg(unix)]
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    missing_docs,
    unreachable_pub,
    reason = "these are tests, which may block their thread"
)]

#[path = "../../seats/tests/served/mod.rs"]
mod served;

const PROGRAM: &str = env!("CARGO_BIN_EXE_tokio-service");
