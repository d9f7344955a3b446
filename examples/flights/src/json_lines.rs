//! JSON Lines files that a later run can append to.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::failure::Failure;

/// A file of lines. Each write appends whole lines in one system call.
pub struct JsonLines {
    path: PathBuf,
    file: File,
    text: Vec<u8>,
}

impl JsonLines {
    /// Creates the file, or replaces it.
    pub fn create(path: &Path) -> Result<Self, Failure> {
        Self::open(path, true)
    }

    /// Opens a file for appending, or creates it. Each existing line is first passed to `take`; if
    /// that returns an error, the file is left unchanged. An incomplete last line, left by a killed
    /// run, is truncated.
    pub fn resume<L: DeserializeOwned>(
        path: &Path,
        mut take: impl FnMut(L) -> Result<(), String>,
    ) -> Result<Self, Failure> {
        let mut lines = Self::open(path, false)?;
        let mut input = BufReader::new(&lines.file);
        let (mut text, mut whole) = (Vec::new(), 0);
        for number in 1.. {
            text.clear();
            input.read_until(b'\n', &mut text).map_err(|error| lines.unusable(error))?;
            if !text.ends_with(b"\n") {
                break;
            }
            let line = serde_json::from_slice(&text).map_err(|error| error.to_string());
            line.and_then(&mut take).map_err(|reason| Failure::Resume {
                path: path.to_owned(),
                number,
                reason,
            })?;
            whole += text.len() as u64;
        }
        lines.cut(whole).map_err(|error| lines.unusable(error))?;
        Ok(lines)
    }

    fn open(path: &Path, truncate: bool) -> Result<Self, Failure> {
        let path = path.to_owned();
        let mut options = File::options();
        match options.read(true).write(true).create(true).truncate(truncate).open(&path) {
            Ok(file) => Ok(Self { path, file, text: Vec::new() }),
            Err(error) => Err(Failure::Unwritable { path, error }),
        }
    }

    fn cut(&mut self, length: u64) -> io::Result<()> {
        self.file.set_len(length)?;
        self.file.seek(SeekFrom::Start(length)).map(drop)
    }

    /// Appends lines. Blocks.
    pub fn write(&mut self, lines: impl Iterator<Item = impl Serialize>) -> Result<(), Failure> {
        self.try_write(lines).map_err(|error| self.unusable(error))
    }

    fn try_write(&mut self, lines: impl Iterator<Item = impl Serialize>) -> io::Result<()> {
        self.text.clear();
        for line in lines {
            serde_json::to_writer(&mut self.text, &line)?;
            self.text.push(b'\n');
        }
        self.file.write_all(&self.text)
    }

    fn unusable(&self, error: io::Error) -> Failure {
        Failure::Unwritable { path: self.path.clone(), error }
    }
}
