//! Malformed rows as JSON Lines, so that they can be corrected.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::csv::Malformed;
use super::failure::Failure;
use super::json_lines::JsonLines;

/// A file with one line for each malformed row.
pub struct DeadLetters {
    lines: JsonLines,
    /// The fingerprints of the rows that an earlier run wrote.
    written: BTreeSet<u64>,
}

/// A line of the file.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Letter<'a> {
    file: Cow<'a, str>,
    line: u64,
    reason: Cow<'a, str>,
    text: Cow<'a, str>,
}

impl DeadLetters {
    /// Creates the file, or replaces it.
    pub fn create(path: &Path) -> Result<Self, Failure> {
        Ok(Self { lines: JsonLines::create(path)?, written: BTreeSet::new() })
    }

    /// Opens the file of an earlier run, or creates it. Rows in the file are not written again.
    pub fn resume(path: &Path) -> Result<Self, Failure> {
        let mut written = BTreeSet::new();
        let lines =
            JsonLines::resume(path, |letter: Letter| match written.insert(letter.fingerprint()) {
                true => Ok(()),
                false => Err(format!("the row in line {} is there twice", letter.line)),
            })?;
        Ok(Self { lines, written })
    }

    /// Writes a row, unless the file already contains it. Blocks.
    pub fn write(&mut self, row: &Malformed) -> Result<(), Failure> {
        let letter = Letter::of(row);
        let is_new = !self.written.contains(&letter.fingerprint());
        self.lines.write(is_new.then_some(letter).into_iter())
    }
}

impl<'a> Letter<'a> {
    fn of(row: &'a Malformed) -> Self {
        Self {
            file: row.path.to_string_lossy(),
            line: row.line,
            reason: Cow::Borrowed(&row.reason),
            text: Cow::Borrowed(&row.text),
        }
    }

    /// A hash that identifies the row, regardless of how the reason is worded.
    fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        (&self.file, self.line, &self.text).hash(&mut hasher);
        hasher.finish()
    }
}
