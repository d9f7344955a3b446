//! Policies, retries and circuit breakers.

#![recursion_limit = "256"] // For the futures of the largest policies.

mod breaker;
mod endpoints;
mod healthy_service;
mod overload;
mod platform;
mod policy;
mod retry;
mod silence;
mod streams;
