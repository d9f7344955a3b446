use std::io;
use std::path::PathBuf;

use thiserror::Error;

/// A file that can't be used.
#[derive(Debug, Error)]
pub enum InputError {
    #[error("{path}: cannot be read: {error}", path = path.display())]
    Unreadable { path: PathBuf, error: io::Error },
    #[error("{path}: {reason}", path = path.display())]
    Header { path: PathBuf, reason: String },
    #[error("{malformed} of {rows} rows are malformed, the first is {first}")]
    MostlyMalformed { malformed: u64, rows: u64, first: String },
}

impl InputError {
    /// Rejects a file with more malformed than well-formed rows; `first` is the first malformed
    /// one.
    pub fn check(well_formed: u64, malformed: u64, first: Option<String>) -> Result<(), Self> {
        let rows = well_formed + malformed;
        match first {
            Some(first) if malformed > well_formed => {
                Err(Self::MostlyMalformed { malformed, rows, first })
            }
            _ => Ok(()),
        }
    }
}

/// A row that can't be used.
#[derive(Debug, Error)]
#[error("{path}: line {line}: {reason}", path = path.display())]
pub struct Malformed {
    pub path: PathBuf,
    /// Where the row begins. The first line of the file is 1.
    pub line: u64,
    pub reason: String,
    /// The first 1,000 characters of the row; bytes that are not UTF-8 become `\u{fffd}`.
    pub text: String,
}
