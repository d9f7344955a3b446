use std::fs::{File, TryLockError};
use std::ops::Bound::Unbounded;

use redb::backends::FileBackend;
use redb::{BackendError, StorageBackend};

/// A file that is locked until it is dropped.
///
/// Every release takes a whole-file lock. On Linux, redb's own byte-range locks wouldn't keep out
/// a process that takes only that lock.
#[derive(Debug)]
pub(super) struct LockedFile {
    data: FileBackend,
    /// A duplicate of the handle in `data`, which `FileBackend` doesn't expose.
    lock: File,
}

impl LockedFile {
    pub(super) fn new(file: File) -> Result<Self, TryLockError> {
        let lock = file.try_clone().map_err(TryLockError::Error)?;
        let data = FileBackend::new(file);

        // A program that opens the file with redb itself holds only byte-range locks. On Windows,
        // this query always fails, but there `try_lock` sees those locks too.
        if matches!(data.query_lock_range(Unbounded, Unbounded), Ok(true)) {
            return Err(TryLockError::WouldBlock);
        }
        lock.try_lock()?;
        Ok(Self { data, lock })
    }
}

impl Drop for LockedFile {
    fn drop(&mut self) {
        // Closing isn't enough: a child process shares the lock between `fork` and `exec`.
        let _ = self.lock.unlock();
    }
}

impl StorageBackend for LockedFile {
    fn len(&self) -> Result<u64, BackendError> {
        self.data.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.data.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.data.set_len(len)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.data.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.data.write(offset, data)
    }
}
