use std::fmt;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

use redb::StorageBackend;

use super::locked_file::LockedFile;
use crate::store::StoreError;

/// Holds a store's data file and its reserve: disk space that is set aside so that jobs can finish on a full disk.
pub(super) trait Disk: fmt::Debug + Send + Sync + 'static {
    /// Opens and locks the data file. Returns `None` if it doesn't exist.
    fn open(&self) -> Result<Option<Box<dyn StorageBackend>>, StoreError>;

    /// Creates the data file unless it exists. The file only appears once `init` has written it.
    fn create(&self, init: Init<'_>) -> Result<(), StoreError>;

    /// Returns the disk space that the data file occupies. The file is sparse, so its length can be much larger.
    fn data_size(&self) -> io::Result<u64>;

    /// Returns the current size of the reserve.
    fn reserve_size(&self) -> u64;

    /// Grows the reserve to [`RESERVE`] bytes. If the disk fills up first, the reserve keeps what it got.
    fn fill_reserve(&self) -> io::Result<()>;

    /// Shrinks the reserve to `size` bytes.
    fn shrink_reserve(&self, size: u64) -> io::Result<()>;

    /// Attaches the path of the data file to an error.
    fn error(&self, source: io::Error) -> StoreError;
}

pub(super) type Init<'a> = &'a dyn Fn(Box<dyn StorageBackend>) -> Result<(), StoreError>;

/// The size of a full reserve. A commit copies a few hundred 4 KiB pages, and later commits reuse their
/// space.
pub(super) const RESERVE: u64 = 8 * 1024 * 1024;

/// The block size of common file systems.
pub(super) const BLOCK: usize = 4096;

/// The maximum number of symlinks to follow, as on Linux. A longer chain or a cycle fails when the file is opened.
const MAX_SYMLINKS: usize = 40;

pub(super) fn is_out_of_space(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

/// A file on the real file system.
#[derive(Debug)]
pub(super) struct SystemDisk {
    /// The path as the user wrote it, for error messages.
    name: Box<str>,
    /// The path after following symlinks, so that the reserve is on the same file system as the data.
    path: PathBuf,
    reserve: PathBuf,
}

impl SystemDisk {
    pub(super) fn new(path: &Path) -> Self {
        let name = path.display().to_string().into();
        // The working directory may change while the store is open.
        let mut path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        // `fs::canonicalize` fails if the target doesn't exist yet.
        for _ in 0..MAX_SYMLINKS {
            let Ok(target) = fs::read_link(&path) else { break };
            path.pop();
            path.push(target);
        }
        Self { name, reserve: with_suffix(&path, ".reserve"), path }
    }

    fn lock(&self, file: File) -> Result<LockedFile, StoreError> {
        LockedFile::new(file).map_err(|error| match error {
            TryLockError::WouldBlock => StoreError::InUse { path: self.name.clone() },
            TryLockError::Error(error) => StoreError::unavailable(error),
        })
    }

    fn append_to_reserve(&self) -> io::Result<()> {
        let mut file = OpenOptions::new().append(true).create(true).open(&self.reserve)?;
        let start = file.metadata()?.len();
        let filler = filler();
        let written = (start..RESERVE).step_by(filler.len()).try_for_each(|offset| {
            file.write_all(&filler[..filler.len().min((RESERVE - offset) as usize)])
        });
        if file.metadata()?.len() > start {
            // Some file systems only notice that they are full when they sync.
            file.sync_all().inspect_err(|_| drop(self.shrink_reserve(start)))?;
        }
        written
    }
}

impl Disk for SystemDisk {
    fn open(&self) -> Result<Option<Box<dyn StorageBackend>>, StoreError> {
        match OpenOptions::new().read(true).write(true).open(&self.path) {
            Ok(file) => Ok(Some(Box::new(self.lock(file)?))),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(self.error(error)),
        }
    }

    fn create(&self, init: Init<'_>) -> Result<(), StoreError> {
        let new = with_suffix(&self.path, ".new");
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false);
        // The file holds the payloads in plain text.
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        let backend = self.lock(options.open(&new).map_err(|error| self.error(error))?)?;
        // An earlier attempt may have crashed halfway.
        backend.set_len(0).map_err(|error| self.error(error.into()))?;
        init(Box::new(backend))?;
        // Unlike a rename, a link never replaces a file that another process has created in the meantime.
        let linked = match fs::hard_link(&new, &self.path) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
            // Some file systems don't support hard links.
            Err(_) => fs::rename(&new, &self.path),
            Ok(()) => Ok(()),
        };
        linked.map_err(|error| self.error(error))?;
        let _ = fs::remove_file(&new);
        sync_parent(&self.path).map_err(|error| self.error(error))
    }

    fn data_size(&self) -> io::Result<u64> {
        let metadata = fs::metadata(&self.path)?;
        cfg_select! {
            unix => {
                use std::os::unix::fs::MetadataExt;
                /// The unit of `st_blocks`.
                const SECTOR: u64 = 512;
                Ok(metadata.blocks() * SECTOR)
            }
            _ => Ok(metadata.len()),
        }
    }

    fn reserve_size(&self) -> u64 {
        fs::metadata(&self.reserve).map_or(0, |file| file.len())
    }

    fn fill_reserve(&self) -> io::Result<()> {
        self.append_to_reserve().map_err(|error| {
            let path = self.reserve.display();
            io::Error::new(error.kind(), format!("can't write {path}: {error}"))
        })
    }

    fn shrink_reserve(&self, size: u64) -> io::Result<()> {
        OpenOptions::new().write(true).open(&self.reserve)?.set_len(size)
    }

    fn error(&self, source: io::Error) -> StoreError {
        StoreError::File { path: self.name.clone(), source }
    }
}

/// Returns the bytes that the reserve is filled with. They aren't zeros, because some file systems allocate no space
/// for those.
fn filler() -> Vec<u8> {
    /// Knuth's multiplicative hash.
    const SCRAMBLE: u32 = 2_654_435_761;
    (0..4 * BLOCK as u32).map(|n| n.wrapping_mul(SCRAMBLE).to_be_bytes()[0]).collect()
}

pub(super) fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut path = path.as_os_str().to_owned();
    path.push(suffix);
    path.into()
}

/// Syncs the directory that contains `path`, which makes a new file name durable.
pub(super) fn sync_parent(path: &Path) -> io::Result<()> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    if cfg!(unix) {
        File::open(parent.unwrap_or(Path::new(".")))?.sync_all()?;
    }
    Ok(())
}
