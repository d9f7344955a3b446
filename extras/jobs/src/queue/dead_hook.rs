//! The hook for jobs that become dead.

use std::collections::BTreeMap;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use mtaio::callback::Callback;
use mtaio::with_causes;
use serde::de::DeserializeOwned;

use crate::JobError;
use crate::format::fields::JobCodec;
use crate::format::step_value;
use crate::handler_result::{HandlerResult, Token};
use crate::store::Started;

/// A job that is about to become a dead job. See [`JobQueueBuilder::on_dead`](crate::JobQueueBuilder::on_dead).
#[derive(Clone)]
#[non_exhaustive]
pub struct FailedJob<T> {
    /// The id.
    pub id: String,
    /// The key.
    pub key: Option<String>,
    /// The group.
    pub group: Option<String>,
    /// The value, or `None` if it can't be decoded.
    pub value: Option<T>,
    /// The error that the dead job will have. It can contain NUL, which PostgreSQL's `text`
    /// rejects.
    pub error: String,
    steps: StepValues,
}

/// The encoded values of a job's steps, by name.
pub(crate) type StepValues = BTreeMap<String, Vec<u8>>;

impl<T> FailedJob<T> {
    /// Returns the value of a [step](crate::JobExt::step), or `None` if the job has not stored it.
    ///
    /// # Errors
    ///
    /// [`JobError::Decode`] if the value is not a `V`.
    pub fn step<V: DeserializeOwned>(&self, name: &str) -> Result<Option<V>, JobError> {
        self.steps.get(name).map(|value| step_value::decode(name, value)).transpose()
    }
}

/// Omits the encoded values of steps, which would bypass their own `Debug`.
impl<T: fmt::Debug> fmt::Debug for FailedJob<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FailedJob")
            .field("id", &self.id)
            .field("key", &self.key)
            .field("group", &self.group)
            .field("value", &self.value)
            .field("error", &self.error)
            .field("steps", &self.steps.keys())
            .finish()
    }
}

/// A call of the hook. It fails with the text of the hook's error.
pub(crate) type HookCall = BoxFuture<'static, Result<(), String>>;

/// The hook for one job, which takes the job's error and steps.
pub(crate) type BoundHook = Arc<dyn Fn(String, StepValues) -> HookCall + Send + Sync>;

type Hook<T> = dyn Fn(FailedJob<T>) -> HookCall + Send + Sync;

/// Panics of the hook are caught, so it doesn't affect the unwind safety of a builder.
pub(crate) struct DeadHook<T>(AssertUnwindSafe<Arc<Hook<T>>>);

impl<T: 'static> DeadHook<T> {
    pub(crate) fn new<F>(hook: F) -> Self
    where
        F: Callback<FailedJob<T>, Output: HandlerResult> + Send + Sync + 'static,
        F::Future: Send + 'static,
    {
        Self(AssertUnwindSafe(Arc::new(move |job| {
            let call = hook.clone().call(job);
            async { call.await.into_boxed(Token).map_err(|error| with_causes(&*error)) }.boxed()
        })))
    }

    /// Keeps a copy of the job, since the handler consumes the original.
    pub(crate) fn bind(&self, codec: &Arc<dyn JobCodec<T>>, job: &Started) -> BoundHook {
        let (hook, codec) = (Arc::clone(&self.0), Arc::clone(codec));
        let (id, key, group) = (job.id.clone(), job.key.clone(), job.group.clone());
        let payload = job.payload.clone();
        Arc::new(move |error, steps| {
            let value = catch_unwind(AssertUnwindSafe(|| codec.decode(&payload).ok()));
            let value = value.unwrap_or_default();
            hook(FailedJob {
                id: id.clone(),
                key: key.clone(),
                group: group.clone(),
                value,
                error,
                steps,
            })
        })
    }
}

impl<T> Clone for DeadHook<T> {
    fn clone(&self) -> Self {
        Self(AssertUnwindSafe(Arc::clone(&self.0)))
    }
}

impl<T> fmt::Debug for DeadHook<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DeadHook")
    }
}
