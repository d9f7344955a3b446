//! Policies, retries and circuit breakers.

#[path = "../common/mod.rs"]
mod common;
#[allow(dead_code, clippy::expect_used, unreachable_pub, reason = "shared with the tests of time")]
#[path = "../tasks/time/probe.rs"]
mod probe;
#[path = "../common/service.rs"]
mod service;

mod breaker;
mod endpoints;
mod healthy_service;
mod policy;
mod retry;
mod streams;
