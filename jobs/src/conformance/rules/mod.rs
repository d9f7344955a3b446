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
use super::{Suite, probe};
use crate::store::{Feature, JobStore, QueueInfo};

/// How many scenarios run concurrently. They spend most of their time waiting for leases.
const CONCURRENCY: usize = 12;

struct Rule {
    name: &'static str,
    check: fn(Queue) -> BoxFuture<'static, ()>,
}

/// Scenarios, and the features that they need.
type Section = (&'static [Feature], &'static [Rule]);

pub(super) async fn check(suite: &Suite, store: &Arc<dyn JobStore>) {
    use Feature::{Conditions, Control, Groups, Lifecycle, Repair, Steps};
    for (feature, required) in
        [(Groups, Control), (Steps, Control), (Lifecycle, Control), (Repair, Lifecycle)]
    {
        let is_consistent = !store.supports(feature) || store.supports(required);
        assert!(is_consistent, "{feature:?} requires `Feature::{required:?}`");
    }
    let single_features: &[Section] = &[
        (&[], basic::RULES),
        (&[], concurrent::RULES),
        (&[Control], control::RULES),
        (&[Control], records::RULES),
        (&[Control], replace::RULES),
        (&[Groups], groups::RULES),
        (&[Steps], steps::RULES),
    ];
    let features = features_of(suite, store).await;
    check_sections(suite, store, &features, single_features).await;
    // These build on all of the above, whose failures are easier to understand, so they run afterward.
    let combinations: &[Section] = &[
        (&[Lifecycle, Steps], compensation::RULES),
        (&[Lifecycle], successors::RULES),
        (&[Lifecycle], lifecycle::RULES),
        (&[Repair], repair::RULES),
        (&[Lifecycle, Conditions], conditions::RULES),
    ];
    check_sections(suite, store, &features, combinations).await;
}

async fn features_of(suite: &Suite, store: &Arc<dyn JobStore>) -> Vec<Feature> {
    use Feature::{Conditions, Control, Groups, Lifecycle, Repair, Steps};
    // A new name would draw a random number, and so change what a seed tests. Probes store nothing.
    let info = QueueInfo::new("features", suite.rt.clone());
    let queue = Queue::new(Arc::clone(store), info, suite.lease, suite.delay);

    let mut features = Vec::new();
    for feature in [Control, Groups, Steps, Lifecycle, Repair, Conditions] {
        if queue.ok(probe::has_feature(&**store, &queue.info, feature).await) {
            features.push(feature);
        }
    }
    features
}

async fn check_sections(
    suite: &Suite,
    store: &Arc<dyn JobStore>,
    supported: &[Feature],
    sections: &[Section],
) {
    let mut rules = Vec::new();
    for (features, its_rules) in sections {
        if features.iter().all(|feature| supported.contains(feature)) {
            rules.push(*its_rules);
        }
    }
    let mut checks = Vec::new();
    for Rule { name, check } in rules.into_iter().flatten() {
        let info = suite.queue(name, suite.rt.clone());
        checks.push(check(Queue::new(Arc::clone(store), info, suite.lease, suite.delay)));
    }
    let running: BoxFuture<'static, ()> =
        Box::pin(stream::iter(checks).buffer_unordered(CONCURRENCY).collect());
    running.await;
}
