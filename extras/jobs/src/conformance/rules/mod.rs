//! One scenario for each requirement of a store. Each gets a queue of its own.
//!
//! A store may be a real server with its own clock, on an overloaded machine. So leases and delays last an hour unless a
//! scenario waits for their end, and a scenario only asserts that a short one has not ended if it has measured that.

/// Lists scenarios together with their names.
macro_rules! rules {
    ($($rule:ident),+ $(,)?) => {
        pub(super) const RULES: &[super::Rule] =
            &[$(super::Rule { name: stringify!($rule), check: |queue| Box::pin($rule(queue)) }),+];
    };
}

mod basic;
mod compensation;
mod concurrent;
mod conditions;
mod control;
mod groups;
mod lifecycle;
mod queue;
mod records;
mod repair;
mod replace;
mod steps;
mod successors;

use std::sync::Arc;

use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};

use self::queue::Queue;
use super::Suite;
use crate::store::JobStore;

/// How many scenarios run concurrently. They spend most of their time waiting for leases.
const CONCURRENCY: usize = 12;

struct Rule {
    name: &'static str,
    check: fn(Queue) -> BoxFuture<'static, ()>,
}

pub(super) async fn check(suite: &Suite, store: &Arc<dyn JobStore>) {
    let foundations = [
        basic::RULES,
        concurrent::RULES,
        control::RULES,
        records::RULES,
        replace::RULES,
        groups::RULES,
        steps::RULES,
    ];
    check_sections(suite, store, &foundations).await;

    // These build on all of the above, whose failures are easier to understand, so they run afterward.
    let combinations = [
        compensation::RULES,
        successors::RULES,
        lifecycle::RULES,
        repair::RULES,
        conditions::RULES,
    ];
    check_sections(suite, store, &combinations).await;
}

async fn check_sections(suite: &Suite, store: &Arc<dyn JobStore>, sections: &[&[Rule]]) {
    let mut checks = Vec::new();
    for Rule { name, check } in sections.iter().copied().flatten() {
        let info = suite.queue(name, suite.rt.clone());
        checks.push(check(Queue::new(Arc::clone(store), info, suite.lease, suite.delay)));
    }
    let running: BoxFuture<'static, ()> =
        Box::pin(stream::iter(checks).buffer_unordered(CONCURRENCY).collect());
    running.await;
}
