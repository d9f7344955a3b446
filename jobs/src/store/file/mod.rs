//! The store in a file.

mod disk;
mod engine;
mod memory_disk;
mod pages;
mod recover;
mod writer;

use std::fmt;
use std::future::Future;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;

use mtaio_runtime::Runtime;

use self::disk::{Disk, SystemDisk};
use self::engine::{Engine, FileRows};
pub use self::memory_disk::MemoryDisk;
pub use self::recover::Recovered;
use self::writer::{Opened, Writer};
use super::by_ledger::job_store_by_ledger;
use super::error::StoreError;
use super::info::QueueInfo;
use super::ledger::Ledger;
use super::signal::Signals;
use super::{Counts, DeadJob, Ended, JobStore, NewJob, Pushed, Start, StoreFuture, Taken};

/// Keeps jobs in a file, for one process. Clones share the file, so several queues can be in it.
///
/// Each call is synced to the disk before it returns. Calls that are made at the same time share one sync, so
/// many callers push more jobs per second than one. The jobs are not in memory.
///
/// When the file is opened, no other process uses it, so jobs that were running are due at once.
///
/// # Files
///
/// Beside `jobs.db` there is `jobs.db.reserve`, of 8 MiB. It is deleted when the disk is full, so that jobs can
/// still be finished while new ones are rejected. It comes back when there is space.
///
/// The file grows with the jobs in it, and space of finished jobs is used again. File systems in a network often
/// don't lock or sync files reliably: use a local disk.
#[derive(Clone)]
pub struct FileStore {
    opened: Arc<Opened>,
    signals: Arc<Signals>,
}

impl FileStore {
    /// Opens the file, or creates it.
    ///
    /// This blocks the thread until the whole file was checked. Call it before the service starts, or in
    /// [`unblock`](mtaio_runtime::RuntimeExt::unblock). The drop of the last clone syncs and closes the file.
    ///
    /// # Errors
    ///
    /// - [`StoreError::InUse`] if another process, or another store in this one, has opened it.
    /// - [`StoreError::File`] if there is no permission or no space.
    /// - [`StoreError::Damaged`] if it is not the file of a job store, or can't be read. It is left as it is.
    /// - [`StoreError::Newer`] if a newer release wrote it.
    pub fn open(path: impl AsRef<Path>) -> Result<Self, StoreError> {
        Self::on(Arc::new(SystemDisk::new(path.as_ref())))
    }

    /// Opens or creates the file of a simulated disk.
    ///
    /// # Errors
    ///
    /// As [`open`](Self::open).
    pub fn open_on(disk: &MemoryDisk) -> Result<Self, StoreError> {
        Self::on(Arc::new(disk.clone()))
    }

    /// Copies what can be read of a damaged file into a new one, and returns what is missing. The damaged file is left
    /// as it is.
    ///
    /// Each page of the file has a checksum, so a job that is copied into its queue is right. One that ended before the
    /// damage may run again, in rare cases long before. Jobs whose checksums are lost are set aside in another queue: see
    /// [`Recovered::unchecked`]. This blocks the thread, and needs memory for the ids of all jobs.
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
    /// - [`StoreError::InUse`], [`StoreError::Newer`] as [`open`](Self::open).
    #[doc(alias = "repair")]
    #[doc(alias = "salvage")]
    pub fn recover<R: Runtime>(
        rt: &R,
        damaged: impl AsRef<Path>,
        new: impl AsRef<Path>,
    ) -> Result<Recovered, StoreError> {
        recover::recover(rt, damaged.as_ref(), new.as_ref())
    }

    fn on(disk: Arc<dyn Disk>) -> Result<Self, StoreError> {
        let writer = Writer::new(Engine::open(disk)?);
        Ok(Self { opened: Arc::new(Opened(Arc::new(writer))), signals: Arc::default() })
    }

    /// Workers have one call at a time, which is never rejected.
    fn call<'a, T: Send + 'static>(
        &'a self,
        queue: &'a QueueInfo,
        is_worker: bool,
        work: impl Fn(&mut Ledger<'_, FileRows<'_>>) -> Result<T, StoreError> + Send + 'static,
    ) -> StoreFuture<'a, T> {
        Box::pin(async move {
            let done = self.opened.0.call(queue, is_worker, work).await?;
            self.signals.set(queue, done.version);
            done.result
        })
    }

    fn signals(&self) -> &Signals {
        &self.signals
    }
}

job_store_by_ledger!(FileStore);

impl fmt::Debug for FileStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FileStore").finish_non_exhaustive()
    }
}
