use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex};

use mtaio_runtime::Runtime;
use redb::{BackendError, StorageBackend};

use super::disk::{BLOCK, Disk, Init, RESERVE};
use crate::store::StoreError;
use crate::sync::lock;

/// An in-memory disk for testing a [`FileStore`](super::FileStore). It can fill up, and it can lose power along with
/// any unsynced writes. Clones share the same disk.
///
/// # Examples
///
/// ```
/// use mtaio_jobs::{FileStore, JobQueue, MemoryDisk};
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// let disk = MemoryDisk::new();
/// let mails = JobQueue::<String>::builder("mails").build(&rt, FileStore::open_on(&disk)?)?;
/// mails.push(&"welcome".to_owned()).await?;
///
/// disk.crash(&rt);
/// let mails = JobQueue::<String>::builder("mails").build(&rt, FileStore::open_on(&disk)?)?;
/// assert_eq!(mails.counts().await?.waiting, 1);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
#[derive(Clone, Default)]
pub struct MemoryDisk(Arc<Mutex<State>>);

/// Omits the blocks, which hold the payloads.
impl fmt::Debug for MemoryDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let State { len, crashes, .. } = *lock(&self.0);
        f.debug_struct("MemoryDisk")
            .field("len", &len)
            .field("crashes", &crashes)
            .finish_non_exhaustive()
    }
}

#[derive(Default)]
struct State {
    /// `None` before the file was created.
    blocks: Option<Blocks>,
    len: u64,
    /// The length at the last sync.
    synced_len: u64,
    /// The last synced content of each block that was written since.
    unsynced: Blocks,
    /// The last synced content of each block that a failed sync dropped.
    lost: Blocks,
    fails_sync: bool,
    /// How many more writes, resizes and syncs succeed. `None` means no limit.
    operations_left: Option<u64>,
    /// Each crash invalidates the handles that are open.
    crashes: u64,
    is_open: bool,
    /// The size of the disk in blocks, including the reserve.
    capacity: Option<usize>,
    /// The size of the reserve in blocks.
    reserved: usize,
}

/// Blocks by index. Missing blocks are holes in a sparse file.
type Blocks = BTreeMap<u64, Option<Box<[u8]>>>;

/// Stands in for the path in error messages.
const PATH: &str = "(in memory)";

impl MemoryDisk {
    /// Creates an empty disk.
    pub fn new() -> Self {
        Self::default()
    }

    /// Simulates a power failure. Each block written since the last sync is kept or lost at random, and so is a change
    /// of the file's length. Open stores fail from now on, and the file can be opened again.
    pub fn crash<R: Runtime>(&self, rt: &R) {
        let mut state = lock(&self.0);
        state.crashes += 1;
        state.is_open = false;
        state.operations_left = None;
        let lost = std::mem::take(&mut state.lost).into_iter().map(|block| (block, true));
        let unsynced = std::mem::take(&mut state.unsynced).into_iter();
        let unsynced = unsynced.map(|block| (block, rt.entropy().is_multiple_of(2)));
        for ((number, before), is_lost) in unsynced.chain(lost) {
            if let Some(blocks) = state.blocks.as_mut().filter(|_| is_lost) {
                blocks.insert(number, before);
            }
        }
        if state.len != state.synced_len && rt.entropy().is_multiple_of(2) {
            state.len = state.synced_len;
        }
        state.synced_len = state.len;
        let end = state.len.div_ceil(BLOCK as u64);
        if let Some(blocks) = &mut state.blocks {
            blocks.retain(|number, _| *number < end);
        }
    }

    /// Lets this many more writes, resizes and syncs succeed, and fails all later ones until the next
    /// [`crash`](Self::crash). Use it to cut the power in the middle of a commit.
    pub fn fail_after(&self, operations: u64) {
        lock(&self.0).operations_left = Some(operations);
    }

    /// Sets the size of the disk in bytes. `None` means unlimited.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        lock(&self.0).capacity = bytes.map(|bytes| (bytes / BLOCK as u64) as usize);
    }

    /// Makes the next sync fail with a full disk. As on Linux, later syncs succeed without writing the affected blocks,
    /// so the next [`crash`](Self::crash) loses them unless they were written again.
    pub fn fail_next_sync(&self) {
        lock(&self.0).fails_sync = true;
    }

    /// Returns the used space in bytes.
    pub fn used(&self) -> u64 {
        lock(&self.0).used() as u64 * BLOCK as u64
    }

    fn handle(&self) -> Handle {
        let mut state = lock(&self.0);
        state.is_open = true;
        Handle { disk: self.clone(), crashes: state.crashes }
    }
}

impl State {
    fn used(&self) -> usize {
        let written = self.blocks.iter().flat_map(BTreeMap::values).flatten().count();
        written + self.reserved
    }

    fn has_room(&self, more: usize) -> bool {
        more == 0 || self.capacity.is_none_or(|capacity| self.used() + more <= capacity)
    }

    fn count_operation(&mut self) -> io::Result<()> {
        if let Some(left) = &mut self.operations_left {
            *left = left.checked_sub(1).ok_or_else(|| io::Error::other("the disk has failed"))?;
        }
        Ok(())
    }
}

impl Disk for MemoryDisk {
    fn open(&self) -> Result<Option<Box<dyn StorageBackend>>, StoreError> {
        let state = lock(&self.0);
        if state.blocks.is_none() {
            return Ok(None);
        }
        if state.is_open {
            return Err(StoreError::InUse { path: PATH.into() });
        }
        drop(state);
        Ok(Some(Box::new(self.handle())))
    }

    fn create(&self, init: Init<'_>) -> Result<(), StoreError> {
        // Build the file elsewhere and move it into place atomically, like a rename.
        let new = Self::new();
        lock(&new.0).blocks = Some(Blocks::new());
        new.set_capacity(lock(&self.0).capacity.map(|blocks| (blocks * BLOCK) as u64));
        init(Box::new(new.handle()))?;
        let mut state = lock(&self.0);
        let mut new = lock(&new.0);
        state.len = new.len;
        state.synced_len = new.len;
        state.blocks = new.blocks.take();
        Ok(())
    }

    fn data_size(&self) -> io::Result<u64> {
        let state = lock(&self.0);
        Ok(((state.used() - state.reserved) * BLOCK) as u64)
    }

    fn reserve_size(&self) -> u64 {
        (lock(&self.0).reserved * BLOCK) as u64
    }

    fn fill_reserve(&self) -> io::Result<()> {
        let mut state = lock(&self.0);
        let missing = RESERVE as usize / BLOCK - state.reserved;
        let free = state.capacity.map_or(missing, |capacity| capacity.saturating_sub(state.used()));
        state.reserved += missing.min(free);
        if free < missing { Err(ErrorKind::StorageFull.into()) } else { Ok(()) }
    }

    fn shrink_reserve(&self, size: u64) -> io::Result<()> {
        lock(&self.0).reserved = size as usize / BLOCK;
        Ok(())
    }

    fn error(&self, source: io::Error) -> StoreError {
        StoreError::File { path: PATH.into(), source }
    }
}

/// The open file. It is closed on drop or by a crash.
#[derive(Debug)]
struct Handle {
    disk: MemoryDisk,
    crashes: u64,
}

impl Handle {
    fn with<T>(&self, work: impl FnOnce(&mut State) -> io::Result<T>) -> Result<T, BackendError> {
        let mut state = lock(&self.disk.0);
        if state.crashes != self.crashes {
            return Err(io::Error::other("the disk has crashed").into());
        }
        Ok(work(&mut state)?)
    }
}

impl StorageBackend for Handle {
    fn len(&self) -> Result<u64, BackendError> {
        self.with(|state| Ok(state.len))
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.with(|state| {
            if offset + out.len() as u64 > state.len {
                return Err(ErrorKind::UnexpectedEof.into());
            }
            out.fill(0);
            for_each_block(offset, out.len(), |number, within, part| {
                let block = state.blocks.as_ref().and_then(|blocks| blocks.get(&number)?.as_ref());
                if let Some(block) = block {
                    out[part].copy_from_slice(&block[within]);
                }
            });
            Ok(())
        })
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.with(|state| {
            state.count_operation()?;
            let State { blocks, unsynced, .. } = state;
            let cut = blocks.get_or_insert_default().split_off(&len.div_ceil(BLOCK as u64));
            cut.into_iter().for_each(|(number, block)| {
                unsynced.entry(number).or_insert(block);
            });
            state.len = len;
            Ok(())
        })
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.with(|state| {
            state.count_operation()?;
            let unsynced = std::mem::take(&mut state.unsynced);
            if std::mem::take(&mut state.fails_sync) {
                unsynced.into_iter().for_each(|(number, before)| {
                    state.lost.entry(number).or_insert(before);
                });
                return Err(ErrorKind::StorageFull.into());
            }
            state.synced_len = state.len;
            Ok(())
        })
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.with(|state| {
            state.count_operation()?;
            if offset + data.len() as u64 > state.len {
                return Err(ErrorKind::InvalidInput.into());
            }
            let mut holes = 0;
            for_each_block(offset, data.len(), |number, _, _| {
                let block = state.blocks.as_ref().and_then(|blocks| blocks.get(&number)?.as_ref());
                holes += usize::from(block.is_none());
            });
            if !state.has_room(holes) {
                return Err(ErrorKind::StorageFull.into());
            }
            let State { blocks, unsynced, lost, .. } = state;
            let blocks = blocks.get_or_insert_default();
            for_each_block(offset, data.len(), |number, within, part| {
                let block = blocks.entry(number).or_default();
                match lost.remove(&number) {
                    Some(before) => _ = unsynced.insert(number, before),
                    None => _ = unsynced.entry(number).or_insert_with(|| block.clone()),
                }
                let block = block.get_or_insert_with(|| vec![0; BLOCK].into());
                block[within].copy_from_slice(&data[part]);
            });
            Ok(())
        })
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        let _ = self.with(|state| {
            state.is_open = false;
            Ok(())
        });
    }
}

type Range = std::ops::Range<usize>;

/// Calls `visit` for each block of a byte range, with its index, the range within it, and the range within the data.
fn for_each_block(offset: u64, len: usize, mut visit: impl FnMut(u64, Range, Range)) {
    let mut done = 0;
    while done < len {
        let at = offset + done as u64;
        let start = (at % BLOCK as u64) as usize;
        let size = (BLOCK - start).min(len - done);
        visit(at / BLOCK as u64, start..start + size, done..done + size);
        done += size;
    }
}
