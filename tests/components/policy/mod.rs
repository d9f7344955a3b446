//! Policies and their stages, retries, circuit breakers and endpoints.

#![allow(
    clippy::expect_used,
    clippy::unwrap_used,
    missing_docs,
    unreachable_pub,
    reason = "a test may fail, and is no library"
)]

mod adaptive_rate;
mod allocations;
mod beside_settings;
mod blocking_model;
mod breaker;
mod callers_deadline;
mod classifier;
mod composition;
mod cost;
mod deadline;
mod endpoints;
mod events;
mod fallback;
mod healthy_service;
mod hedge;
mod inspected_errors;
mod invalid_settings;
mod limiter_places;
mod local;
mod model;
mod once;
mod order;
mod overload;
mod panics;
mod platform;
mod queues;
mod rejected_retries;
mod rejection_messages;
mod reported_outcomes;
mod retry;
mod runtime_shutdown;
mod silence;
mod standard;
mod streams;
#[cfg(feature = "tower")]
mod tower;
mod value_types;
mod waits_and_defaults;

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

/// Counts calls. Clones share the count.
#[derive(Clone, Debug, Default)]
pub struct Count(Arc<AtomicU32>);

impl Count {
    pub fn up(&self) -> u32 {
        self.0.fetch_add(1, Ordering::SeqCst) + 1
    }

    pub fn get(&self) -> u32 {
        self.0.load(Ordering::SeqCst)
    }
}
