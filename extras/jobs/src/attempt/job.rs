use std::collections::BTreeMap;
use std::error::Error;
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Role, Running};
use crate::format::{idempotency_key, step_value};
use crate::store::{End, Ended, Priority, Started};
use crate::sync::BoxFuture;
use crate::{JobError, Snooze, Step};

/// A running job: its value and its metadata. It dereferences to the value.
///
/// [`JobExt`] and [`UndoExt`] have more methods.
pub struct Job<T> {
    value: T,
    start: Started,
    headers: BTreeMap<String, String>,
    running: Arc<Running>,
}

impl<T> Job<T> {
    pub(crate) fn time_left(&self) -> Option<Duration> {
        let deadline = self.running.state().deadline?;
        Some(deadline.saturating_duration_since(self.running.now()))
    }
}

/// Omits the encoded value and steps, which would bypass their own `Debug`, and the values of
/// headers, which may be tokens.
impl<T: fmt::Debug> fmt::Debug for Job<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Job")
            .field("value", &self.value)
            .field("id", &self.start.id)
            .field("attempt", &self.start.attempt)
            .field("key", &self.start.key)
            .field("group", &self.start.group)
            .field("headers", &self.headers.keys())
            .finish_non_exhaustive()
    }
}

impl<T> Job<T> {
    pub(crate) const fn new(
        value: T,
        start: Started,
        headers: BTreeMap<String, String>,
        running: Arc<Running>,
    ) -> Self {
        Self { value, start, headers, running }
    }

    /// Returns the id that the job was pushed with, or the generated one. It is the same in all attempts.
    ///
    /// Other kinds can have the same id, so for an `Idempotency-Key` header, use
    /// [`idempotency_key_with_kind`](JobExt::idempotency_key_with_kind).
    pub fn id(&self) -> &str {
        &self.start.id
    }

    /// Returns the key that the job was pushed with.
    pub fn key(&self) -> Option<&str> {
        self.start.key.as_deref()
    }

    /// Returns the number of this attempt, starting at 1. A new [step](JobExt::step) restarts the count for later attempts.
    pub const fn attempt(&self) -> u32 {
        self.start.attempt
    }

    /// Returns the fencing token, which is greater than every earlier attempt's in the queue.
    ///
    /// A process that stalled past its lease may complete a write after another worker has taken over the job. To reject
    /// that write, have your database store the greatest token it has seen and refuse smaller ones.
    #[doc(alias = "fencing token")]
    pub const fn fence(&self) -> u64 {
        self.start.fence
    }

    /// Returns how long ago the job was pushed, as of the start of this attempt.
    pub const fn age(&self) -> Duration {
        self.start.age
    }

    pub(crate) const fn waited(&self) -> Option<Duration> {
        self.start.waited
    }

    /// Returns the error of the previous attempt.
    pub fn last_error(&self) -> Option<&str> {
        self.start.last_error.as_deref()
    }

    /// Returns the value.
    pub fn into_inner(self) -> T {
        self.value
    }
}

impl<T> Deref for Job<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

/// More methods of [`Job`].
///
/// These methods are in a trait so that they don't shadow methods of the job's value. The trait is sealed.
pub trait JobExt: sealed::Sealed {
    /// Returns a value for the `Idempotency-Key` header: a UUID made from the job's kind and id.
    /// So a charge and a refund that both have the id `order-17` get different keys.
    ///
    /// The key is stable across attempts and mtaio versions. It changes if you rename the kind,
    /// which for a [`JobQueue`](crate::JobQueue) is the queue's name. Jobs of one kind that reuse
    /// an id, such as [replacements](crate::Push::replace), get the same key, so the receiver takes
    /// the new job for a duplicate. For those, use the [key of a step](Step::idempotency_key).
    ///
    /// **Receivers forget keys**: Stripe after 24 hours, and PayPal's orders after 6. So retrying a
    /// dead job later than that can charge twice. Look the charge up first, and put the
    /// number of declines into its key, since a receiver replays a decline while it knows the key.
    ///
    /// If your program has been sending the job's id as its key, use
    /// [`idempotency_key_with_kind_since`](Self::idempotency_key_with_kind_since) instead.
    ///
    /// # Examples
    ///
    /// ```
    /// use mtaio_jobs::{Job, JobExt};
    ///
    /// fn headers(job: &Job<String>) -> [(&'static str, String); 1] {
    ///     [("idempotency-key", job.idempotency_key_with_kind())]
    /// }
    /// ```
    #[doc(alias = "idempotency_key")]
    fn idempotency_key_with_kind(&self) -> String;

    /// Like [`idempotency_key_with_kind`](Self::idempotency_key_with_kind), but a job that was
    /// pushed before `time` keeps its id as its key, encoded as a valid header value.
    /// A job whose key changed between two attempts could charge a customer twice.
    ///
    /// Make `time` a constant, by which every worker runs this code and you will no longer roll
    /// back. **Until then, kinds still share keys**, so don't choose it much later than that. It
    /// is compared with the store's clock.
    ///
    /// An id that is pushed both before and after `time` gets two keys, so only the queue's own
    /// deduplication covers it. Once no job from before `time` is left, including dead ones that
    /// you might retry, you can switch to `idempotency_key_with_kind`.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::{Duration, UNIX_EPOCH};
    /// use mtaio_jobs::{Job, JobExt};
    ///
    /// /// March 2030, as a placeholder. Choose a Unix time soon after the end of your rollout.
    /// const NEW_KEYS_SINCE: Duration = Duration::from_secs(1_900_000_000);
    ///
    /// fn key(job: &Job<String>) -> String {
    ///     job.idempotency_key_with_kind_since(UNIX_EPOCH + NEW_KEYS_SINCE)
    /// }
    /// ```
    fn idempotency_key_with_kind_since(&self, time: SystemTime) -> String;

    /// Returns a [header](crate::Push::header) of the job.
    fn header(&self, name: &str) -> Option<&str>;

    /// Returns the [group](crate::Push::group) that the job was pushed with.
    fn group(&self) -> Option<&str>;

    /// Returns the [priority](crate::Push::priority) that the job was pushed with.
    fn priority(&self) -> Priority;

    /// Returns whether the job becomes a dead job if it fails now, because of its attempts or its
    /// [age](crate::JobQueueBuilder::max_age).
    ///
    /// To report dead jobs, use [`on_dead`](crate::JobQueueBuilder::on_dead) instead, which also
    /// runs if a crash ends the last attempt.
    fn is_last_attempt(&self) -> bool;

    /// Reports the job's progress, from 0 to 1. Values outside that range are clamped, and NaN is ignored.
    ///
    /// This is cheap: the latest value is sent to the store about once a second. Progress is kept
    /// across attempts.
    fn set_progress(&self, fraction: f64);

    /// Sets the job's [result](crate::JobQueue::result). It is stored as JSON if this attempt succeeds, in the same write.
    /// So call it outside [steps](Self::step), which later attempts skip.
    ///
    /// # Errors
    ///
    /// [`JobError`] if the value can't be encoded or is [too large](crate::JobQueueBuilder::max_result_size), or if the store
    /// doesn't support results.
    fn set_result<V: Serialize + ?Sized>(&self, result: &V) -> Result<(), JobError>;

    /// Waits until the job is [cancelled](crate::JobQueue::cancel), or this attempt is over for another reason.
    ///
    /// After a cancellation, the handler has a [grace period](crate::JobQueueBuilder::cancel_grace) to clean up and return
    /// any error. If it returns `Ok`, the job has succeeded, and once it has seen the cancellation here, steps no longer
    /// fail with [`JobError::Cancelled`].
    ///
    /// In a queue with [`on_cancel`](crate::JobQueueBuilder::on_cancel), steps keep failing and the
    /// job is undone instead. The `on_cancel` handler itself sees no cancellation.
    #[must_use = "futures do nothing unless awaited"]
    fn cancelled(&self) -> BoxFuture<'static, ()>;

    /// Returns whether [`cancelled`](Self::cancelled) would complete immediately. If so, the handler has seen the
    /// cancellation.
    fn is_cancelled(&self) -> bool;

    /// Returns an error that makes the job run again after `delay`. It costs no attempt, and the job keeps its key.
    ///
    /// Return it from the handler. It is recognized inside `anyhow::Error`, and as the source of another error.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    /// use mtaio_jobs::{Job, JobExt};
    ///
    /// async fn export(job: Job<String>, has_quota: bool) -> anyhow::Result<()> {
    ///     if !has_quota {
    ///         return Err(job.snooze(Duration::from_hours(1)).into());
    ///     }
    ///     Ok(())
    /// }
    /// ```
    fn snooze(&self, delay: Duration) -> Snooze;

    /// Runs `work` and stores its value as JSON, unless an earlier attempt has completed the step with this name. In that
    /// case it returns the stored value.
    ///
    /// A step runs at least once: a crash between its effect and the write runs it again. Pass its
    /// [idempotency key](Step::idempotency_key) to the services that it calls. Code between steps runs in every attempt.
    ///
    /// A name has 1 to 200 bytes, and can be used once per attempt. Steps may run concurrently.
    /// Storing a step resets the job's attempt count and backoff.
    ///
    /// **Steps are deleted when the job ends**, so they are not an audit log. Every attempt loads
    /// all of them, and their total size is [limited](crate::JobQueueBuilder::max_step_bytes). A
    /// value that is too large fails after its step has run, so store large output elsewhere.
    ///
    /// # Changing steps between releases
    ///
    /// Steps are matched by name, so a job can start under one release and finish under the next.
    /// **A step that you rename runs again, with a new idempotency key.**
    ///
    /// | change | effect on a job in progress |
    /// | --- | --- |
    /// | add a step | it runs, even if the job is already past that point |
    /// | remove a step | its stored value is ignored, but still counts toward the limits |
    /// | reorder steps, or change their code | completed steps keep their values |
    /// | change the type of a value | if the stored JSON doesn't decode, the attempt fails, and the steps stay intact |
    /// | change a sleep's duration | a sleep that has begun keeps its wake time |
    ///
    /// A job can also move from the new release to the old one. [Deploying changes: Steps] gives
    /// the safe order of deploys.
    ///
    /// # Examples
    ///
    /// ```
    /// use mtaio_jobs::{Job, JobExt};
    ///
    /// # async fn pay(_: &u64, _: String) -> anyhow::Result<String> { Ok(String::new()) }
    /// # async fn send_receipt(_: &str) -> anyhow::Result<()> { Ok(()) }
    /// async fn order(job: Job<u64>) -> anyhow::Result<()> {
    ///     let charge = job.step("charge", async |step| pay(&job, step.idempotency_key()).await).await?;
    ///     job.step("receipt", async |_| send_receipt(&charge).await).await?;
    ///     Ok(())
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// [`JobError::Step`] if `work` fails; nothing is stored then. [`JobError::Decode`] if the stored value is not a `V`; the
    /// step does not run again. Another [`JobError`] if the name is reused, a limit is exceeded or the write fails.
    ///
    /// If the value is too large or can't be encoded, `work` has already run, and **each retry runs
    /// it again**. The first retry is logged as a warning. To stop the job instead, wrap the error in
    /// `GiveUp`.
    ///
    /// [`JobError::Cancelled`] instead of running `work`, if the job was [cancelled](Self::cancelled).
    /// Steps that begin concurrently fail too, once those in progress have finished.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the step may or may not have been stored.
    ///
    /// [Deploying changes: Steps]: ../mtaio/guide/deploying/index.html#steps
    #[must_use = "futures do nothing unless awaited"]
    #[doc(alias = "workflow")]
    fn step<'a, V, E, F, Fut>(&self, name: &str, work: F) -> BoxFuture<'a, Result<V, JobError>>
    where
        F: FnOnce(Step) -> Fut + Send + 'a,
        Fut: Future<Output = Result<V, E>> + Send + 'a,
        V: Serialize + DeserializeOwned + Send + 'a,
        E: Into<Box<dyn Error + Send + Sync>> + 'a;

    /// Sleeps for `time` without holding a worker. The job keeps its key.
    ///
    /// The first call stores the wake time as a [step](Self::step) and stays pending. Once the steps in progress have
    /// finished, the handler is dropped. At the wake time it starts again from the top, and this call returns without waiting. If it races
    /// against a stored step or an earlier sleep, it loses.
    ///
    /// While a step is running the job keeps its worker, so inside a step this is an ordinary sleep.
    ///
    /// A sleep uses no attempt, and the queue's [timeout](crate::JobQueueBuilder::timeout) starts
    /// over after it. But [`max_age`](crate::JobQueueBuilder::max_age) includes sleeps.
    ///
    /// # Errors
    ///
    /// [`JobError`] if the name is reused, a limit is exceeded or the write fails. A cancellation ends an unfinished sleep with
    /// [`JobError::Cancelled`], as for a step.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the job doesn't sleep, but its wake time may have been stored.
    #[must_use = "futures do nothing unless awaited"]
    fn sleep(&self, name: &str, time: Duration) -> BoxFuture<'static, Result<(), JobError>>;

    /// Stores the job's [cursor](Self::cursor) as JSON, so that a long loop can resume there. A job has one cursor.
    ///
    /// A changed cursor resets the job's attempt count and backoff. An unchanged one is not written.
    ///
    /// After a crash, the work since the last checkpoint runs again, so make that work idempotent.
    /// The `on_cancel` handler shares the cursor. For two loops, make the cursor an enum with a
    /// variant for each loop.
    ///
    /// # Errors
    ///
    /// [`JobError`] if the cursor can't be encoded or is too large, or if the write fails. [`JobError::Cancelled`] as for a
    /// step.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the cursor may or may not have been stored.
    #[must_use = "futures do nothing unless awaited"]
    fn checkpoint<V: Serialize + ?Sized>(
        &self,
        cursor: &V,
    ) -> BoxFuture<'static, Result<(), JobError>>;

    /// Returns the cursor of the latest [checkpoint](Self::checkpoint), from this attempt or an earlier one.
    ///
    /// # Errors
    ///
    /// [`JobError`] if the cursor is not a `V`.
    fn cursor<V: DeserializeOwned>(&self) -> Result<Option<V>, JobError>;

    /// Returns the outcome that this attempt has if it succeeds now. This is for stores that have their own way to finish a
    /// job, such as inside a database transaction.
    ///
    /// It is [`End::GivenBack`] if the job has to be [undone](crate::JobQueueBuilder::on_cancel).
    fn outcome_on_success(&self) -> Ended;
}

impl<T> JobExt for Job<T> {
    fn idempotency_key_with_kind(&self) -> String {
        idempotency_key::of_job(self.running.context.info.name(), self.id())
    }

    fn idempotency_key_with_kind_since(&self, time: SystemTime) -> String {
        match self.running.pushed_at {
            Some(pushed_at) if pushed_at >= time => self.idempotency_key_with_kind(),
            _ => idempotency_key::encode(self.id()),
        }
    }

    fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(String::as_str)
    }

    fn group(&self) -> Option<&str> {
        self.start.group.as_deref()
    }

    fn priority(&self) -> Priority {
        self.start.priority
    }

    fn is_last_attempt(&self) -> bool {
        self.running.has_no_attempts_left() || self.running.is_too_old()
    }

    fn set_progress(&self, fraction: f64) {
        self.running.set_progress(fraction);
    }

    fn set_result<V: Serialize + ?Sized>(&self, result: &V) -> Result<(), JobError> {
        self.running.set_result(result)
    }

    fn cancelled(&self) -> BoxFuture<'static, ()> {
        let running = Arc::clone(&self.running);
        Box::pin(async move { running.wait_until(Running::observe_cancellation).await })
    }

    fn is_cancelled(&self) -> bool {
        self.running.observe_cancellation()
    }

    fn snooze(&self, delay: Duration) -> Snooze {
        Snooze { delay }
    }

    fn step<'a, V, E, F, Fut>(&self, name: &str, work: F) -> BoxFuture<'a, Result<V, JobError>>
    where
        F: FnOnce(Step) -> Fut + Send + 'a,
        Fut: Future<Output = Result<V, E>> + Send + 'a,
        V: Serialize + DeserializeOwned + Send + 'a,
        E: Into<Box<dyn Error + Send + Sync>> + 'a,
    {
        Box::pin(Arc::clone(&self.running).step(name.to_owned(), work))
    }

    fn sleep(&self, name: &str, time: Duration) -> BoxFuture<'static, Result<(), JobError>> {
        Box::pin(Arc::clone(&self.running).sleep(name.to_owned(), time))
    }

    fn checkpoint<V: Serialize + ?Sized>(
        &self,
        cursor: &V,
    ) -> BoxFuture<'static, Result<(), JobError>> {
        let running = Arc::clone(&self.running);
        let value = running.encode_step(step_value::CURSOR, cursor);
        Box::pin(async move { running.checkpoint(value?).await })
    }

    fn cursor<V: DeserializeOwned>(&self) -> Result<Option<V>, JobError> {
        let value = self.running.cursor();
        value.map(|value| step_value::decode(step_value::CURSOR, &value)).transpose()
    }

    fn outcome_on_success(&self) -> Ended {
        self.running.expect_own_finish();
        let must_be_undone = self.running.role == Role::Undoable && !self.running.can_succeed();
        let end = if must_be_undone { End::GivenBack } else { self.running.success() };
        Ended { start: self.running.start.clone(), end }
    }
}

/// Lets an [`on_cancel`](crate::JobsBuilder::on_cancel) handler read the steps of its [`Job`].
///
/// The trait is sealed.
pub trait UndoExt: sealed::Sealed {
    /// Returns the value of a [step](JobExt::step) without running it, or `None` if the job has not
    /// stored it. A step that failed or was interrupted is not stored, but may have had its effect.
    ///
    /// # Errors
    ///
    /// [`JobError`] if the value is not a `V`.
    fn stored<V: DeserializeOwned>(&self, name: &str) -> Result<Option<V>, JobError>;
}

impl<T> UndoExt for Job<T> {
    fn stored<V: DeserializeOwned>(&self, name: &str) -> Result<Option<V>, JobError> {
        self.running.stored(name).map(|value| step_value::decode(name, &value)).transpose()
    }
}

mod sealed {
    #[expect(unnameable_types, reason = "it seals the extension traits")]
    pub trait Sealed {}

    impl<T> Sealed for super::Job<T> {}
}
