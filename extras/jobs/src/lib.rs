//! Durable jobs for async services: work that must get done even if the process dies.
//!
//! A job is a value that is stored before it is processed: deliver a webhook, send an email, import
//! a file. A job is retried until it succeeds, runs out of attempts or is removed. On a single
//! machine, jobs are stored in a file and no server is needed. Several instances can share jobs on
//! Redis or PostgreSQL, with [`RedisJobs`] or [`PostgresJobs`].
//!
//! A *kind* is a type of job, and its *handler* is the function that does the work. An application
//! registers its kinds with [`Jobs`], and runs them on one pool of workers. If you have only one
//! kind, you can use a [`JobQueue`] alone.
//!
//! A job that the queue has stopped retrying is a *dead job*. By default, it stays in the store
//! until you retry or remove it.
//!
//! Start with the [guide to jobs].
//!
//! # Examples
//!
//! ```no_run
//! use mtaio_jobs::{FileStore, Job, JobKind, Jobs};
//!
//! #[derive(serde::Serialize, serde::Deserialize)]
//! struct Receipt { order: u64 }
//!
//! impl JobKind for Receipt {
//!     const NAME: &str = "receipt";
//! }
//!
//! /// After an error, a panic or a crash, the job is retried.
//! async fn send(receipt: Job<Receipt>, _context: ()) -> anyhow::Result<()> {
//!     println!("sending the receipt for order {}", receipt.order);
//!     Ok(())
//! }
//!
//! #[tokio::main]
//! async fn main() -> anyhow::Result<()> {
//!     let rt = mtaio_tokio::Tokio::current()?;
//!     let jobs = Jobs::builder(&rt, FileStore::open("jobs.db")?).register(send).build()?;
//!
//!     // The job is on disk when this returns. Its id deduplicates pushes.
//!     jobs.push(&Receipt { order: 17 }).id("order-17").await?;
//!
//!     let stop = mtaio::CancellationToken::new(); // Cancel it to shut down.
//!     jobs.workers(16, ()).until(&stop).await.into_result()?;
//!     Ok(())
//! }
//! ```
//!
//! # What to use
//!
//! | to | use |
//! | --- | --- |
//! | define a kind of job, and register its handler | [`JobKind`], [`JobsBuilder::register`] |
//! | enqueue a job, with a delay, an id, a key or a priority | [`Jobs::push`], [`Push`] |
//! | run jobs, and shut down gracefully | [`Jobs::workers`], [`Workers`] |
//! | run a job every night, or on another cron schedule | `Jobs::schedule`; see [Jobs: Schedules] |
//! | set attempts, backoff, timeouts and limits | [`JobQueueBuilder`], in [`JobKind::configure`] or [`JobsBuilder::defaults`] |
//! | read a job's value and attempt in its handler | [`Job`], [`JobExt`] |
//! | fail without a retry, retry later, or wait without using an attempt | [`GiveUp`], [`RetryAfter`], [`Snooze`] |
//! | resume after a crash, or undo a cancelled job | [`JobExt::step`], [`UndoExt`] |
//! | look up, wait for, cancel or retry a job; pause a queue | [`JobQueue`], from [`Jobs::queue`] |
//! | act on many jobs, or on one tenant's | [`Selection`], [`Group`] |
//! | choose where jobs are stored | [`store`] |
//!
//! # Cargo features
//!
//! | feature | adds |
//! | --- | --- |
//! | `file` (default) | `FileStore`: jobs in a file, for one process |
//! | `schedule` | `Jobs::schedule`: cron schedules |
//! | `admin` | the `admin` module: a web page and a JSON API for operators |
//! | `tracing` | logs of failed attempts and dead jobs, and a span for each attempt |
//! | `testing` | the `testing` module: helpers for your tests, including a crash test |
//! | `conformance` | the `conformance` module: a test suite for your own store |
//!
//! [guide to jobs]: ../mtaio/guide/jobs/index.html
//! [Jobs: Schedules]: ../mtaio/guide/jobs/index.html#schedules
//! [`RedisJobs`]: ../mtaio_redis/jobs/struct.RedisJobs.html
//! [`PostgresJobs`]: ../mtaio_postgres/struct.PostgresJobs.html

#![cfg_attr(docsrs, feature(doc_cfg))]

// First, because rustdoc lists methods in the order of the modules.
mod queue;

#[cfg(feature = "admin")]
pub mod admin;
mod attempt;
#[cfg(feature = "conformance")]
pub mod conformance;
mod error;
mod format;
mod handler_result;
mod kinds;
mod log;
mod run;
#[cfg(feature = "schedule")]
mod schedule;
mod select;
pub mod store;
mod sync;
#[cfg(feature = "testing")]
pub mod testing;
mod validate;

#[doc(hidden)]
pub mod __private;

// Their docs link to modules of the core that this crate doesn't enable.
#[doc(no_inline)]
pub use mtaio::{GiveUp, RetryAfter};

pub use attempt::{FinishedAttempt, Job, JobExt, PendingAttempt, Step, UndoExt};
pub use error::{JobError, WaitError};
pub use format::history::{AttemptOutcome, PastAttempt};
pub use handler_result::HandlerResult;
pub use kinds::{Jobs, JobsBuilder, Workers};
pub use queue::JobQueue;
pub use queue::builder::JobQueueBuilder;
pub use queue::dead_hook::FailedJob;
pub use queue::group::Group;
pub use queue::list::{JobPage, List};
pub use queue::push::{Push, PushError, PushReceipt};
pub use queue::push_all::{PushAllError, PushSummary};
pub use queue::push_hook::PendingPush;
pub use queue::stats::JobStats;
pub use queue::status::{JobStatus, StepStatus, SucceededJob};
pub use run::{Receipt, Run, RunReport, RunSummary, WorkerError};
#[cfg(feature = "schedule")]
pub use schedule::{Overlap, Schedule, ScheduleBuilder};
pub use select::{ErrorCount, ErrorSummary, Selection};
#[doc(inline)]
pub use store::{DelayReason, GroupStatus, JobState, MemoryStore, Priority};
#[cfg(feature = "file")]
#[doc(inline)]
pub use store::{FileStore, MemoryDisk};

// rustdoc drops an alias on the definition of a type that is re-exported.
#[doc(alias = "JobSnooze")]
pub use error::Snooze;
#[doc(alias = "JobArgs")]
pub use kinds::JobKind;

#[cfg(all(doctest, feature = "file"))]
#[doc = include_str!("../README.md")]
struct Readme;

// The workspace's README uses this crate, which `mtaio` doesn't depend on.
#[cfg(all(doctest, feature = "file"))]
#[doc = include_str!("../../../README.md")]
struct WorkspaceReadme;

#[cfg(all(doctest, feature = "file"))]
#[doc = include_str!("../../../docs/jobs/jobs.md")]
struct Guide;

#[cfg(all(doctest, feature = "testing"))]
#[doc = include_str!("../../../docs/jobs/durable_steps.md")]
struct StepsGuide;
