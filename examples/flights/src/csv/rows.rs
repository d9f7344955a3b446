use std::fs::File;
use std::io;
use std::iter;
use std::path::{Path, PathBuf};

use super::cell::Cell;
use super::error::{InputError, Malformed};
use super::header::Header;
use super::record::Record;
use super::text::Text;

/// The rows of a file with a header, each parsed into a `T` from `N` of its columns.
pub struct Rows<T, const N: usize> {
    path: PathBuf,
    text: Text,
    header: Header<N>,
    /// The number of rows that were read.
    count: u64,
    parse: fn([Cell; N]) -> Result<T, String>,
}

/// Some rows with their numbers. The first row of a file is 1; malformed rows count.
pub type Chunk<T> = Vec<(u64, Result<T, Malformed>)>;

impl<T, const N: usize> Rows<T, N> {
    /// Opens the file at `path` and looks for `columns` in its header; `optional` ones may be
    /// missing. `parse` builds a `T` from their cells, or returns what is wrong with them.
    pub fn open(
        path: &Path,
        columns: [&'static str; N],
        optional: &[&str],
        parse: fn([Cell; N]) -> Result<T, String>,
    ) -> Result<Self, InputError> {
        let path = path.to_owned();
        let unreadable = |error| InputError::Unreadable { path: path.clone(), error };
        let mut text = Text::new(File::open(&path).map_err(unreadable)?);
        let start = text.peek().map_err(unreadable)?;
        let (header, end) = match Header::find(start, columns, optional) {
            Ok(found) => found,
            Err(reason) => return Err(InputError::Header { path, reason }),
        };
        text.skip(end);
        Ok(Self { path, text, header, count: 0, parse })
    }

    /// The fraction of the file that has been read, from 0 to 1.
    pub fn part_read(&self) -> f64 {
        self.text.part_read()
    }

    /// Reads `size` rows, or fewer at the end of the file. Returns `None` after the last row.
    pub fn read_chunk(&mut self, size: usize) -> Result<Option<Chunk<T>>, InputError> {
        let rows = iter::from_fn(|| self.read_row().transpose()).take(size);
        let chunk: io::Result<Chunk<T>> = rows.collect();
        match chunk {
            Ok(chunk) if chunk.is_empty() => Ok(None),
            Ok(chunk) => Ok(Some(chunk)),
            Err(error) => Err(InputError::Unreadable { path: self.path.clone(), error }),
        }
    }

    fn read_row(&mut self) -> io::Result<Option<(u64, Result<T, Malformed>)>> {
        loop {
            let line = self.text.line();
            let record = Record::first(self.text.peek()?, self.header.delimiter);
            let length = record.text.len();
            if length == 0 {
                return Ok(None);
            }
            // Journals number rows this way: an empty line doesn't count, but a line of empty cells
            // does.
            self.count += u64::from(record.text != b"\n");
            if record.is_blank(self.header.delimiter) {
                self.text.skip(length);
                continue;
            }
            let cells = record.cells.as_ref().map_err(String::clone);
            let row = cells.and_then(|cells| self.header.pick(cells)).and_then(self.parse);
            let row = row.map_err(|reason| Malformed {
                path: self.path.clone(),
                line,
                reason,
                text: record.shown(),
            });
            self.text.skip(length);
            return Ok(Some((self.count, row)));
        }
    }
}
