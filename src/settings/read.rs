//! Reads settings files, coping with the ways editors save them.

use std::error::Error;
use std::path::Path;
use std::time::Duration;
use std::{fs, str, thread};

type AnyError = Box<dyn Error + Send + Sync>;

/// The delay between two reads of a file that has changed.
const PAUSE: Duration = Duration::from_millis(10);

/// Reads a file as UTF-8, with or without a byte order mark, or as UTF-16 with one.
pub(super) fn read(path: &Path) -> Result<String, AnyError> {
    let bytes = fs::read(path)?;
    match &*bytes {
        [0xFF, 0xFE, text @ ..] => utf16(text, u16::from_le_bytes),
        [0xFE, 0xFF, text @ ..] => utf16(text, u16::from_be_bytes),
        [0xEF, 0xBB, 0xBF, text @ ..] => utf8(text),
        text => utf8(text),
    }
}

fn utf8(text: &[u8]) -> Result<String, AnyError> {
    str::from_utf8(text).map(str::to_owned).map_err(|error| {
        let valid = &text[..error.valid_up_to()];
        let line = 1 + valid.iter().filter(|byte| **byte == b'\n').count();
        format!("line {line} is not UTF-8: save the file as UTF-8").into()
    })
}

fn utf16(text: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, AnyError> {
    let units = text.chunks(2).map(|pair| match pair {
        [first, second] => unit([*first, *second]),
        // An odd trailing byte becomes a lone surrogate, so that decoding fails.
        _ => 0xD800,
    });
    let text: Result<String, _> = char::decode_utf16(units).collect();
    text.map_err(|_| "the file is no valid UTF-16: save it as UTF-8".into())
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
