//! The hooks that run around each attempt.

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt;
use std::sync::Arc;

use super::handler::{Begin, Handler};
use crate::format::attributes::Attributes;
use crate::sync::BoxFuture;

/// An attempt whose handler has yet to run. See
/// [`JobsBuilder::around_attempt`](crate::JobsBuilder::around_attempt).
#[must_use = "the handler is not called until `run` is awaited"]
pub struct PendingAttempt {
    job: Arc<Metadata>,
    handler: Handler<'static>,
}

struct Metadata {
    kind: String,
    id: String,
    group: Option<String>,
    number: u32,
    headers: BTreeMap<String, String>,
}

impl PendingAttempt {
    /// Returns the [name](crate::JobKind::NAME) of the job's kind.
    pub fn kind(&self) -> &str {
        &self.job.kind
    }

    /// Returns the job's id.
    pub fn id(&self) -> &str {
        &self.job.id
    }

    /// Returns the job's [group](crate::Push::group).
    pub fn group(&self) -> Option<&str> {
        self.job.group.as_deref()
    }

    /// Returns the [number](crate::Job::attempt) of this attempt, starting at 1.
    pub fn number(&self) -> u32 {
        self.job.number
    }

    /// Returns a [header](crate::Push::header) of the job.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.job.headers.get(name).map(String::as_str)
    }

    /// Runs the remaining hooks and the handler.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future drops the handler.
    pub async fn run(self) -> FinishedAttempt {
        FinishedAttempt(self.handler.await)
    }
}

impl fmt::Debug for PendingAttempt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Metadata { kind, id, .. } = &*self.job;
        f.debug_struct("PendingAttempt").field("kind", kind).field("id", id).finish_non_exhaustive()
    }
}

/// What a handler has returned.
///
/// Only [`PendingAttempt::run`] creates one, so a hook can neither skip a job nor lose its error.
#[derive(Debug)]
#[must_use = "return it from the hook"]
pub struct FinishedAttempt(Result<(), Box<dyn Error + Send + Sync>>);

impl FinishedAttempt {
    /// Returns the handler's error. A [snooze](crate::JobExt::snooze) is an error too.
    pub fn error(&self) -> Option<&(dyn Error + Send + Sync + 'static)> {
        self.0.as_ref().err().map(|error| &**error)
    }
}

pub(crate) type AttemptHook =
    Arc<dyn Fn(PendingAttempt) -> BoxFuture<'static, FinishedAttempt> + Send + Sync>;

/// Wraps the handler in the hooks, with the first one outermost.
pub(crate) fn with_hooks(hooks: &Arc<[AttemptHook]>, begin: Begin<'static>) -> Begin<'static> {
    if hooks.is_empty() {
        return begin;
    }

    let hooks = Arc::clone(hooks);
    Box::new(move |attempt, started| {
        let job = Arc::new(Metadata {
            kind: attempt.shared.info.name().to_owned(),
            id: started.id.clone(),
            group: started.group.clone(),
            number: started.attempt,
            // `begin` rejects attributes that can't be decoded.
            headers: Attributes::decode(&started.attributes).unwrap_or_default().headers,
        });

        let mut handler = begin(attempt, started)?;
        for hook in hooks.iter().rev().cloned() {
            let pending = PendingAttempt { job: Arc::clone(&job), handler };
            handler = Box::pin(async move { hook(pending).await.0 });
        }
        Ok(handler)
    })
}
