use std::io::ErrorKind;
use std::ops::Bound;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use mtaio_runtime::{Instant, Panic};
use redb::{Builder, Database, ReadableTable, Table, TableDefinition, WriteTransaction};

use super::disk::{Disk, Reserved};
use super::pages::Pages;
use crate::store::StoreError;
use crate::store::entry::{Fields, put_number};
use crate::store::ledger::Conditions;
use crate::store::rows::{Row, Rows};
use crate::store::table::{FORMAT, FORMAT_KEY, SESSION_KEY};

/// All rows are in one table.
const ROWS: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("jobs");

/// The memory for pages of the file.
const CACHE: usize = 32 * 1024 * 1024;

/// How often a full disk is tried. An attempt writes up to the reserved size.
const RESERVE_EVERY: Duration = Duration::from_secs(1);

/// The database in the file. After an I/O error it has to be opened again, which the next transaction does.
pub(super) struct Engine {
    disk: Arc<dyn Disk>,
    database: Option<Database>,
    is_full: Arc<AtomicBool>,
    /// Whether a sync has failed, so that the file may be newer in memory than on the disk.
    has_lost: Arc<AtomicBool>,
    /// When a full disk is tried next.
    reserve_at: Instant,
    session: u64,
    has_ended: bool,
}

/// The rows inside a transaction.
pub(super) struct FileRows<'a> {
    table: Table<'a, &'static [u8], &'static [u8]>,
    has_changed: bool,
}

impl<'a> FileRows<'a> {
    fn open(transaction: &'a WriteTransaction) -> Result<Self, StoreError> {
        let table = transaction.open_table(ROWS).map_err(failed)?;
        Ok(Self { table, has_changed: false })
    }
}

impl Engine {
    /// Opens the file, or creates it.
    pub(super) fn open(disk: Arc<dyn Disk>) -> Result<Self, StoreError> {
        let is_full = Arc::new(AtomicBool::new(disk.reserve().is_err()));
        let mut engine = Self {
            disk,
            database: None,
            is_full,
            has_lost: Arc::default(),
            reserve_at: Instant::ZERO,
            has_ended: false,
            session: 0,
        };
        engine.session = engine.transaction(|rows| {
            let found = number(rows, FORMAT_KEY)?;
            if found != u64::from(FORMAT) {
                let found = u32::try_from(found).unwrap_or(u32::MAX);
                return Err(StoreError::Newer { found, supported: FORMAT });
            }
            // Leases of earlier sessions are over.
            let session = number(rows, SESSION_KEY)? + 1;
            put(rows, SESSION_KEY, session)?;
            Ok(session)
        })?;
        Ok(engine)
    }

    pub(super) fn conditions(&mut self, now: Instant) -> Conditions {
        if self.is_full.load(Ordering::Acquire) && now >= self.reserve_at {
            self.reserve_at = now.saturating_add(RESERVE_EVERY);
            self.is_full.store(self.disk.reserve().is_err(), Ordering::Release);
        }
        Conditions { session: self.session, is_full: self.is_full.load(Ordering::Acquire) }
    }

    /// Runs `work` and syncs its changes to the disk. After an error none of them is there, except that it is
    /// unknown after [`StoreError::Unavailable`].
    pub(super) fn transaction<T>(
        &mut self,
        work: impl FnOnce(&mut FileRows<'_>) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let Self { disk, database, is_full, has_lost, session, has_ended, .. } = self;
        let result = contain(|| {
            if *has_ended {
                return Err(StoreError::RuntimeGone);
            }
            if database.is_none() {
                *database = Some(open(disk, is_full, has_lost, *session == 0)?);
            }
            let database = database.as_ref().ok_or(StoreError::RuntimeGone)?;
            let transaction = database.begin_write().map_err(failed)?;
            let mut rows = FileRows::open(&transaction)?;
            let done = work(&mut rows)?;
            let has_changed = rows.has_changed;
            drop(rows);
            if has_changed {
                transaction.commit().map_err(failed)?;
            } else {
                transaction.abort().map_err(failed)?;
            }
            Ok(done)
        });
        if matches!(result, Err(StoreError::Unavailable { .. } | StoreError::Damaged { .. })) {
            self.close();
        }
        result
    }

    fn close(&mut self) {
        let database = self.database.take();
        let _ = contain(|| {
            drop(database);
            Ok(())
        });
    }

    /// Closes the file for good.
    pub(super) fn end(&mut self) {
        self.has_ended = true;
        self.close();
    }
}

/// The engine panics where a damaged file contradicts itself.
fn contain<T>(work: impl FnOnce() -> Result<T, StoreError>) -> Result<T, StoreError> {
    catch_unwind(AssertUnwindSafe(work))
        .unwrap_or_else(|panic| Err(StoreError::damaged(Panic::new(panic).message())))
}

fn open(
    disk: &Arc<dyn Disk>,
    is_full: &Arc<AtomicBool>,
    has_lost: &Arc<AtomicBool>,
    is_first: bool,
) -> Result<Database, StoreError> {
    let start = |file| {
        // Later versions of the engine can't read the older format.
        let mut builder = Builder::new();
        builder.create_with_file_format_v3(true).set_cache_size(CACHE);
        let (disk, is_full) = (Arc::clone(disk), Arc::clone(is_full));
        let file = Reserved { file, disk, is_full, has_lost: Arc::clone(has_lost) };
        if has_lost.load(Ordering::Acquire) {
            file.write_again().map_err(StoreError::unavailable)?;
        }
        builder.create_with_backend(file).map_err(failed)
    };
    loop {
        if let Some(file) = disk.open()? {
            let pages = Pages(file);
            if is_first && pages.were_damaged_at_rest() {
                return Err(StoreError::damaged("a page of the file is wrong or missing"));
            }
            let database = start(pages.0)?;
            claim(&database)?;
            return Ok(database);
        }
        // A file that was there and is gone is not replaced by an empty one.
        if !is_first {
            return Err(StoreError::damaged("the file was removed"));
        }
        disk.create(&|file| claim(&start(file)?))?;
    }
}

/// Makes a store of an empty database.
fn claim(database: &Database) -> Result<(), StoreError> {
    let transaction = database.begin_write().map_err(failed)?;
    let tables = transaction.list_tables().map_err(failed)?.count();
    let tables = tables + transaction.list_multimap_tables().map_err(failed)?.count();
    let mut rows = FileRows::open(&transaction)?;
    let has_format = rows.get(FORMAT_KEY)?.is_some();
    if !has_format && tables > 0 {
        return Err(of_another_program());
    }
    if !has_format {
        put(&mut rows, FORMAT_KEY, FORMAT.into())?;
    }
    drop(rows);
    if has_format {
        transaction.abort().map_err(failed)
    } else {
        transaction.commit().map_err(failed)
    }
}

fn of_another_program() -> StoreError {
    StoreError::damaged("the file is a redb database of another program")
}

fn number(rows: &FileRows<'_>, key: &[u8]) -> Result<u64, StoreError> {
    rows.get(key)?.map_or(Ok(0), |row| Fields(&row).number())
}

fn put(rows: &mut FileRows<'_>, key: &[u8], number: u64) -> Result<(), StoreError> {
    let mut row = Vec::new();
    put_number(&mut row, number);
    rows.put(key, &row)
}

fn failed(error: impl Into<redb::Error>) -> StoreError {
    match error.into() {
        redb::Error::Corrupted(reason) => StoreError::damaged(reason),
        redb::Error::Io(error) if error.kind() == ErrorKind::InvalidData => {
            StoreError::damaged("the file is not that of a job store")
        }
        redb::Error::Io(error) if error.kind() == ErrorKind::UnexpectedEof => {
            StoreError::damaged("the file is cut off")
        }
        redb::Error::TableTypeMismatch { .. } | redb::Error::TableIsMultimap(_) => {
            of_another_program()
        }
        redb::Error::UpgradeRequired(version) => {
            StoreError::damaged(format!("the file has version {version} of redb"))
        }
        other => StoreError::unavailable(other.to_string()),
    }
}

impl Rows for FileRows<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(self.table.get(key).map_err(failed)?.map(|value| value.value().to_vec()))
    }

    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        self.has_changed = true;
        self.table.insert(key, value).map_err(failed).map(drop)
    }

    fn remove(&mut self, key: &[u8]) -> Result<(), StoreError> {
        self.has_changed = true;
        self.table.remove(key).map_err(failed).map(drop)
    }

    fn next(&self, prefix: &[u8], after: &[u8]) -> Result<Option<Row>, StoreError> {
        let range = (Bound::Excluded(after), Bound::Unbounded);
        let Some(row) = self.table.range::<&[u8]>(range).map_err(failed)?.next() else {
            return Ok(None);
        };
        let (key, value) = row.map_err(failed)?;
        let is_inside = key.value().starts_with(prefix);
        Ok(is_inside.then(|| (key.value().to_vec(), value.value().to_vec())))
    }
}
