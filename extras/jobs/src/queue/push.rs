use std::any::type_name;
use std::error::Error;
use std::fmt;
use std::time::{Duration, SystemTime};

use futures_util::future::BoxFuture;
use mtaio::__private::provide_verdict;
use mtaio::cache::CodecError;
use mtaio::{ConfigError, Retryable, with_causes};
use mtaio_runtime::Runtime;

use super::Shared;
use crate::format::attributes::Attributes;
use crate::store::{JobState, NewJob, Priority, QueueInfo, Replace, StoreError};
use crate::validate::{check_name, check_not_zero};
use crate::{JobQueue, PendingPush};

/// A push that can be configured before it is awaited. See [`JobQueue::push`].
///
/// An id, a key and a group each have 1 to 200 bytes. A timeout must be positive, and `replace`
/// needs an id.
///
/// # Cancel safety
///
/// If the future is dropped, the job may or may not have been stored.
#[must_use = "nothing is stored until it is awaited"]
pub struct Push<'a, T> {
    /// `None` for a kind that is not registered.
    queue: Option<&'a JobQueue<T>>,
    value: &'a T,
    options: Options,
}

/// The part of a push that doesn't depend on the job's type, so that its code is compiled once.
struct Options {
    id: Option<String>,
    key: Option<String>,
    group: Option<String>,
    priority: Priority,
    attributes: Attributes,
    replace: Option<Replace>,
    due: Due,
    /// How long the id is remembered beyond the queue's deduplication window.
    remember_more: Duration,
}

/// Sets the options that follow from a job's value, like [`JobKind::prepare`](crate::JobKind::prepare).
pub(crate) type Prepare<T> = for<'a> fn(&T, Push<'a, T>) -> Push<'a, T>;

enum Due {
    After(Duration),
    At(SystemTime),
}

/// The result of a [push](JobQueue::push).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PushReceipt {
    /// The id of the job.
    pub id: String,
    /// `false` if the id was already taken, so that nothing was stored.
    pub is_new: bool,
    /// The state of the job that holds the id: the new job, or the earlier one.
    ///
    /// A [dead](JobState::Dead) job holds its id until you [retry](JobQueue::retry) or remove it.
    pub state: JobState,
}

impl<'a, T> Push<'a, T> {
    pub(crate) fn queue(&self) -> Result<&'a JobQueue<T>, ConfigError> {
        self.queue.ok_or_else(unregistered::<T>)
    }
}

pub(crate) fn unregistered<K>() -> ConfigError {
    ConfigError::new("kind", type_name::<K>(), "one that was passed to `register` or `declare`")
}

impl<'a, T: 'static> Push<'a, T> {
    pub(crate) const fn new(queue: Option<&'a JobQueue<T>>, value: &'a T) -> Self {
        let options = Options {
            id: None,
            key: None,
            group: None,
            priority: Priority::Normal,
            attributes: Attributes::new(),
            replace: None,
            due: Due::After(Duration::ZERO),
            remember_more: Duration::ZERO,
        };
        Self { queue, value, options }
    }

    /// Sets the key, such as the customer: jobs with the same key run one at a time, in the order they were
    /// pushed. Default: none.
    ///
    /// **The order holds only within one kind.** A `Refund` can overtake a `Charge` with the same
    /// key. To order them, make them variants of one enum, and register that as the kind.
    #[doc(alias = "partition key")]
    pub fn key(mut self, key: impl ToString) -> Self {
        self.options.key = Some(key.to_string());
        self
    }

    /// Sets the id, such as the id of the event that caused the job, for deduplication. Default: a new UUID.
    ///
    /// The push does nothing if a job with this id is in the queue, is dead, or ended within the
    /// [deduplication window](crate::JobQueueBuilder::remember). The [receipt](PushReceipt::state)
    /// has the state of that job.
    ///
    /// A generated id is kept for at most 10 minutes after its job has ended, so set an id if you
    /// want to look the job up later.
    ///
    /// # Examples
    ///
    /// ```
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// # let store = mtaio_jobs::MemoryStore::new();
    /// # let invoices = mtaio_jobs::JobQueue::<u32>::builder("invoices").build(&rt, store)?;
    /// let first = invoices.push(&17).id("order-17").await?;
    /// let duplicate = invoices.push(&17).id("order-17").await?;
    ///
    /// assert!(first.is_new);
    /// assert!(!duplicate.is_new);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[doc(alias = "deduplication")]
    #[doc(alias("unique", "jobId"))]
    pub fn id(mut self, id: impl ToString) -> Self {
        self.options.id = Some(id.to_string());
        self
    }

    /// Runs the job after `delay` at the earliest. The job joins its per-key queue when it is due.
    ///
    /// **Delayed jobs come due in time order, whatever their group.** A huge batch with one due
    /// time delays other groups' delayed jobs, and new jobs that have a key. That happens even if
    /// the batch's own group is paused. Spread such a batch over time.
    #[doc(alias = "schedule")]
    pub const fn delay(mut self, delay: Duration) -> Self {
        self.options.due = Due::After(delay);
        self
    }

    /// Runs the job at `time` at the earliest, by the store's wall clock. The job joins its per-key queue when it is
    /// due. Jobs with the same key and time run in the order they were pushed.
    ///
    /// Don't give a huge batch the same time: the batch [delays other jobs](Self::delay) when it
    /// comes due.
    #[doc(alias("schedule", "ScheduledAt"))]
    pub const fn at(mut self, time: SystemTime) -> Self {
        self.options.due = Due::At(time);
        self
    }

    /// Sets the group, such as the tenant. Groups share the workers fairly, and can have
    /// [limits](crate::JobQueueBuilder::max_running_per_group). Unlike a key, a group imposes no
    /// order. Default: none.
    #[doc(alias = "tenant")]
    pub fn group(mut self, group: impl ToString) -> Self {
        self.options.group = Some(group.to_string());
        self
    }

    /// Sets the priority. Default: [`Priority::Normal`].
    ///
    /// Workers choose by priority first, then by group, then by how long the job has been ready. A
    /// priority never lets a job overtake an earlier one with the same key, and lower priorities
    /// [don't starve](crate::JobQueueBuilder::max_priority_wait).
    ///
    /// So a `High` job waits for an earlier `Low` job with its key, and for the backlog in front of
    /// that job. If the urgent job makes the earlier one unnecessary, remove that one first.
    ///
    /// A push that is deduplicated doesn't raise the queued job's priority.
    /// [`replace`](Self::replace) sets the new priority, even if it is lower.
    ///
    /// This orders the jobs within a kind. To favor one kind over another, set its
    /// [`PRIORITY`](crate::JobKind::PRIORITY).
    pub const fn priority(mut self, priority: Priority) -> Self {
        self.options.priority = priority;
        self
    }

    /// Limits how long each attempt may run, in place of the [queue's timeout](crate::JobQueueBuilder::timeout).
    pub const fn timeout(mut self, timeout: Duration) -> Self {
        self.options.attributes.timeout = Some(timeout);
        self
    }

    /// Sets a header, such as a trace context, which the handler can [read](crate::JobExt::header).
    ///
    /// Names are case-sensitive and have 1 to 200 bytes. A job can have 32 headers, totalling 8 KiB.
    #[doc(alias = "metadata")]
    pub fn header(mut self, name: impl Into<String>, value: impl ToString) -> Self {
        self.options.attributes.headers.insert(name.into(), value.to_string());
        self
    }

    /// Replaces the job with the same [id](Self::id), instead of being deduplicated. With a [delay](Self::delay), this
    /// debounces.
    ///
    /// The effect depends on the old job. [`Replace`] has the same rules for stores.
    ///
    /// | the job with that id | the new job |
    /// | --- | --- |
    /// | has not started | takes its place |
    /// | awaits a retry, or is snoozed | is queued, and the old job is deleted |
    /// | is running | becomes its *successor*, and takes over when that attempt ends, however it ends. Only the latest successor is kept |
    /// | has stored a step | becomes its successor, and takes over once the old job has run to its end |
    /// | is dead | is queued, and the dead job is deleted |
    /// | has ended, or doesn't exist | is queued |
    ///
    /// A replacement is a new job, with its own age, attempts and step keys. A successor takes over
    /// the id, so the old job leaves no status, result or dead job behind. `on_dead` is still
    /// called if the old job fails permanently. Cancelling the id cancels both jobs.
    ///
    /// A replacement has its predecessor's
    /// [`idempotency_key_with_kind`](crate::JobExt::idempotency_key_with_kind),
    /// so send the [key of a step](crate::Step::idempotency_key) to an API instead.
    ///
    /// Like any job, a successor joins its per-key queue when it is pushed, or when it is due if it
    /// has a delay. If its key differs from its predecessor's, it joins only when it takes over.
    /// When you replace a job or a successor that is already due, the new job inherits its
    /// position, unless it is delayed or has a different key, group or priority.
    #[doc(alias = "debounce")]
    pub fn replace(mut self) -> Self {
        self.options.replace.get_or_insert_default();
        self
    }

    /// Like [`replace`](Self::replace), but the job is due at most `max_postponement` after the first of the pushes that it
    /// replaces. A steady stream of pushes then can't postpone it forever.
    pub const fn replace_within(mut self, max_postponement: Duration) -> Self {
        self.options.replace = Some(Replace { max_postponement: Some(max_postponement) });
        self
    }

    /// Makes this the run of a schedule. All instances push it, so it must be deduplicated and not replace itself.
    #[cfg(feature = "schedule")]
    pub(crate) fn scheduled(mut self, id: String, remember_more: Duration) -> Self {
        self.options.id = Some(id);
        self.options.replace = None;
        self.options.remember_more = remember_more;
        self
    }

    /// Checks and encodes the job without storing it. This is for stores that have their own way to push, such as inside a
    /// database transaction.
    ///
    /// # Errors
    ///
    /// [`PushError`] if the job is invalid or too large.
    pub fn into_new_job(self) -> Result<(&'a QueueInfo, NewJob), PushError> {
        let JobQueue { shared, codec, .. } = self.queue()?;
        let encode = |bytes: &mut Vec<u8>, max| codec.encode_up_to(self.value, bytes, max);
        let (queue, mut job) = self.options.into_job(shared, &encode)?;
        codec.mark_for_check(&mut job.payload);
        Ok((queue, job))
    }
}

/// Calls [`encode_up_to`](mtaio::cache::Codec::encode_up_to) with the job's value.
type Encode<'a> = dyn Fn(&mut Vec<u8>, usize) -> Result<usize, CodecError> + 'a;

impl Options {
    fn into_job<'a>(
        mut self,
        shared: &'a Shared,
        encode: &Encode<'_>,
    ) -> Result<(&'a QueueInfo, NewJob), PushError> {
        for hook in &shared.before_push {
            hook(&mut PendingPush {
                kind: shared.info.name(),
                headers: &mut self.attributes.headers,
            });
        }
        self.validate()?;

        let mut payload = Vec::new();
        let limit = shared.settings.max_size;
        let cutoff = limit.saturating_add(MAX_EXCESS);
        let size = encode(&mut payload, cutoff).map_err(PushError::Encode)?;
        if size > limit {
            return Err(PushError::TooLarge { size, limit });
        }

        let rt = &shared.info.rt;
        // A generated id matters only to a caller who retries a push that got no reply.
        let window = shared.settings.remember;
        let remember = if self.id.is_some() { window } else { window.min(RETRY_WINDOW) };
        let remember = remember.saturating_add(self.remember_more);
        let id = self.id.unwrap_or_else(|| new_id(rt));
        let (delay, at) = match self.due {
            Due::After(delay) => (delay, None),
            Due::At(time) => (time.duration_since(rt.wall_clock()).unwrap_or_default(), Some(time)),
        };
        let Self { key, group, priority, replace, .. } = self;
        let stored_delay = Some(delay).filter(|delay| {
            !delay.is_zero()
                && (shared.settings.expire_after.is_some() || shared.store.wants_every_delay())
        });
        let attributes = Attributes { delay: stored_delay, ..self.attributes }.encode();
        let job =
            NewJob { id, key, payload, delay, at, remember, attributes, replace, group, priority };
        Ok((&shared.info, job))
    }

    fn validate(&self) -> Result<(), ConfigError> {
        for (field, text) in [("id", &self.id), ("key", &self.key), ("group", &self.group)] {
            if let Some(text) = text {
                check_name(field, text)?;
            }
        }
        if self.replace.is_some() && self.id.is_none() {
            return Err(ConfigError::new("id", "none", "the id of the job to replace"));
        }
        check_not_zero("timeout", self.attributes.timeout)?;
        self.attributes.validate()
    }
}

async fn push(queue: &Shared, job: NewJob) -> Result<PushReceipt, PushError> {
    let id = job.id.clone();
    match queue.store.push(&queue.info, job).await {
        Ok(pushed) => {
            queue.record_counts(pushed.counts);
            Ok(PushReceipt { id, is_new: pushed.is_new, state: pushed.state })
        }
        Err(source) => Err(queue.push_failed(id, source)),
    }
}

impl<'a, T: Sync + 'static> IntoFuture for Push<'a, T> {
    type Output = Result<PushReceipt, PushError>;
    type IntoFuture = BoxFuture<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let queue = self.queue()?;
            let (_, job) = self.into_new_job()?;
            push(&queue.shared, job).await
        })
    }
}

/// How far encoding continues past the size limit, so that the error has the exact size of all but huge jobs.
const MAX_EXCESS: usize = 1 << 20;

/// How long a generated id is remembered, so that a push that got no reply can be retried with it.
const RETRY_WINDOW: Duration = Duration::from_mins(10);

/// Generates a version 7 UUID. It starts with a timestamp, so jobs that are pushed together are stored together.
fn new_id(rt: &impl Runtime) -> String {
    let time = rt.wall_clock().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let millis = time.as_millis() as u64;
    let [first, second] = [rt.id_entropy(), rt.id_entropy()];
    format!(
        "{:08x}-{:04x}-7{:03x}-{:04x}-{:012x}",
        (millis >> 16) as u32,
        millis as u16,
        first & 0xFFF,
        0x8000 | ((first >> 16) & 0x3FFF),
        second & 0xFFFF_FFFF_FFFF,
    )
}

/// The error from [`JobQueue::push`].
#[derive(Debug)]
#[non_exhaustive]
pub enum PushError {
    /// An option is invalid, such as an id that is too long, or the kind is not registered.
    Invalid(ConfigError),
    /// The value can't be encoded.
    Encode(CodecError),
    /// The encoded job is too large.
    TooLarge {
        /// Its size in bytes. Encoding may stop 1 MiB past the limit, so a size beyond that is a lower bound.
        size: usize,
        /// The limit.
        limit: usize,
    },
    /// The store rejected the job, or can't be reached.
    Store {
        /// The id of the job. Pass it when you retry the push, since the job may have been stored.
        /// A generated id is forgotten at most 10 minutes after its job has ended.
        id: String,
        /// The cause.
        source: StoreError,
    },
}

impl PushError {
    /// Returns whether the queue or the disk is full.
    pub const fn is_full(&self) -> bool {
        matches!(self, Self::Store { source, .. } if source.is_full())
    }
}

impl fmt::Display for PushError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if f.alternate() {
            return f.write_str(&with_causes(self));
        }

        match self {
            Self::Invalid(error) => error.fmt(f),
            Self::Encode(error) => write!(f, "can't encode the job: {error}"),
            Self::TooLarge { size, limit } if size.saturating_sub(*limit) > MAX_EXCESS => {
                write!(f, "the job has at least {size} bytes, expected {limit} or less")
            }
            Self::TooLarge { size, limit } => {
                write!(f, "the job has {size} bytes, expected {limit} or less")
            }
            Self::Store { id, .. } => write!(f, "can't store the job {id:?}"),
        }
    }
}

impl Error for PushError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        provide_verdict(
            self,
            if let Self::Store { source, .. } = self { Some(source) } else { None },
        )
    }
}

impl From<ConfigError> for PushError {
    fn from(error: ConfigError) -> Self {
        Self::Invalid(error)
    }
}

impl Retryable for PushError {
    /// True if the store is full or unreachable. Retry the push with the same id.
    fn is_retryable(&self) -> bool {
        matches!(self, Self::Store { source, .. } if source.is_retryable())
    }
}

impl<T> fmt::Debug for Push<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Options { id, key, .. } = &self.options;
        f.debug_struct("Push").field("id", id).field("key", key).finish_non_exhaustive()
    }
}
