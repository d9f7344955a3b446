//! The tasks and timers that a program leaves behind, which would fail a user's simulation.

use std::any::Any;
use std::sync::{Arc, Weak};

use mtaio::TaskName;
use mtaio_sim::{Diagnosis, Failure};
use parking_lot::Mutex;

#[derive(Default)]
pub(crate) struct Leaks {
    tasks: Mutex<Vec<Weak<TaskName>>>,
    kept: Mutex<Vec<Box<dyn Any + Send>>>,
    /// The tasks that were alive when the program ended.
    at_end: Mutex<Vec<String>>,
}

impl Leaks {
    /// Counts a task as alive until the result is dropped.
    pub(crate) fn track(&self, name: &TaskName) -> Arc<TaskName> {
        let alive = Arc::new(name.clone());
        self.tasks.lock().push(Arc::downgrade(&alive));
        alive
    }

    /// Keeps a value past the end of the simulation, as a scenario that returns it does.
    pub(crate) fn keep(&self, value: impl Any + Send) {
        self.kept.lock().push(Box::new(value));
    }

    /// Notes the tasks that are alive. A user's simulation ends here, without a grace period.
    pub(crate) fn end_program(&self) {
        let tasks = self.tasks.lock();
        let alive = tasks.iter().filter_map(Weak::upgrade);
        *self.at_end.lock() = alive.map(|name| label(&name)).collect();
    }

    /// Drops the kept values, and returns a line for each leak.
    pub(crate) fn report(&self, failure: Option<&Failure>) -> String {
        let kept = std::mem::take(&mut *self.kept.lock());
        drop(kept);

        let mut leaks = self.at_end.lock().clone();
        if let Some(leak) = failure.filter(|failure| failure.diagnosis() == Diagnosis::Leak) {
            // A task's number of timers is its own business.
            let timers = leak.timers().iter().filter(|owner| !leak.tasks().contains(owner));
            let names = leak.tasks().iter().chain(timers);
            leaks.extend(names.map(|name| format!("{} after the grace period", label(name))));
        }

        leaks.sort();
        leaks.iter().map(|leak| format!("- leak {leak}\n")).collect()
    }
}

/// A task without a name is named after its source location, which differs between commits.
fn label(name: &TaskName) -> String {
    let name = name.to_string();
    match RENAMED.iter().find(|(start, _)| name.starts_with(start)) {
        Some((_, label)) => (*label).to_owned(),
        None if name.contains(".rs:") => "unnamed".to_owned(),
        None => name,
    }
}

/// The starts of the task names that differ in a baseline, each with the task's label there.
const RENAMED: [(&str, &str); 10] = [
    ("job of `", "job"),
    ("cancel hook of `", "job"),
    ("dead job hook of `", "dead job hook"),
    ("mtaio cache load", "mtaio abandoned call"),
    ("mtaio lease request", "mtaio abandoned call"),
    ("mtaio-redis rate limit request", "mtaio abandoned call"),
    ("mtaio-redis stream read", "mtaio abandoned call"),
    ("http-client-connect", "unnamed"),
    ("idempotency store", "unnamed"),
    ("idempotency release", "unnamed"),
];
