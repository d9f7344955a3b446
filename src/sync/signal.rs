//! Wakes the calls that wait for a change.

use std::sync::Mutex;

use super::lock::lock;
use super::waiters::{Line, Waiter};
use super::wakers::update;

/// Announces changes of some state that is kept elsewhere. To miss none, read the [`version`](Self::version) before
/// that state.
pub(crate) struct Signal(Mutex<State>);

struct State {
    version: u64,
    line: Line,
}

impl Signal {
    pub(crate) const fn new() -> Self {
        Self(Mutex::new(State { version: 0, line: Line::new() }))
    }

    pub(crate) fn version(&self) -> u64 {
        lock(&self.0).version
    }

    pub(crate) fn notify(&self) {
        update(&self.0, |state, wakes| {
            state.version += 1;
            state.line.end(wakes);
        });
    }

    /// Waits until there is a later version than `seen`.
    pub(crate) fn changed_since(&self, seen: u64) -> impl Future<Output = ()> + Unpin {
        Waiter::new(&self.0, |state| &mut state.line)
            .until(move |state, _, _| (state.version != seen).then_some(()))
    }

    /// Waits until `condition` holds.
    pub(crate) async fn until(&self, condition: impl Fn() -> bool) {
        loop {
            let seen = self.version();
            if condition() {
                return;
            }
            self.changed_since(seen).await;
        }
    }
}
