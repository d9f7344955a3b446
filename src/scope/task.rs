//! Runs the tasks of a scope, and stops each one in its turn.
//!
//! Each task has its own token, because with a shared one, workers stop while the server still
//! accepts their work. Any exit before a task's turn is a failure. Otherwise, a task that watches
//! the wrong token would lose that work silently.

use std::borrow::Cow;
use std::mem;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{AbortHandle, AbortRegistration, Abortable, BoxFuture};
use mtaio_runtime::{Ambient, DynRuntime, Runtime, RuntimeExt, TaskName};

use super::closing::{Closed, Closing};
use super::error::{CloseError, CloseFailure};
use super::resources::{Entry, List, Resources};
use crate::cancellation::cleanup::Cleanups;
use crate::cancellation::{CancellationToken, DEFAULT_CLOSE_LIMIT};
use crate::contain::{Contained, discard};
use crate::log;
use crate::sync::lock;

/// What a task shares with its entry in the scope.
pub(super) struct ScopeTask {
    name: Cow<'static, str>,
    state: Mutex<State>,
    /// Cancelled once the task's future is gone.
    ended: CancellationToken,
    cleanups: Cleanups,
}

enum State {
    NotStarted(BoxFuture<'static, Closed>, AbortRegistration),
    Running,
    /// The scope has told it to stop. Its token can't show that, since the task may cancel it too.
    Stopping,
    /// It ended in its turn.
    Stopped(Closed),
    /// It ended before its turn, and that has been reported.
    Failed,
}

impl ScopeTask {
    /// Adds an entry for `future`, and starts it if the scope is already serving.
    pub(super) fn add(
        resources: &Resources,
        name: Cow<'static, str>,
        stop: CancellationToken,
        future: BoxFuture<'static, Closed>,
    ) {
        let (abort, registration) = AbortHandle::new_pair();
        let task = Arc::new(Self {
            name: name.clone(),
            state: Mutex::new(State::NotStarted(future, registration)),
            ended: CancellationToken::new(),
            cleanups: Cleanups::default(),
        });

        let handle = Handle { task: Arc::clone(&task), rt: resources.rt.clone(), stop, abort };
        let closing = Closing::new(|limit| handle.stop(limit.unwrap_or(DEFAULT_CLOSE_LIMIT)));
        let entry = Entry { task: Some(Arc::clone(&task)), ..Entry::new(name, Some(closing)) };

        let is_serving = {
            let mut list = lock(&resources.list);
            list.push(entry);
            list.serving.is_some()
        };
        if is_serving {
            task.start(resources);
        }
    }

    /// Spawns the task, unless that has been done.
    pub(super) fn start(self: Arc<Self>, resources: &Resources) {
        let Some((future, abort)) = self.take_future(State::Running) else { return };
        let name = TaskName::from(self.name.to_string());
        let cleanups = self.cleanups.clone();

        // Created outside the task, so that it also reports if the task is never polled.
        let mut exit = Exit { task: self, list: Arc::clone(&resources.list), result: None };
        let run = cleanups.collect_from(async move {
            exit.set(match Contained::new(Abortable::new(future, abort)).await {
                Ok(ended) => ended.unwrap_or(Ok(())), // The scope has reported the abort.
                Err(panic) => Err(CloseFailure::Panicked(panic)),
            });
        });
        let run = Ambient::current().without_deadline().attach(run);
        resources.rt.spawn_named(name, run).detach();
    }

    /// Returns whether the task has been reported for ending before its turn.
    pub(super) fn has_failed(&self) -> bool {
        matches!(*lock(&self.state), State::Failed)
    }

    /// Waits until an aborted task has let go of what it shares, and its leases are released.
    pub(super) async fn settle(&self, rt: &DynRuntime) {
        self.ended.cancelled().await;
        self.cleanups.wait(rt).await;
    }

    /// Returns the future and moves on to `next`, if the task hasn't started.
    fn take_future(&self, next: State) -> Option<(BoxFuture<'static, Closed>, AbortRegistration)> {
        let mut state = lock(&self.state);
        match mem::replace(&mut *state, next) {
            State::NotStarted(future, abort) => Some((future, abort)),
            started => {
                *state = started;
                None
            }
        }
    }
}

/// The scope's side of a task. Dropping it aborts the task.
struct Handle {
    task: Arc<ScopeTask>,
    rt: DynRuntime,
    stop: CancellationToken,
    abort: AbortHandle,
}

impl Handle {
    async fn stop(self, limit: Duration) -> Closed {
        let Self { task, rt, stop, .. } = &self;
        if let Some(future) = task.take_future(State::Stopping) {
            discard(future);
            task.ended.cancel();
            return Err(CloseFailure::NotStarted);
        }

        self.begin_turn();
        stop.cancel_with_deadline(rt.now().saturating_add(limit));
        task.ended.cancelled().await;

        match &mut *lock(&task.state) {
            State::Stopped(result) => mem::replace(result, Ok(())),
            _ => Ok(()),
        }
    }

    fn begin_turn(&self) {
        let mut state = lock(&self.task.state);
        if matches!(*state, State::Running) {
            *state = State::Stopping;
        }
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.begin_turn();
        self.abort.abort();
        self.stop.cancel();
    }
}

/// Reports the end of a task when it is dropped.
struct Exit {
    task: Arc<ScopeTask>,
    list: Arc<Mutex<List>>,
    /// `None` if the runtime has dropped the task.
    result: Option<Closed>,
}

impl Exit {
    fn set(&mut self, result: Closed) {
        self.result = Some(result);
    }

    /// Records the exit as a failure of the service, and starts the shutdown.
    fn fail(&self, result: Closed) {
        let failure = result.err().unwrap_or(CloseFailure::Returned);
        log::scope_task_ended(&self.task.name, &failure);

        let serving = {
            let mut list = lock(&self.list);
            list.early_exits.push(CloseError::early(self.task.name.clone(), failure));
            list.serving.clone()
        };
        if let Some(serving) = serving {
            serving.cancel();
        }
    }
}

impl Drop for Exit {
    fn drop(&mut self) {
        let result = self.result.take().unwrap_or(Err(CloseFailure::RuntimeGone));
        let mut state = lock(&self.task.state);
        if matches!(*state, State::Running) {
            *state = State::Failed;
            drop(state);
            self.fail(result);
        } else {
            *state = State::Stopped(result);
            drop(state);
        }
        self.task.ended.cancel();
    }
}
