use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use mtaio_runtime::TaskName;

use crate::stall::StallState;

/// One run of a simulated [`Host`](crate::net::Host), from its start to its crash. Its tasks end
/// with it.
pub(crate) struct Process {
    host: Arc<str>,
    has_ended: AtomicBool,
    pub(crate) stall: StallState,
}

impl Process {
    pub(crate) fn new(host: &Arc<str>) -> Arc<Self> {
        let stall = StallState::default();
        Arc::new(Self { host: Arc::clone(host), has_ended: AtomicBool::new(false), stall })
    }

    /// Appends the host name to a task name, because several hosts may run the same code.
    pub(crate) fn name_task(&self, name: &TaskName) -> TaskName {
        TaskName::from(format!("{name} on {}", self.host))
    }

    pub(crate) fn end(&self) {
        self.has_ended.store(true, Ordering::Release);
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::Acquire)
    }
}
