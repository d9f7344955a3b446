//! Reads the files that only some systems have, and tells a failure from an absence.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use crate::sync::SortedSet;

/// Remembers which optional files have been readable.
#[derive(Debug, Default)]
pub(super) struct OptionalFiles {
    readable: SortedSet<PathBuf>,
}

impl OptionalFiles {
    /// Returns a file's text, or `None` if the file is gone or has never been readable.
    ///
    /// It fails if a file that was readable no longer is, as when the process is out of descriptors.
    pub(super) fn read(&mut self, path: &Path) -> io::Result<Option<String>> {
        match read_text(path) {
            Ok(text) => {
                if !self.readable.contains(path) {
                    // The process may have moved to another cgroup, so forget the removed ones.
                    self.readable
                        .retain(|known| !fs::metadata(known).is_err_and(|it| is_gone(&it)));
                    self.readable.insert(path.to_owned());
                }
                Ok(Some(text))
            }
            Err(error) if !is_gone(&error) && self.readable.contains(path) => Err(error),
            Err(_) => {
                self.readable.retain(|known| known != path);
                Ok(None)
            }
        }
    }
}

pub(super) fn read_text(path: &Path) -> io::Result<String> {
    // A process name may contain arbitrary bytes.
    Ok(String::from_utf8_lossy(&fs::read(path)?).into_owned())
}

fn is_gone(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
}
