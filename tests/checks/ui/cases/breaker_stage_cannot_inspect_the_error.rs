//! A policy's breaker gets an error that isn't a `std::error::Error`. The message names `breaker_with`.

use mtaio::Runtime;
use mtaio::policy::{CircuitBreaker, Policy};

fn policy(rt: &impl Runtime, breaker: &CircuitBreaker) -> Policy<u16> {
    Policy::<u16>::builder(rt).breaker(breaker).build().unwrap()
}

fn main() {}
