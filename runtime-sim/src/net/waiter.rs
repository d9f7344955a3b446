use std::mem;
use std::sync::Arc;
use std::task::{Wake, Waker};

use mtaio_runtime::Instant;

use super::Shared;
use crate::timers::{Owner, TimerKey};

/// The task waiting to read from or write to one side of a connection.
#[derive(Default)]
pub(super) struct Waiter {
    waker: Option<Waker>,
    owner: Owner,
    alarm: Option<TimerKey>,
}

impl Waiter {
    /// Registers the current task. Returns the previous waker, to be dropped outside the lock.
    pub(super) fn wait(&mut self, net: &Shared, waker: Option<Waker>) -> Option<Waker> {
        self.owner = net.sim.shared().current_task();
        mem::replace(&mut self.waker, waker)
    }

    /// Returns the waker if `at`, the time when the task can continue, has been reached. Otherwise sets an alarm to
    /// recheck the connection at that time. If the task is stalled, its process keeps the waker.
    pub(super) fn ready(
        &mut self,
        net: &Arc<Shared>,
        wire: usize,
        at: Option<Instant>,
    ) -> Option<Waker> {
        let sim = net.sim.shared();
        let at = at.filter(|_| self.waker.is_some());
        if self.alarm.is_some_and(|key| Some(key.at) != at) {
            sim.remove_timer(&mut self.alarm);
        }
        match at {
            Some(at) if at <= sim.now() => match self.waker.take() {
                Some(waker) if sim.has_stalled() => sim.defer_waker(&self.owner, waker),
                waker => waker,
            },
            Some(at) if self.alarm.is_none() => {
                let alarm = Arc::new(Alarm { net: Arc::clone(net), wire });
                self.alarm = Some(sim.set_alarm(at, Waker::from(alarm), self.owner.clone()));
                None
            }
            _ => None,
        }
    }

    pub(super) fn stop(&mut self, net: &Shared) -> Option<Waker> {
        net.sim.shared().remove_timer(&mut self.alarm);
        self.waker.take()
    }
}

/// Wakes the waiting tasks of a connection. Timers hold it instead of the tasks' own wakers, which
/// are user code and must not be cloned or dropped under the lock.
struct Alarm {
    net: Arc<Shared>,
    wire: usize,
}

impl Wake for Alarm {
    fn wake(self: Arc<Self>) {
        self.net.change(|network| network.refresh(&self.net, self.wire));
    }
}
