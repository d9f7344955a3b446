use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mtaio::CancellationToken;
use mtaio_runtime::{DynRuntime, RuntimeExt};

use crate::sync::lock;

/// How long a request and its response each take, so that the host can crash in between.
const LATENCY: Duration = Duration::from_millis(1);

/// The outside world of a [`CrashTest`](super::CrashTest). Call it from your mocks of other services.
///
/// Each effect has a name, such as `charge` or `export page 3`, and is expected to happen exactly once.
#[derive(Clone, Debug)]
pub struct Effects {
    pub(super) rt: DynRuntime,
    pub(super) journal: Arc<Mutex<Journal>>,
}

/// The effects and events of one run. It survives the crash.
#[derive(Debug, Default)]
pub(super) struct Journal {
    pub(super) counts: BTreeMap<String, usize>,
    /// The effects that had an idempotency key, each with that key.
    keys: BTreeSet<(String, String)>,
    pub(super) timeline: Vec<String>,
    /// Whether the job has ended as cancelled.
    pub(super) is_cancelled: bool,
    /// An effect, and a token that is cancelled when it happens.
    pub(super) trigger: Option<(String, CancellationToken)>,
}

impl Effects {
    /// Simulates a call that has its effect each time it is made.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the effect may or may not have happened.
    pub async fn record(&self, name: impl Into<String>) {
        self.call(name.into(), None).await;
    }

    /// Simulates a call with an idempotency key. Calling it again with the same name and key has no effect.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the effect may or may not have happened.
    pub async fn record_with_key(&self, name: impl Into<String>, key: impl Into<String>) {
        self.call(name.into(), Some(key.into())).await;
    }

    /// Returns whether an effect has happened, for a mock whose reply depends on earlier calls.
    pub fn has_happened(&self, name: &str) -> bool {
        lock(&self.journal).counts.contains_key(name)
    }

    /// Returns the runtime of the simulated host, for the job's timers and tasks.
    pub const fn rt(&self) -> &DynRuntime {
        &self.rt
    }

    async fn call(&self, name: String, key: Option<String>) {
        self.rt.sleep(LATENCY).await;
        let trigger = lock(&self.journal).trigger.take_if(|(effect, _)| *effect == name);
        lock(&self.journal).apply(name, key);
        if let Some((_, token)) = trigger {
            token.cancel();
        }
        self.rt.sleep(LATENCY).await;
    }
}

impl Journal {
    fn apply(&mut self, name: String, key: Option<String>) {
        let is_new = key.as_ref().is_none_or(|key| self.keys.insert((name.clone(), key.clone())));
        self.timeline.push(match key {
            None => format!("{name:?} happens, without an idempotency key"),
            Some(key) if is_new => format!("{name:?} happens, with the key {key:?}"),
            Some(_) => format!("{name:?} is deduplicated by its key"),
        });
        *self.counts.entry(name).or_default() += usize::from(is_new);
    }
}
