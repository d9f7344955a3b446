//! Creates a resource so that a dropped caller can't leak it.

use std::borrow::Cow;
use std::error::Error;
use std::pin::Pin;
use std::task::{Context, Poll};

use mtaio_runtime::{Ambient, JoinError, Runtime, RuntimeExt, TaskName};

use super::closing::Closing;
use super::error::CloseFailure;
use super::resources::{Key, Resources};
use super::scoped::{Held, Scoped};
use crate::log;

type BoxError = Box<dyn Error + Send + Sync>;

type Creation<T, E> = Pin<Box<dyn Future<Output = Result<T, E>> + Send>>;

/// A resource that is being created, and already has an entry in its scope. If this is dropped
/// early, a task finishes the creation.
pub(super) struct Opening<'scope, T: 'static, E: Into<BoxError> + 'static> {
    resources: &'scope Resources,
    /// `None` once a guard owns the entry.
    key: Option<Key>,
    /// `None` once it has ended or panicked.
    open: Option<Creation<Held<T>, E>>,
}

impl<'scope, T, E: Into<BoxError>> Opening<'scope, T, E> {
    pub(super) fn new(
        resources: &'scope Resources,
        name: Cow<'static, str>,
        open: impl Future<Output = Result<Held<T>, E>> + Send + 'static,
    ) -> Self {
        // A deadline would end the call without telling whether the resource was created.
        let open = Box::pin(Ambient::current().without_deadline().attach(open));
        Self { resources, key: Some(resources.add(name, None)), open: Some(open) }
    }
}

impl<'scope, T, E: Into<BoxError>> Future for Opening<'scope, T, E> {
    type Output = Result<Scoped<'scope, T>, E>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        // Take the future out, so that no task polls it again if it panics.
        let (Some(key), Some(mut open)) = (self.key, self.open.take()) else {
            panic!("polled after completion")
        };
        let Poll::Ready(opened) = open.as_mut().poll(cx) else {
            self.open = Some(open);
            return Poll::Pending;
        };

        let held = opened?;
        self.key = None;
        Poll::Ready(Ok(Scoped::new(self.resources, key, held)))
    }
}

impl<T, E: Into<BoxError>> Drop for Opening<'_, T, E> {
    fn drop(&mut self) {
        let Some(key) = self.key else { return };
        if let Some(open) = self.open.take() {
            let open = async { open.await.map(Held::into_closing).map_err(Into::into) };
            finish_in_task(self.resources, key, Box::pin(open));
        } else {
            self.resources.remove(key);
        }
    }
}

/// Spawns `open`, and makes the entry wait for it before closing its resource.
///
/// Leaving `open` unpolled until the scope ends would keep its permits and its places in queues,
/// so a retry could wait for them forever.
fn finish_in_task(resources: &Resources, key: Key, open: Creation<Closing, BoxError>) {
    let name = resources.with(key, |entry| entry.name.clone()).unwrap_or_default();
    let task_name = TaskName::from(format!("opening of `{name}`"));
    let scope = resources.share();
    let opened = async move {
        let closing = open.await.map_err(|error| log::opening_failed(&name, &*error)).ok();
        if closing.is_none() {
            scope.remove(key);
        }
        closing
    };
    let task = Ambient::empty().enter(|| resources.rt.spawn_named(task_name, opened));

    let rt = resources.rt.clone();
    let closing = Closing::new(|limit| async move {
        let began = rt.now();
        match task.await {
            Ok(Some(mut closing)) => {
                closing.limit = limit.map(|limit| limit.saturating_sub(rt.now() - began));
                closing.await
            }
            Ok(None) => Ok(()),
            Err(JoinError::Panicked(panic)) => Err(CloseFailure::Panicked(panic)),
            // Only dropping this future cancels the task.
            Err(JoinError::RuntimeGone | JoinError::Cancelled) => Err(CloseFailure::RuntimeGone),
        }
    });
    resources.with(key, |entry| entry.closing = Some(closing));
}
