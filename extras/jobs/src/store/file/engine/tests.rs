use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use redb::{BackendError, StorageBackend};

use super::Engine;
use crate::store::StoreError;
use crate::store::file::MemoryDisk;
use crate::store::file::disk::{Disk, Init};
use crate::store::rows::Rows;

const KEY: &[u8] = b"\xffkey";

#[test]
fn a_failed_read_while_opening_is_not_taken_for_damage() {
    for failing in 0.. {
        let disk = MemoryDisk::new();
        let mut engine = Engine::open(Arc::new(disk.clone())).unwrap();
        engine.transaction(0, |rows| rows.put(KEY, b"value")).unwrap();
        drop(engine);

        let reads = Arc::new(AtomicUsize::new(0));
        let flaky = Flaky { inner: disk.clone(), reads: Arc::clone(&reads), failing };
        match Engine::open(Arc::new(flaky)).map(drop) {
            Ok(()) | Err(StoreError::Unavailable { .. }) => {}
            Err(error) => panic!("read {failing} failed, and the store reported: {error}"),
        }

        let mut engine = Engine::open(Arc::new(disk)).unwrap();
        let value = engine.transaction(0, |rows| rows.get(KEY)).unwrap();
        assert_eq!(value.as_deref(), Some(&b"value"[..]), "after read {failing} failed");

        if reads.load(Relaxed) <= failing {
            assert!(failing > 0, "opening should read the file");
            break;
        }
    }
}

/// A disk or a file on which one read fails.
#[derive(Debug)]
struct Flaky<T> {
    inner: T,
    reads: Arc<AtomicUsize>,
    /// How many reads succeed before that one.
    failing: usize,
}

impl Disk for Flaky<MemoryDisk> {
    fn open(&self) -> Result<Option<Box<dyn StorageBackend>>, StoreError> {
        let flaky = |inner| Flaky { inner, reads: Arc::clone(&self.reads), failing: self.failing };
        Ok(self.inner.open()?.map(|file| Box::new(flaky(file)) as _))
    }

    fn create(&self, init: Init<'_>) -> Result<(), StoreError> {
        self.inner.create(init)
    }

    fn data_size(&self) -> io::Result<u64> {
        self.inner.data_size()
    }

    fn reserve_size(&self) -> u64 {
        self.inner.reserve_size()
    }

    fn fill_reserve(&self) -> io::Result<()> {
        self.inner.fill_reserve()
    }

    fn shrink_reserve(&self, size: u64) -> io::Result<()> {
        self.inner.shrink_reserve(size)
    }

    fn error(&self, source: io::Error) -> StoreError {
        self.inner.error(source)
    }
}

impl StorageBackend for Flaky<Box<dyn StorageBackend>> {
    fn len(&self) -> Result<u64, BackendError> {
        self.inner.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        if self.reads.fetch_add(1, Relaxed) == self.failing {
            return Err(io::Error::other("input/output error").into());
        }
        self.inner.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.inner.set_len(len)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.inner.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.inner.write(offset, data)
    }
}
