use std::io::ErrorKind;
use std::ops::Bound;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use mtaio_runtime::{Instant, Panic};
use redb::{
    Builder, CompactionMode, Database, ReadableTable, ReadableTableMetadata, Table,
    TableDefinition, WriteTransaction,
};

use super::backend::Backend;
use super::disk::{Disk, is_out_of_space};
use super::space::fill_reserve;
use crate::store::fields::{Fields, put_number};
use crate::store::rows::{Row, Rows};
use crate::store::table::{FIRST_FORMAT, FORMAT, FORMAT_KEY, Keys, LAST_QUEUE_KEY, SESSION_KEY};
use crate::store::{StoreError, table};

/// The redb table that holds all rows.
const ROWS: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("jobs");

/// The size of redb's page cache.
const CACHE_SIZE: usize = 32 * 1024 * 1024;

/// The redb database in the data file.
///
/// redb refuses to continue after an I/O error, so the engine closes it, and the next transaction reopens it. The
/// file stays open and locked until the engine is dropped.
pub(super) struct Engine {
    database: Option<Database>,
    backend: Backend,
    disk: Arc<dyn Disk>,
    /// How many times the file has been opened. Leases from earlier sessions have expired.
    session: u64,
}

/// The rows, inside a transaction.
pub(super) struct FileRows<'a> {
    table: Table<'a, &'static [u8], &'static [u8]>,
    /// The bytes of keys and values that the transaction has written.
    pub(super) written: u64,
    /// The bytes of keys and values that it has removed.
    pub(super) removed: u64,
}

impl<'a> FileRows<'a> {
    fn open(transaction: &'a WriteTransaction) -> Result<Self, StoreError> {
        let table = transaction.open_table(ROWS).map_err(store_error)?;
        Ok(Self { table, written: 0, removed: 0 })
    }
}

impl Engine {
    /// Opens or creates the file, and starts a new session.
    pub(super) fn open(disk: Arc<dyn Disk>) -> Result<Self, StoreError> {
        let backend = catch_panic(|| open_file(&disk))??;
        let mut engine = Self { database: None, backend, disk, session: 0 };
        let session = engine.transaction(0, |rows| {
            if supported_format(rows)? < FORMAT {
                put(rows, FORMAT_KEY, FORMAT.into())?;
            }

            let session = number(rows, SESSION_KEY)? + 1;
            put(rows, SESSION_KEY, session)?;
            Ok(session)
        });
        engine.session =
            session.map_err(|error| open_error(&engine.backend, &*engine.disk, error))?;
        // Ignore a full disk, so that the jobs already in the file can still run.
        match fill_reserve(&*engine.disk) {
            Err(error) if !is_out_of_space(&error) => Err(engine.disk.error(error)),
            _ => Ok(engine),
        }
    }

    pub(super) const fn session(&self) -> u64 {
        self.session
    }

    pub(super) fn disk(&self) -> &dyn Disk {
        &*self.disk
    }

    /// Returns whether the last transaction was rolled back because the disk is full.
    pub(super) fn ran_out_of_space(&self) -> bool {
        self.backend.ran_out_of_space()
    }

    /// Runs `work` and syncs its changes to the disk, leaving at least `reserve_floor` bytes of the reserve.
    ///
    /// An error rolls the changes back, except that the outcome is unknown after [`StoreError::Unavailable`].
    pub(super) fn transaction<T>(
        &mut self,
        reserve_floor: u64,
        work: impl FnOnce(&mut FileRows<'_>) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        self.with_database(reserve_floor, |database| {
            let transaction = begin(database)?;
            let mut rows = FileRows::open(&transaction)?;
            let result = work(&mut rows)?;
            let has_changed = rows.written + rows.removed > 0;
            drop(rows);
            if has_changed {
                transaction.commit().map_err(store_error)?;
            } else {
                transaction.abort().map_err(store_error)?;
            }
            Ok(result)
        })
    }

    /// Returns the total size of the pages that hold rows. This reads all of them.
    pub(super) fn live_bytes(&mut self) -> Result<u64, StoreError> {
        let stats = self.transaction(0, |rows| rows.table.stats().map_err(store_error))?;
        Ok(stats.stored_bytes() + stats.metadata_bytes() + stats.fragmented_bytes())
    }

    /// Returns whether any queue has a lease that expires after `now`.
    pub(super) fn has_running_jobs(&mut self, now: Instant) -> Result<bool, StoreError> {
        let session = self.session;
        self.transaction(0, |rows| {
            for queue in 1..=u32::try_from(number(rows, LAST_QUEUE_KEY)?).unwrap_or(0) {
                let leases = |numbers| Keys::new(queue).numbers(table::Table::Leases, numbers);
                let after = [session, now.as_nanos()];
                if rows.next(&leases(&after[..1]), &leases(&after))?.is_some() {
                    return Ok(true);
                }
            }
            Ok(false)
        })
    }

    /// Moves all pages to the start of the file and truncates it.
    pub(super) fn compact(&mut self) -> Result<(), StoreError> {
        self.with_database(0, |database| {
            database.compact(CompactionMode::Balanced).map(drop).map_err(store_error)
        })
    }

    /// Runs `work` on the database, which is reopened first if necessary.
    fn with_database<T>(
        &mut self,
        reserve_floor: u64,
        work: impl FnOnce(&mut Database) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let Self { database, backend, .. } = self;
        backend.clear_out_of_space();
        let outcome = catch_panic(|| {
            let database = match database {
                Some(database) => database,
                None => database.insert(open_database(backend)?),
            };
            backend.set_reserve_floor(reserve_floor);
            work(database)
        });
        self.backend.set_reserve_floor(0);
        let result = outcome.and_then(|result| result);
        if matches!(result, Err(StoreError::Unavailable { .. } | StoreError::Damaged { .. }))
            && let Some(database) = self.database.take()
        {
            abandon(database, &self.backend);
        }
        result
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        // redb commits once more as it closes the file.
        let _ = catch_panic(|| drop(self.database.take()));
    }
}

/// redb panics on some kinds of corruption.
fn catch_panic<T>(work: impl FnOnce() -> T) -> Result<T, StoreError> {
    catch_unwind(AssertUnwindSafe(work))
        .map_err(|panic| StoreError::damaged(Panic::new(panic).message()))
}

/// Opens and locks the data file, or creates it.
fn open_file(disk: &Arc<dyn Disk>) -> Result<Backend, StoreError> {
    let file = match disk.open()? {
        Some(file) => file,
        None => {
            disk.create(&|file| {
                let backend = Backend::new(file, disk);
                let created = open_database(&backend).map(drop);
                created.map_err(|error| open_error(&backend, &**disk, error))
            })?;
            disk.open()?.ok_or_else(|| disk.error(ErrorKind::NotFound.into()))?
        }
    };
    Ok(Backend::new(file, disk))
}

/// Reports a full disk during `open` together with the path.
fn open_error(backend: &Backend, disk: &dyn Disk, error: StoreError) -> StoreError {
    if backend.ran_out_of_space() { disk.error(ErrorKind::StorageFull.into()) } else { error }
}

/// Verifies the whole file. A file that is refused stays unchanged.
fn open_database(backend: &Backend) -> Result<Database, StoreError> {
    backend.make_durable().map_err(StoreError::unavailable)?;

    // redb writes to the header before it has verified the pages. The hold is declared first, so
    // that it also covers the database's drop after an error.
    let hold = backend.hold_writes();
    let mut builder = Builder::new();
    builder.set_cache_size(CACHE_SIZE).set_check_integrity_on_open(true);
    let database = builder.create_with_backend(backend.clone()).map_err(store_error)?;
    claim(&database)?;

    match hold.apply() {
        Ok(()) => Ok(database),
        Err(error) => {
            abandon(database, backend);
            Err(store_error(error))
        }
    }
}

/// Closes the database after a failure, without writing to the file.
///
/// redb would save its allocator state, which may be inconsistent. The next open rebuilds it.
fn abandon(database: Database, backend: &Backend) {
    let _hold = backend.hold_writes();
    let _ = catch_panic(|| drop(database));
}

fn begin(database: &Database) -> Result<WriteTransaction, StoreError> {
    let mut transaction = database.begin_write().map_err(store_error)?;
    // After a one-phase commit, redb takes a corrupt page for an interrupted commit, and silently
    // rolls it back.
    transaction.set_two_phase_commit(true);
    Ok(transaction)
}

/// Turns an empty database into a job store, and rejects one that belongs to another program or to
/// a newer release.
fn claim(database: &Database) -> Result<(), StoreError> {
    let transaction = begin(database)?;
    let tables = transaction.list_tables().map_err(store_error)?.count();
    let tables = tables + transaction.list_multimap_tables().map_err(store_error)?.count();
    let mut rows = FileRows::open(&transaction)?;
    let has_format = rows.get(FORMAT_KEY)?.is_some();
    if !has_format && tables > 0 {
        return Err(foreign_database());
    }
    if has_format {
        supported_format(&rows)?;
    } else {
        put(&mut rows, FORMAT_KEY, FORMAT.into())?;
    }
    drop(rows);
    if has_format {
        transaction.abort().map_err(store_error)
    } else {
        transaction.commit().map_err(store_error)
    }
}

/// Returns the format of the rows, or an error if this release can't read it.
fn supported_format(rows: &FileRows<'_>) -> Result<u32, StoreError> {
    match u32::try_from(number(rows, FORMAT_KEY)?).unwrap_or(u32::MAX) {
        found @ FIRST_FORMAT..=FORMAT => Ok(found),
        found => Err(StoreError::Newer { found, supported: FORMAT }),
    }
}

fn foreign_database() -> StoreError {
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

fn store_error(error: impl Into<redb::Error>) -> StoreError {
    match error.into() {
        redb::Error::Corrupted(reason) => StoreError::damaged(reason),
        redb::Error::Io(error) if error.kind() == ErrorKind::InvalidData => {
            StoreError::damaged("the file is not that of a job store")
        }
        redb::Error::Io(error) if error.kind() == ErrorKind::UnexpectedEof => {
            StoreError::damaged("the file is truncated")
        }
        redb::Error::TableTypeMismatch(_) | redb::Error::TableIsMultimap(_) => foreign_database(),
        redb::Error::UpgradeRequired(version) => {
            StoreError::damaged(format!("the file uses version {version} of the redb format"))
        }
        other => StoreError::unavailable(other.to_string()),
    }
}

impl Rows for FileRows<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(self.table.get(key).map_err(store_error)?.map(|value| value.value().to_vec()))
    }

    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        self.written += (key.len() + value.len()) as u64;
        self.table.insert(key, value).map_err(store_error).map(drop)
    }

    fn remove(&mut self, key: &[u8]) -> Result<(), StoreError> {
        let value = self.table.remove(key).map_err(store_error)?;
        self.removed += value.map_or(0, |value| (key.len() + value.value().len()) as u64);
        Ok(())
    }

    fn next(&self, prefix: &[u8], after: &[u8]) -> Result<Option<Row>, StoreError> {
        let range = (Bound::Excluded(after), Bound::Unbounded);
        let Some(row) = self.table.range(range).map_err(store_error)?.next() else {
            return Ok(None);
        };
        let (key, value) = row.map_err(store_error)?;
        let is_inside = key.value().starts_with(prefix);
        Ok(is_inside.then(|| (key.value().to_vec(), value.value().to_vec())))
    }
}

#[cfg(test)]
mod tests;
