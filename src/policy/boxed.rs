//! Type-erased policies.

use std::future::Future;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::{Arc, Mutex};

use super::context::CallContext;
use super::error::PolicyError;
use super::keyed::{KeyStage, LastStage, StageFor};
use super::plan::Plan;
use super::policy::Policy;
use super::retry::Verdict;
use super::stage::{Again, Attempt, Bare, Next, Stage, Stageable};
use super::stream::{ErrorWatch, Handover, OwnedStages};
use crate::macros::{clone_fields, debug_shows};
use crate::sync::lock;

/// A type-erased [`Policy`] for calls that return one type. Returned by [`Policy::boxed`].
///
/// Use it for a policy with a `fallback`, a `cache` or a key. A `cache` takes a key too, so it
/// needs [`Policy::boxed_for`]. For other policies, a [`DynPolicy`](super::DynPolicy) accepts
/// calls of any type.
///
/// `T` and `E` are the value and error types that calls return. `Q` is the key type, if the policy was boxed with
/// [`Policy::boxed_for`] and is [run for](Policy::run_for) a key. Clones share the policy. Boxing costs one allocation
/// per call and one per attempt. On macOS, where a mutex allocates, a call costs one more.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
/// use mtaio::policy::{BoxPolicy, Policy, PolicyError, Retry};
/// use mtaio::{ConfigError, Runtime};
///
/// struct Shop {
///     policy: BoxPolicy<u32, std::io::Error>,
/// }
///
/// impl Shop {
///     fn new(rt: &impl Runtime) -> Result<Self, ConfigError> {
///         let is_missing = |error: &std::io::Error| error.kind() == std::io::ErrorKind::NotFound;
///         let retry = Retry::builder().give_up_if(is_missing).build()?;
///         let policy = Policy::builder(rt).retry(retry).timeout(Duration::from_secs(1)).build()?;
///         Ok(Self { policy: policy.boxed() })
///     }
///
///     /// Retried after an error or a timeout.
///     async fn price(&self) -> Result<u32, PolicyError<std::io::Error>> {
///         self.policy.run(async |_| send("GET", "/price").await).await
///     }
///
///     /// Sent once, with the same timeout.
///     async fn pay(&self) -> Result<u32, PolicyError<std::io::Error>> {
///         self.policy.run_once(async |_| send("POST", "/payments").await).await
///     }
/// }
///
/// async fn send(_method: &str, _path: &str) -> std::io::Result<u32> {
///     Ok(3) // Your HTTP client.
/// }
/// ```
pub type BoxPolicy<T, E, Q = ()> = Policy<BoxStages<T, E, Q>>;

/// The future of a wrapped function.
pub type BoxRun<T, E> = Pin<Box<dyn Future<Output = Result<T, E>> + Send>>;

/// The stages of a [`BoxPolicy`].
#[doc(hidden)]
pub struct BoxStages<T, E, Q: ?Sized = ()>(Arc<dyn ErasedStages<T, E, Q>>);

type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A dyn-compatible interface to a list of stages.
trait ErasedStages<T, E, Q: ?Sized>: Send + Sync {
    fn call<'a>(
        &'a self,
        key: &'a Q,
        attempt: Attempt,
        next: &'a DynNext<'a, T, E>,
    ) -> BoxFuture<'a, Result<T, PolicyError<E>>>;

    fn describe(&self, plan: &mut Plan);

    fn diagnose(&self, error: &E) -> Option<(Verdict, bool)>;

    fn stream_failed(&self, error: &E);
}

/// The call, with its type erased.
struct DynNext<'a, T, E> {
    start: &'a Start<'a, T, E>,
    context: CallContext,
    handover: Option<Handover>,
}

type Start<'a, T, E> = dyn Fn(Attempt) -> BoxFuture<'a, Result<T, PolicyError<E>>> + Sync + 'a;

/// Stages that take a key at the position marked by `At`.
struct Keyed<S, At>(S, PhantomData<fn() -> At>);

impl<T, E, Q, S, At> ErasedStages<T, E, Q> for Keyed<S, At>
where
    T: Send + 'static,
    E: Send + 'static,
    Q: Sync + ?Sized,
    S: StageFor<Q, T, E, At> + Stageable,
{
    fn call<'a>(
        &'a self,
        key: &'a Q,
        attempt: Attempt,
        next: &'a DynNext<'a, T, E>,
    ) -> BoxFuture<'a, Result<T, PolicyError<E>>> {
        Box::pin(self.0.call_for(key, attempt, next))
    }

    fn describe(&self, plan: &mut Plan) {
        self.0.describe(plan);
    }

    fn diagnose(&self, error: &E) -> Option<(Verdict, bool)> {
        self.0.diagnose_for(error)
    }

    fn stream_failed(&self, error: &E) {
        self.0.stream_failed_for(error);
    }
}

impl<'a, T: Send + 'static, E: Send + 'static> Next<T, E> for &'a DynNext<'a, T, E> {
    fn call(self, attempt: Attempt) -> impl Future<Output = Result<T, PolicyError<E>>> + Send {
        (self.start)(attempt)
    }

    fn call_context(&self) -> CallContext {
        self.context.clone()
    }

    fn handover(&self) -> Option<&Handover> {
        self.handover.as_ref()
    }
}

/// The last stage of a boxed policy without keys.
impl<T: Send, E: Send> KeyStage<(), T, E> for Bare {
    fn call_key<N: Next<T, E>>(
        &self,
        _key: &(),
        attempt: Attempt,
        next: N,
    ) -> impl Future<Output = Result<T, PolicyError<E>>> + Send {
        next.call(attempt)
    }
}

impl<T: Send + 'static, E: Send + 'static, Q: Sync + ?Sized + 'static> BoxStages<T, E, Q> {
    pub(super) fn new<S, At>(stages: S) -> Self
    where
        S: StageFor<Q, T, E, At> + Stageable + 'static,
        At: 'static,
    {
        Self(Arc::new(Keyed(stages, PhantomData::<fn() -> At>)))
    }
}

impl<T, E, Q: ?Sized> Stageable for BoxStages<T, E, Q> {
    type Calls = Again;

    fn describe(&self, plan: &mut Plan) {
        // Clones may have calls in flight.
        plan.keep_if(Arc::strong_count(&self.0) > 1);
        self.0.describe(plan);
    }
}

impl<T: Send + 'static, E: Send + 'static> Stage<T, E> for BoxStages<T, E> {
    fn call<N: Next<T, E>>(
        &self,
        attempt: Attempt,
        next: N,
    ) -> impl Future<Output = Result<T, PolicyError<E>>> + Send {
        self.call_for(&(), attempt, next)
    }

    fn diagnose(&self, error: &E) -> Option<(Verdict, bool)> {
        self.0.diagnose(error)
    }

    fn watch_stream(&self, watch: &mut ErrorWatch<E>) {
        watch.add_stages(self.clone());
    }

    fn stream_failed(&self, error: &E) {
        self.0.stream_failed(error);
    }
}

impl<T, E> OwnedStages<E> for BoxStages<T, E> {
    fn report(&self, error: &E) -> Option<Verdict> {
        self.0.stream_failed(error);
        self.0.diagnose(error).map(|(verdict, _)| verdict)
    }
}

impl<T, E, Q> StageFor<Q, T, E, LastStage> for BoxStages<T, E, Q>
where
    T: Send + 'static,
    E: Send + 'static,
    Q: Sync + ?Sized,
{
    async fn call_for<N: Next<T, E>>(
        &self,
        key: &Q,
        attempt: Attempt,
        next: N,
    ) -> Result<T, PolicyError<E>> {
        let (context, handover) = (next.call_context(), next.handover().cloned());
        // The mutex is needed because `next` is not `Sync`. It is uncontended, since all attempts run in one task.
        let next = Mutex::new(next);
        let start = |attempt| -> BoxFuture<'_, Result<T, PolicyError<E>>> {
            let next = lock(&next).clone();
            Box::pin(next.call(attempt))
        };
        self.0.call(key, attempt, &DynNext { start: &start, context, handover }).await
    }
}

clone_fields! { [T, E, Q: ?Sized] BoxStages[T, E, Q] { 0 } }
debug_shows! { [T, E, Q: ?Sized] BoxStages[T, E, Q] {} }
