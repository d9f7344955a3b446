//! Detects a silent node when no caller waits long enough to time out.
//!
//! An abandoned call says nothing about its node, so the circuit breaker ignores it. Instead, the
//! next call starts a probe: a background read with the full timeout. If that fails slowly, and no
//! other call gets a reply meanwhile, the node is bypassed until it responds.

use std::mem;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mtaio_runtime::{Ambient, DynRuntime, Instant, Runtime, RuntimeExt, Task};

use super::replicas::Replicas;
use crate::cache::node::NodeError;
use crate::contain::Contained;
use crate::retryable::verdict::Reason;
use crate::sync::lock;
use crate::time::{Elapsed, timeout};

/// The delay between the probes of a silent node.
const PROBE_DELAY: Duration = Duration::from_millis(50);

#[derive(Default)]
pub(super) struct Silence(Mutex<State>);

#[derive(Default)]
struct State {
    status: Status,
    is_probing: bool,
    /// How many probe tasks were started.
    probes: u64,
    /// The latest of them. It is cancelled when the cache is dropped.
    task: Option<Task<()>>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Status {
    #[default]
    Responsive,
    /// A caller gave up after this long, and the node has not replied since.
    Abandoned(Duration),
    /// The node has not replied since the running probe began.
    Probed,
    Silent,
}

type Answer<T> = Result<Result<T, NodeError>, Elapsed>;

impl Silence {
    pub(super) fn is_silent(&self) -> bool {
        lock(&self.0).status == Status::Silent
    }

    pub(super) fn begin<'a>(&'a self, rt: &'a DynRuntime) -> PendingCall<'a> {
        PendingCall { silence: self, rt, begun: rt.now() }
    }

    /// Records the result of a probe, and returns whether another one is needed.
    fn end_probe(&self, is_unanswered: bool) -> bool {
        let mut state = lock(&self.0);
        if matches!(state.status, Status::Probed | Status::Silent) {
            state.status = if is_unanswered { Status::Silent } else { Status::Responsive };
        }
        state.is_probing = state.status == Status::Silent;
        state.is_probing
    }
}

/// A call without a reply yet. Dropping it abandons the call.
pub(super) struct PendingCall<'a> {
    silence: &'a Silence,
    rt: &'a DynRuntime,
    begun: Instant,
}

impl PendingCall<'_> {
    pub(super) fn end<T>(self, answer: &Answer<T>) {
        match answer {
            Err(elapsed) | Ok(Err(NodeError::Elapsed(elapsed))) if elapsed.is_inherited() => return,
            _ if is_reply(answer) => lock(&self.silence.0).status = Status::Responsive,
            // The circuit breaker counts this failure.
            _ => {}
        }
        mem::forget(self);
    }
}

impl Drop for PendingCall<'_> {
    fn drop(&mut self) {
        let waited = self.rt.now().saturating_duration_since(self.begun);
        let mut state = lock(&self.silence.0);
        if state.status == Status::Responsive {
            state.status = Status::Abandoned(waited);
        }
    }
}

impl Replicas {
    /// Fails if `node` is known to be silent, and starts a probe if it might be.
    pub(super) fn check_silence(&self, node: usize) -> Result<(), NodeError> {
        let mut state = lock(&self.members[node].silence.0);
        match state.status {
            Status::Silent => {
                let cause = Reason::attach(Some(Reason::Timeout), "it has stopped responding");
                Err(NodeError::unavailable(cause))
            }
            Status::Abandoned(waited) if !state.is_probing => {
                state.status = Status::Probed;
                state.is_probing = true;
                state.probes += 1;
                let number = state.probes;
                drop(state);
                self.spawn_probe(node, number, waited);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    #[cold]
    fn spawn_probe(&self, node: usize, number: u64, waited: Duration) {
        let member = &self.members[node];
        let node = Arc::clone(&member.node);
        let silence = Arc::downgrade(&member.silence);
        let rt = self.rt.clone();
        let key = self.mark_key.clone();
        let limit = self.settings.node_timeout;

        let probe = async move {
            loop {
                let begun = rt.now();
                let read = Contained::new(async { node.get(&key).await });
                let is_unanswered = match timeout(&rt, limit, read).await {
                    // Callers see a quick failure themselves, so that is left to the breaker.
                    Ok(Ok(Err(error))) => error.is_fault() && rt.now() > begun + waited,
                    Ok(_) => false,
                    Err(_) => true,
                };
                if !silence.upgrade().is_some_and(|silence| silence.end_probe(is_unanswered)) {
                    return;
                }
                rt.sleep(PROBE_DELAY).await;
            }
        };
        let mut task = Some(Ambient::empty().enter(|| self.rt.spawn_named("cache probe", probe)));

        let mut state = lock(&member.silence.0);
        // On another thread, this probe may have ended and the next one begun.
        if state.probes == number {
            mem::swap(&mut state.task, &mut task);
        }
        drop(state);
        drop(task);
    }
}

fn is_reply<T>(answer: &Answer<T>) -> bool {
    answer.as_ref().is_ok_and(|reply| !reply.as_ref().is_err_and(NodeError::is_fault))
}
