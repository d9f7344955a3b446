//! Policies, retries and circuit breakers.

#![recursion_limit = "256"] // For the futures of the largest policies.

#[path = "../common/mod.rs"]
mod common;
#[path = "../common/guide_rush.rs"]
mod guide_rush;
#[allow(dead_code, clippy::expect_used, unreachable_pub, reason = "shared with the tests of time")]
#[path = "../tasks/time/probe.rs"]
mod probe;
#[path = "../common/service.rs"]
mod service;
#[path = "../common/traffic.rs"]
mod traffic;

mod breaker;
mod endpoints;
mod healthy_service;
mod overload;
mod policy;
mod retry;
mod streams;
