//! Reads settings files, coping with the ways editors save them.

use std::error::Error;
use std::fs::{self, File};
use std::io::Read;
use std::path::Path;
use std::thread;
use std::time::Duration;

type AnyError = Box<dyn Error + Send + Sync>;

/// The delay between two reads of a file that has changed.
const PAUSE: Duration = Duration::from_millis(10);

/// The maximum size of a file. A wrong path may name a log, a dump or an endless device.
const MAX_BYTES: usize = 16 << 20;

/// Reads a file as UTF-8, unless a byte order mark says that it is UTF-16.
pub(super) fn read(path: &Path) -> Result<String, AnyError> {
    let mut bytes = Vec::new();
    File::open(path)?.take(MAX_BYTES as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > MAX_BYTES {
        return Err("the file is larger than 16 MiB: check its path".into());
    }

    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(&bytes);
    if is_malformed {
        let valid = text.chars().take_while(|char| *char != char::REPLACEMENT_CHARACTER);
        let line = 1 + valid.filter(|char| *char == '\n').count();
        return Err(format!("line {line} is not UTF-8: save the file as UTF-8").into());
    }
    Ok(text.into_owned())
}

/// The maximum number of rereads, which is low because they block the caller.
const MAX_PAUSES: u32 = 5;

/// Rereads a file until two consecutive reads match. `text` is the result of the first read.
#[expect(clippy::disallowed_methods, reason = "it reads the file on this thread, too, and rarely")]
pub(super) fn read_settled(path: &Path, mut text: String) -> Result<String, AnyError> {
    // A pipe can only be read once.
    if !fs::metadata(path)?.is_file() {
        return Ok(text);
    }
    for _ in 0..MAX_PAUSES {
        thread::sleep(PAUSE);
        let next = read(path)?;
        if next == text {
            return Ok(text);
        }
        text = next;
    }
    Err("the file changes all the time".into())
}
