//! The task that waits for all keys, and starts their calls. It lives while there is any key.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::pin;
use std::sync::Arc;

use futures_util::future::select;
use mtaio_runtime::{Runtime, RuntimeExt, Sleep, TaskName};

use super::agenda::Timer;
use super::change::{Change, PutResult};
use super::save;
use super::shared::Shared;
use super::state::Step;
use crate::sync::{Signal, lock};

/// The number of steps after which the task lets others run.
const MAX_STEPS: usize = 128;

/// Spawns the timer task for the first key, and then stores its value.
///
/// The task comes first, so that no put is accepted if there turns out to be none. A runtime that
/// is gone, or out of this thread's reach, drops the task immediately or panics.
pub(super) fn spawn<K, V>(shared: &Arc<Shared<K, V>>, change: &mut Change<K, V>) -> PutResult
where
    K: Eq + Clone + Send + Sync + 'static,
    V: Clone + Send + Sync + 'static,
{
    let timer = Arc::new(Timer { changed: Signal::new(), has_ended: false.into() });
    let _start = StartOnDrop(&timer);
    let task = TimerTask { shared: Arc::clone(shared), timer: Arc::clone(&timer) };

    // Once a put has returned `RuntimeGone`, later ones must not panic instead. But `StrictTokio`
    // panics on a thread without a runtime, where its timers are orphaned from the start.
    let has_failed = lock(&shared.state).has_failed_spawn();
    if has_failed && shared.rt.sleep_until(change.at).is_orphaned() {
        drop(task);
        return shared.update(|state| state.insert(change, &timer));
    }

    let spawn = || shared.rt.spawn_detached(TaskName::new("mtaio debouncer timer"), task.run());
    let Err(panic) = catch_unwind(AssertUnwindSafe(spawn)) else {
        return shared.update(|state| state.insert(change, &timer));
    };
    shared.update(|state| state.strand(change));
    resume_unwind(panic)
}

/// Starts the task even if the key's `Eq` panics, so that it can end.
struct StartOnDrop<'a>(&'a Timer);

impl Drop for StartOnDrop<'_> {
    fn drop(&mut self) {
        self.0.changed.notify();
    }
}

struct TimerTask<K, V> {
    shared: Arc<Shared<K, V>>,
    timer: Arc<Timer>,
}

impl<K, V> TimerTask<K, V>
where
    K: Clone + Send + Sync + 'static,
    V: Clone + Send + Sync + 'static,
{
    async fn run(self) {
        let Shared { rt, state, .. } = &*self.shared;
        let changed = &self.timer.changed;
        changed.changed_since(0).await;

        'turns: loop {
            let seen = changed.version();
            let now = rt.now();
            for _ in 0..MAX_STEPS {
                let step = lock(state).step(&self.timer, now);
                match step {
                    Step::Save(save) => save::spawn(&self.shared, save),
                    Step::Wait(Some(at)) if at <= now => {}
                    Step::Wait(Some(at)) => {
                        select(pin!(rt.sleep_until(at)), changed.changed_since(seen)).await;
                        continue 'turns;
                    }
                    Step::Wait(None) => {
                        changed.changed_since(seen).await;
                        continue 'turns;
                    }
                    Step::End => return,
                }
            }
            rt.yield_now().await;
        }
    }
}

/// This also runs if the runtime shuts down and drops the task.
impl<K, V> Drop for TimerTask<K, V> {
    fn drop(&mut self) {
        let was_needed = lock(&self.shared.state).end_timer(&self.timer);
        if was_needed {
            self.shared.announce_to_all();
        }
    }
}
