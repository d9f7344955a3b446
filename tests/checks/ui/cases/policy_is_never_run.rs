//! A policy that is never run has no call from which to infer its error type.

use std::time::Duration;

use mtaio::Runtime;
use mtaio::policy::Policy;

fn is_valid(rt: &impl Runtime, limit: Duration) -> bool {
    let policy = Policy::builder(rt).timeout(limit).build();
    policy.is_ok()
}

fn main() {}
