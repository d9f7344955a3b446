//! The file store.
//!
//! A call waits in the `writer`'s inbox, and is then committed with others by `batch`. The `engine` runs the transaction
//! on redb, which reaches the `disk` through `backend`. `space` handles a full disk, and `recover` a damaged file,
//! with the rows that `found` collects from its `pages`.
//!
//! # Failures
//!
//! | problem | what we do |
//! | --- | --- |
//! | redb's repair assumes that what it reads is on disk | sync before opening, and rewrite the file after a failed sync |
//! | after a one-phase commit, redb takes a corrupt page for a crash, and rolls the commit back | use two-phase commits, at the cost of a second sync. Only compaction, which changes no jobs, commits in one phase |
//! | redb refuses to continue after a failed commit or a panic | reopen it |
//! | redb writes to a file before verifying it, and can panic on corrupt pages | keep its writes in memory (`held`) until its check has passed, and catch panics |
//! | on Linux, redb's byte-range locks don't exclude a process that locks the whole file | lock the whole file, in `locked_file` |
//! | a file with many live pages isn't worth compacting | let pushes reuse free pages inside the file |
//!
//! We assume that sector writes are atomic. `FileStore::recover` doesn't need the file's header.

mod backend;
mod batch;
mod disk;
mod engine;
mod found;
mod held;
mod locked_file;
mod memory_disk;
mod pages;
mod recover;
mod space;
mod writer;

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use mtaio_runtime::Runtime;

use self::disk::{Disk, SystemDisk};
use self::engine::{Engine, FileRows};
pub use self::memory_disk::MemoryDisk;
pub use self::recover::Recovered;
use self::writer::{CloseOnDrop, Threading, Writer};
use super::StoreFuture;
use super::by_ledger::{CallKind, job_store_by_ledger};
use super::error::StoreError;
use super::info::QueueInfo;
use super::ledger::Ledger;
use super::signal::Signals;

/// Stores jobs in a file, for a single process. Clones share the file, which can hold several queues.
///
/// Every call is synced to disk before it returns. Concurrent calls share a commit, so throughput grows with the number
/// of callers. Waiting jobs take no memory.
///
/// Writes start out on the runtime's blocking pool. The first time the pool keeps a write waiting
/// for 10 ms, the store moves to its own thread, so a busy pool can't make leases expire.
///
/// The file is locked while it is open, so no other process can be running its jobs. Jobs that were
/// running when the file was last closed are therefore due as soon as you open it.
///
/// Workers take priority over pushes.
///
/// # Files
///
/// On Unix, a new file has mode 600, because it holds the payloads in plain text. An existing file
/// keeps its mode.
///
/// Next to `jobs.db`, the store creates `jobs.db.reserve`, which sets aside 8 MiB. When the disk is
/// full, new jobs are rejected, and the reserve shrinks so that existing jobs can finish. The
/// reserve grows back when space is available.
///
/// - A file larger than 128 MiB only reclaims the space of finished jobs while no job is running.
/// - Ids kept for deduplication, results, steps, dead jobs and the errors of failed jobs take space
///   too. A mass failure can use up the reserve.
/// - On copy-on-write file systems such as Btrfs and ZFS, even overwriting needs space, so the
///   reserve may not be enough.
///
/// The space of finished jobs is reused. Use a local disk: network file systems often don't lock or sync reliably.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
/// use mtaio_jobs::{FileStore, JobQueue};
///
/// # async fn example(rt: mtaio::DynRuntime) -> anyhow::Result<()> {
/// let store = FileStore::open("jobs.db")?;
/// let invoices =
///     JobQueue::<u32>::builder("invoices").timeout(Duration::from_secs(30)).build(&rt, store)?;
///
/// // The job is on disk when this returns.
/// assert!(invoices.push(&17).await?.is_new);
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct FileStore {
    writer: Arc<CloseOnDrop>,
    signals: Arc<Signals>,
}

impl FileStore {
    /// Opens the file, creating it if necessary. Symlinks are followed.
    ///
    /// This blocks while the whole file is verified, so call it at startup or inside
    /// [`unblock`](mtaio_runtime::RuntimeExt::unblock). Dropping the last clone syncs and closes the file.
    ///
    /// An empty file, or a symlink to a missing one, also becomes a new store. The folder must
    /// exist.
    ///
    /// # Errors
    ///
    /// - [`StoreError::InUse`] if another process, or another store in this one, has it open.
    /// - [`StoreError::File`] if the file or its reserve can't be opened or created.
    /// - [`StoreError::Damaged`] if the file is corrupt or isn't a job store. It is left unchanged.
    /// - [`StoreError::Newer`] if a newer release wrote it. It is left unchanged too.
    pub fn open(path: impl AsRef<Path>) -> Result<Self, StoreError> {
        Self::on(Arc::new(SystemDisk::new(path.as_ref())), Threading::PoolOrOwnThread)
    }

    /// Opens or creates the file on a simulated disk.
    ///
    /// # Errors
    ///
    /// The same as for [`open`](Self::open).
    pub fn open_on(disk: &MemoryDisk) -> Result<Self, StoreError> {
        Self::on(Arc::new(disk.clone()), Threading::Pool)
    }

    /// Copies the readable jobs of a damaged file to a new file, and reports what was lost. The damaged file is left
    /// unchanged.
    ///
    /// Every page has a checksum, so a job that is restored to its queue is intact. Jobs that finished shortly before the
    /// damage may run again, and in rare cases older ones. Jobs whose checksums were lost go to a separate queue: see
    /// [`Recovered::unchecked`]. This blocks the thread, and needs memory for the ids of all jobs.
    ///
    /// A damaged page loses the jobs on it, at most a few dozen small ones. But some pages hold the
    /// checksums of many others, so hundreds of jobs, or all of them, may be unchecked. Run
    /// unchecked jobs only if your jobs are idempotent. Unchecked jobs are also not ordered
    /// relative to the jobs of their original queue.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// use std::error::Error;
    /// use std::fs::rename;
    /// use mtaio_jobs::FileStore;
    /// use mtaio_jobs::store::StoreError;
    /// use mtaio_tokio::Tokio;
    ///
    /// fn open(rt: &Tokio) -> Result<FileStore, Box<dyn Error>> {
    ///     match FileStore::open("jobs.db") {
    ///         Err(StoreError::Damaged { reason }) => {
    ///             eprintln!("jobs.db is damaged: {reason}");
    ///             let recovered = FileStore::recover(rt, "jobs.db", "recovered.db")?;
    ///             eprintln!("{} jobs will run; lost: {:?}", recovered.jobs, recovered.lost);
    ///             for name in recovered.unchecked.keys().chain(&recovered.unnamed) {
    ///                 eprintln!("jobs in the queue `{name}` wait until you run it");
    ///             }
    ///             rename("jobs.db", "jobs.db.damaged")?;
    ///             rename("recovered.db", "jobs.db")?;
    ///             Ok(FileStore::open("jobs.db")?)
    ///         }
    ///         opened => Ok(opened?),
    ///     }
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// - [`StoreError::Damaged`] if nothing can be read.
    /// - [`StoreError::File`] if `new` exists or can't be created, or `damaged` can't be opened.
    /// - [`StoreError::InUse`] and [`StoreError::Newer`] as for [`open`](Self::open).
    #[doc(alias = "repair")]
    #[doc(alias = "salvage")]
    pub fn recover<R: Runtime>(
        rt: &R,
        damaged: impl AsRef<Path>,
        new: impl AsRef<Path>,
    ) -> Result<Recovered, StoreError> {
        recover::recover(rt, damaged.as_ref(), new.as_ref())
    }

    fn on(disk: Arc<dyn Disk>, threading: Threading) -> Result<Self, StoreError> {
        let writer = Writer::new(Engine::open(disk)?, threading);
        Ok(Self { writer: Arc::new(CloseOnDrop(Arc::new(writer))), signals: Arc::default() })
    }

    fn call<'a, T: Send + 'static>(
        &'a self,
        queue: &'a QueueInfo,
        kind: CallKind,
        work: impl Fn(&mut Ledger<'_, FileRows<'_>>) -> Result<T, StoreError> + Send + 'static,
    ) -> StoreFuture<'a, T> {
        Box::pin(async move {
            let done = self.writer.0.call(queue, kind, work).await?;
            self.signals.set(queue, done.version);
            done.result
        })
    }

    fn signals(&self) -> &Signals {
        &self.signals
    }
}

job_store_by_ledger!(FileStore, "a file");

impl fmt::Debug for FileStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FileStore").finish_non_exhaustive()
    }
}
