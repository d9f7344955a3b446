//! The traits that an application's jobs and handlers implement.

use mtaio::cache::{Codec, Json};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::{JobQueueBuilder, Priority, Push};

/// A type of job, which [`Jobs`](crate::Jobs) keeps in its own queue. Only the name is required.
///
/// **Keys, ids, groups and limits apply within one kind.** Two jobs of different kinds can run
/// concurrently even if they have the same key. A tenant gets its fair share of each kind
/// separately. If different jobs must share a key, an id, a group or a limit, make them variants of
/// one enum, and implement this trait for the enum.
///
/// A job with [a field that a worker doesn't know](JobQueueBuilder::ignore_unknown_fields) waits
/// for a release that does. But it runs without a field that is in or beside a `flatten`, or in an
/// internally tagged or untagged enum. Before you change the type, see [Deploying changes: Jobs].
///
/// # Examples
///
/// ```
/// use mtaio_jobs::{JobKind, JobQueueBuilder, Priority, Push};
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Serialize, Deserialize)]
/// struct Reindex { document: u64 }
///
/// impl JobKind for Reindex {
///     const NAME: &str = "reindex";
///     const PRIORITY: Priority = Priority::High;
///
///     fn configure(queue: JobQueueBuilder<Self>) -> JobQueueBuilder<Self> {
///         queue.max_attempts(25)
///     }
///
///     fn prepare<'a>(&self, push: Push<'a, Self>) -> Push<'a, Self> {
///         push.id(self.document).replace()
///     }
/// }
/// ```
///
/// [Deploying changes: Jobs]: ../mtaio/guide/deploying/index.html#jobs
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a kind of job",
    label = "`JobKind` is not implemented",
    note = "add `impl JobKind for {Self} {{ const NAME: &str = \"..\"; }}`"
)]
pub trait JobKind: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// The name of the kind's queue: 1 to 200 bytes.
    ///
    /// Jobs are stored under the kind's `NAME`, so you can rename the Rust type at any time. If the
    /// name changes or the kind is no longer registered, its jobs stay in the store, but nothing
    /// runs them, and the admin page and metrics don't show them. To retire a kind:
    ///
    /// - Release a version that no longer pushes or schedules it, but still registers it. For a
    ///   rename, register both names: the old kind can be a `#[serde(transparent)]` wrapper around
    ///   the new type.
    /// - Wait until the old kind has no waiting, delayed or running jobs, and retry or remove its
    ///   dead jobs.
    /// - Keep the old kind registered for one more [`remember`](JobQueueBuilder::remember) window.
    ///   Its ids and results expire only during calls on its queue, so they would otherwise stay
    ///   forever.
    /// - Remove the kind.
    ///
    /// **The two names share no ids, keys, limits or idempotency keys.** An event that is pushed
    /// under both names runs twice. If that matters, keep the old name.
    ///
    /// With the `tracing` feature, workers log a warning if jobs are waiting in a queue that isn't
    /// registered and that nothing runs. There is no such warning on Redis, which can't list its
    /// queues cheaply.
    const NAME: &'static str;

    /// The kind's [share of the workers](crate::Workers#how-workers-are-shared) while other kinds have jobs too.
    ///
    /// [`Push::priority`] orders the jobs within the kind.
    ///
    /// `High`, `Normal` and `Low` have the weights 16, 4 and 1. Default: `Normal`.
    const PRIORITY: Priority = Priority::Normal;

    /// Sets the kind's attempts, backoff, timeout and limits. The builder starts with the
    /// [defaults](crate::JobsBuilder::defaults).
    ///
    /// Each instance [applies its own settings](JobQueueBuilder), so a higher limit takes full
    /// effect only when all instances have it. But one instance with a retention or a lower limit
    /// can delete or kill the jobs of all.
    fn configure(queue: JobQueueBuilder<Self>) -> JobQueueBuilder<Self> {
        queue
    }

    /// Sets options that follow from the value, such as an id or a group. The caller can override them.
    fn prepare<'a>(&self, push: Push<'a, Self>) -> Push<'a, Self> {
        push
    }

    /// Returns how values are stored. Default: [`Json`].
    ///
    /// Steps and results [bypass the codec](JobQueueBuilder::codec), so a codec that encrypts
    /// doesn't protect them.
    fn codec() -> impl Codec<Self> + Clone {
        Json
    }
}
