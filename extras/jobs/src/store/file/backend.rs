use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex};

use redb::{BackendError, StorageBackend};

use super::disk::{BLOCK, Disk, RESERVE, is_out_of_space};
use super::held::{Change, HeldWrites};
use crate::sync::lock;

/// The data file as redb sees it. It draws on the reserve when the disk is full.
///
/// Clones share one file handle. The engine keeps a clone, so the file stays locked while redb is
/// reopened. For the same reason, redb's calls to lock and close the file are not forwarded.
#[derive(Clone, Debug)]
pub(super) struct Backend(Arc<Inner>);

/// Only one thread uses this at a time. The fields are synchronized because redb requires `Sync`.
#[derive(Debug)]
struct Inner {
    file: Box<dyn StorageBackend>,
    disk: Arc<dyn Disk>,
    /// Writes may not shrink the reserve below this size.
    reserve_floor: AtomicU64,
    /// A write failed because the disk is full.
    ran_out_of_space: AtomicBool,
    /// A sync failed, so the page cache may hold writes that will never reach the disk.
    needs_rewrite: AtomicBool,
    /// The writes that a [`Hold`] keeps from the file.
    held: Mutex<Option<HeldWrites>>,
}

/// Keeps all writes in memory while it exists. Dropping it discards them.
#[must_use]
pub(super) struct Hold<'a>(&'a Backend);

impl Backend {
    pub(super) fn new(file: Box<dyn StorageBackend>, disk: &Arc<dyn Disk>) -> Self {
        Self(Arc::new(Inner {
            file,
            disk: Arc::clone(disk),
            reserve_floor: AtomicU64::new(0),
            ran_out_of_space: AtomicBool::new(false),
            needs_rewrite: AtomicBool::new(false),
            held: Mutex::new(None),
        }))
    }

    pub(super) fn set_reserve_floor(&self, size: u64) {
        self.0.reserve_floor.store(size, Relaxed);
    }

    /// Returns whether a write has failed on a full disk since the flag was cleared.
    pub(super) fn ran_out_of_space(&self) -> bool {
        self.0.ran_out_of_space.load(Relaxed)
    }

    pub(super) fn clear_out_of_space(&self) {
        self.0.ran_out_of_space.store(false, Relaxed);
    }

    pub(super) fn hold_writes(&self) -> Hold<'_> {
        *lock(&self.0.held) = Some(HeldWrites::default());
        Hold(self)
    }

    /// Keeps a change in memory if writes are held. Returns whether they are.
    fn try_hold(&self, change: impl FnOnce() -> Change) -> bool {
        lock(&self.0.held).as_mut().map(|held| held.push(change())).is_some()
    }

    /// Makes the file's current contents durable. redb's repair assumes that everything it reads, including the file's
    /// length, is already on disk.
    pub(super) fn make_durable(&self) -> io::Result<()> {
        const CHUNK: u64 = 1024 * 1024;
        if self.0.needs_rewrite.load(Relaxed) {
            let len = self.len()?;
            for start in (0..len).step_by(CHUNK as usize) {
                let mut chunk = vec![0; CHUNK.min(len - start) as usize];
                self.read(start, &mut chunk)?;
                self.write(start, &chunk)?;
            }
        }
        self.sync_data()?;
        self.0.needs_rewrite.store(false, Relaxed);
        Ok(())
    }

    /// Runs a write of `len` bytes. On a full disk it releases only as much of the reserve as the write needs, because
    /// another process could take anything that is left over.
    fn with_reserve(
        &self,
        len: usize,
        write: impl Fn() -> Result<(), BackendError>,
    ) -> io::Result<()> {
        let mut step = len.max(1).next_multiple_of(BLOCK) as u64;
        loop {
            match write().map_err(io::Error::from) {
                Err(error) if is_out_of_space(&error) => {
                    if !self.release(step) {
                        self.0.ran_out_of_space.store(true, Relaxed);
                        return Err(error);
                    }
                    step = step.saturating_mul(2);
                }
                result => return result,
            }
        }
    }

    /// Releases up to `bytes` of the reserve. Returns `false` if nothing could be released.
    fn release(&self, bytes: u64) -> bool {
        let size = self.0.disk.reserve_size();
        let target = size.saturating_sub(bytes).max(self.0.reserve_floor.load(Relaxed));
        target < size && self.0.disk.shrink_reserve(target).is_ok()
    }
}

impl StorageBackend for Backend {
    fn len(&self) -> Result<u64, BackendError> {
        match &*lock(&self.0.held) {
            Some(held) => held.len(&*self.0.file),
            None => self.0.file.len(),
        }
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        match &*lock(&self.0.held) {
            Some(held) => held.read(&*self.0.file, offset, out),
            None => self.0.file.read(offset, out),
        }
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        if self.try_hold(|| Change::SetLen(len)) {
            return Ok(());
        }

        let grows = len > self.len()?;
        self.with_reserve(BLOCK, || self.0.file.set_len(len))?;

        if !grows && self.0.disk.reserve_size() < RESERVE {
            // Move the freed space into the reserve before another process takes it. The next
            // transaction reports any error.
            let _ = self.0.disk.fill_reserve();
        }
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        if self.try_hold(|| Change::Sync) {
            return Ok(());
        }

        // Never retry a sync: the OS reports lost writes once, and the next sync succeeds without them.
        self.0.file.sync_data().inspect_err(|error| {
            self.0.needs_rewrite.store(true, Relaxed);
            if matches!(error, BackendError::Io(error) if is_out_of_space(error)) {
                // Release as much of the reserve as possible, since we can't tell how much space the sync needed.
                self.release(RESERVE);
            }
        })
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        if self.try_hold(|| Change::Write { offset, data: data.to_vec() }) {
            return Ok(());
        }

        Ok(self.with_reserve(data.len(), || self.0.file.write(offset, data))?)
    }
}

impl Hold<'_> {
    /// Writes everything that was held to the file.
    pub(super) fn apply(self) -> Result<(), BackendError> {
        let held = self.end();
        held.apply(self.0)
    }

    fn end(&self) -> HeldWrites {
        let Backend(inner) = self.0;
        lock(&inner.held).take().unwrap_or_default()
    }
}

impl Drop for Hold<'_> {
    fn drop(&mut self) {
        self.end();
    }
}
