//! The runtime, network and stand-ins of a scenario.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mtaio::{DynNetwork, DynRuntime, Runtime, RuntimeExt, TaskName};
use mtaio_sim::Sim;
use mtaio_sim::net::Net;
use mtaio_test::{Hooked, Hooks};

pub(super) const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

pub(super) const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

#[derive(Clone)]
pub(super) struct World {
    /// Whether this is the corrected twin.
    pub(super) is_fixed: bool,
    pub(super) rt: DynRuntime,
    pub(super) sim: Sim,
    pub(super) net: Net,
    polls: Polls,
}

impl World {
    pub(super) fn new(sim: Sim, is_fixed: bool, polls: &Polls) -> Self {
        let rt = DynRuntime::new(&Hooked { rt: sim.clone(), hooks: polls.clone() });
        Self { is_fixed, rt, net: Net::new(&sim), sim, polls: polls.clone() }
    }

    pub(super) fn host(&self, name: &str) -> DynNetwork {
        DynNetwork::new(&Hooked { rt: self.net.host(name), hooks: self.polls.clone() })
    }

    /// Takes as long as a query: 1 to 50 ms.
    pub(super) async fn query(&self) {
        self.rt.sleep(ms(1 + self.rt.entropy() % 50)).await;
    }

    pub(super) fn elapsed(&self) -> Duration {
        Duration::from_nanos(self.rt.now().as_nanos())
    }
}

/// Counts the polls of all runs of an exploration, including those that shrink its failure.
#[derive(Clone, Default)]
pub(super) struct Polls(Arc<AtomicU64>);

impl Polls {
    pub(super) fn total(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    pub(super) async fn count(self, future: impl Future<Output = ()>) {
        let mut future = pin!(future);
        poll_fn(|cx| {
            self.0.fetch_add(1, Ordering::Relaxed);
            future.as_mut().poll(cx)
        })
        .await;
    }
}

impl Hooks for Polls {
    fn spawn_detached<F>(&self, rt: &impl Runtime, name: TaskName, future: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        rt.spawn_detached(name, self.clone().count(future));
    }
}

/// A stand-in for a table of a database.
#[derive(Clone, Default)]
pub(super) struct Table(Arc<Mutex<Vec<String>>>);

impl Table {
    pub(super) fn insert(&self, row: impl ToString) {
        self.0.lock().unwrap().push(row.to_string());
    }

    pub(super) fn contains(&self, row: impl ToString) -> bool {
        self.rows().contains(&row.to_string())
    }

    pub(super) fn rows(&self) -> Vec<String> {
        self.0.lock().unwrap().clone()
    }

    pub(super) fn len(&self) -> usize {
        self.rows().len()
    }
}
